//! The settings of an instance that describe how it is operated, not its virtual machine.
//!
//! Opcodes, exports and `info` all use the text form of [`InstanceSettings::set`] and
//! [`InstanceSettings::rows`].

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::backups::Retention;
use super::pci::GUEST_DEVICES_MAX;
use super::rate_limits::{BYTE_RATES, REQUEST_RATES, RateLimits, format_bytes, parse_bytes};
use crate::names::{AffinityName, PciPoolName, ProjectName};
use crate::opcodes::PARAMETER_DEFAULT;
use crate::schedule::{Schedule, ScheduleError, TimeZoneName, UnknownTimeZone};
use crate::units::Millis;

/// Maximum length of the notes. They are part of every step and plan that contains the instance.
const NOTES_BYTES_MAX: usize = 2048;

/// The allowed positions in the start order. More would not be easier to assign.
const START_ORDERS: RangeInclusive<u32> = 0..=9999;

/// The allowed start delays in seconds. A longer one would keep other guests down for too long.
const START_DELAYS_S: RangeInclusive<u32> = 0..=3600;

/// Maximum number of scheduled snapshots to keep. The rest of [`super::SNAPSHOTS_MAX`] is left for
/// manual snapshots, and for the new one that is taken before an old one is removed.
const KEPT_SNAPSHOTS_MAX: u32 = 48;

/// Maximum number of rules that keep one instance apart from others. Each is checked at every move.
const APART_RULES_MAX: usize = 8;

/// The name of [`InstanceSettings::project`].
const PROJECT: &str = "project";

/// The meaning of each setting, for the help of its option and for the API.
const DESCRIPTIONS: [(&str, &str); 17] = [
    ("project", "Project whose members may use the instance, or none"),
    ("protected", "Refuse to remove the instance or its disks, and to overwrite them"),
    ("notes", "Free text of up to 2048 bytes; an empty text removes it"),
    (
        "start_order",
        "Position among instances that start together; low numbers start first, and none last",
    ),
    ("start_delay", "Seconds that later instances wait after this one has started (default 0)"),
    (
        "snapshot_schedule",
        "When to take snapshots: a cron expression, @daily, times such as 02:30,14:30, or none",
    ),
    (
        "snapshot_keep",
        "Scheduled snapshots to keep, such as last=3,daily=7,weekly=4,monthly=6 (default last=7)",
    ),
    (
        "snapshot_time_zone",
        "Time zone of the snapshot schedule, such as Europe/Berlin (default UTC)",
    ),
    (
        "limit_disk_read",
        "Bytes per second that the guest may read from each disk, such as 50M, or none",
    ),
    ("limit_disk_write", "Bytes per second that the guest may write to each disk, or none"),
    ("limit_disk_read_iops", "Read requests per second for each disk, or none"),
    ("limit_disk_write_iops", "Write requests per second for each disk, or none"),
    ("limit_net_in", "Bytes per second that the guest may receive on each interface, or none"),
    ("limit_net_out", "Bytes per second that the guest may send on each interface, or none"),
    (
        "pci_devices",
        "Pools to take PCI devices from, one for each device, such as gpu,gpu, or none",
    ),
    ("keep_apart", "Names of rules whose instances should all be on different nodes, or none"),
    ("keep_together", "Name of a rule whose instances should all be on one node, or none"),
];

/// How an instance is operated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceSettings {
    /// Whether operations that would destroy the instance or the data on its disks are refused.
    pub protected: bool,
    /// Free text. Line feeds are its only control characters.
    pub notes: String,
    pub start: StartOrder,
    pub snapshots: SnapshotPolicy,
    pub limits: RateLimits,
    /// The project whose members may use the instance, and whose quota it counts against.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<ProjectName>,
    /// The pool of each PCI device that the guest gets when it starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pci_devices: Vec<PciPoolName>,
    #[serde(default, skip_serializing_if = "Affinity::is_empty")]
    pub affinity: Affinity,
}

/// The rules that an instance shares with others. A rule is nothing but its name, so it exists as
/// long as an instance has it. It guides the choice of nodes, and never keeps a guest from running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Affinity {
    /// No other instance with one of these should have the same primary node.
    pub apart: BTreeSet<AffinityName>,
    /// All instances with this one should have the same primary node. A second rule of this kind
    /// would only join two sets of instances into one.
    pub together: Option<AffinityName>,
}

impl Affinity {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.apart.is_empty() && self.together.is_none()
    }

    /// Names the rules that would keep two instances both together and apart.
    #[must_use]
    pub fn find_contradiction(&self, other: &Self) -> Option<String> {
        let together = self.together.as_ref().filter(|_| self.together == other.together)?;
        let apart = self.apart.intersection(&other.apart).next()?;
        Some(format!("keep_together {together} and keep_apart {apart} contradict each other"))
    }
}

/// When an instance starts, if several start together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StartOrder {
    /// Lower numbers start first and stop last. `None` starts after all numbers.
    pub order: Option<u32>,
    /// How many seconds later instances wait after this one has started.
    pub delay_s: u32,
}

impl StartOrder {
    /// The key by which instances are sorted for a start.
    #[must_use]
    pub fn rank(self) -> u32 {
        self.order.unwrap_or(u32::MAX)
    }

    #[must_use]
    pub fn delay(self) -> Millis {
        Millis(u64::from(self.delay_s) * 1000)
    }
}

/// When snapshots are taken automatically, and which of those are kept.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotPolicy {
    /// Without a schedule, nothing is taken and nothing is removed.
    pub schedule: Option<Schedule>,
    /// Has at least one rule, because an instance cannot keep all snapshots.
    pub keep: Retention,
    /// The time zone of the schedule, and of the days, weeks and months of the retention.
    pub time_zone: TimeZoneName,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        let keep = Retention { last: 7, ..Retention::default() };
        Self { schedule: None, keep, time_zone: TimeZoneName::default() }
    }
}

/// The settings that an opcode sets, each in its text form. The logical unit checks them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct SettingChanges(BTreeMap<String, String>);

impl SettingChanges {
    /// Puts an instance into a project.
    #[must_use]
    pub fn for_project(project: &ProjectName) -> Self {
        Self::from_iter([(PROJECT, project.as_str())])
    }

    /// The project that the instance is put into. `None` also if its name is not valid.
    #[must_use]
    pub fn project(&self) -> Option<ProjectName> {
        let mut settings = InstanceSettings::default();
        settings.set(PROJECT, self.0.get(PROJECT)?).ok()?;
        settings.project
    }

    /// The names and texts, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, text)| (name.as_str(), text.as_str()))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Adds or replaces the change of one setting.
    pub fn insert(&mut self, name: &str, text: String) {
        self.0.insert(name.to_owned(), text);
    }
}

impl<N: Into<String>, T: Into<String>> FromIterator<(N, T)> for SettingChanges {
    fn from_iter<I: IntoIterator<Item = (N, T)>>(changes: I) -> Self {
        Self(changes.into_iter().map(|(name, text)| (name.into(), text.into())).collect())
    }
}

/// A setting that does not exist, or a value that it cannot have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("there is no setting {name:?}; these exist: {known}")]
    Unknown { name: String, known: String },
    /// The error omits the value, which may contain control characters.
    #[error("{name} must be {expected}")]
    Invalid { name: String, expected: AllowedValues },
}

/// The values that a setting can have. The text follows the words "must be".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllowedValues {
    #[error("yes or no")]
    Flag,
    #[error("at most {NOTES_BYTES_MAX} bytes long, with no control characters except line feeds")]
    Notes,
    #[error("a number from {min} to {max}")]
    Number { min: u32, max: u32 },
    #[error("a schedule or none: {0}")]
    Schedule(ScheduleError),
    #[error("a known time zone: {0}")]
    TimeZone(UnknownTimeZone),
    #[error("like last=3,daily=7,weekly=4,monthly=6, with a sum from 1 to {KEPT_SNAPSHOTS_MAX}")]
    Retention,
    #[error(
        "from {} to {} bytes per second, such as 20M, or none",
        format_bytes(*BYTE_RATES.start()),
        format_bytes(*BYTE_RATES.end())
    )]
    ByteRate,
    #[error("up to {} requests per second, or none", REQUEST_RATES.end())]
    RequestRate,
    #[error("the name of a project, or none")]
    Project,
    #[error("at most {max} names with commas between them, or none")]
    Names { max: usize },
    #[error("one name, or none")]
    Name,
}

impl InstanceSettings {
    /// Whether nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Sets one setting from its text. `default` resets it.
    ///
    /// # Errors
    /// [`SettingError`] if there is no such setting or the value is not allowed.
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), SettingError> {
        let defaults = Self::default().all_rows();
        let Some((_, default)) = defaults.iter().find(|(known, _)| *known == name) else {
            let known: Vec<&str> = defaults.iter().map(|(known, _)| *known).collect();
            let name = name.chars().take(40).collect();
            return Err(SettingError::Unknown { name, known: known.join(", ") });
        };
        let text = if text == PARAMETER_DEFAULT { default.as_str() } else { text };
        self.set_known(name, text)
            .map_err(|expected| SettingError::Invalid { name: name.to_owned(), expected })
    }

    /// The names and texts of the settings that differ from their defaults.
    #[must_use]
    pub fn rows(&self) -> BTreeMap<&'static str, String> {
        let defaults = Self::default().all_rows();
        self.all_rows().into_iter().filter(|row| !defaults.contains(row)).collect()
    }

    /// Says what a setting means, and which values it takes. Empty for an unknown name.
    #[must_use]
    pub fn describe(name: &str) -> &'static str {
        DESCRIPTIONS.iter().find(|(known, _)| *known == name).map_or("", |(_, text)| text)
    }

    /// The names and texts of all settings.
    #[must_use]
    pub fn all_rows(&self) -> [(&'static str, String); 17] {
        let Self { protected, notes, start, snapshots, limits, project, pci_devices, affinity } =
            self;
        let or_none = |text: Option<String>| text.unwrap_or_else(|| "none".to_owned());
        [
            ("protected", if *protected { "yes" } else { "no" }.to_owned()),
            ("notes", notes.clone()),
            ("start_order", or_none(start.order.map(|order| order.to_string()))),
            ("start_delay", start.delay_s.to_string()),
            ("snapshot_schedule", or_none(snapshots.schedule.as_ref().map(Schedule::to_string))),
            ("snapshot_keep", format_retention(snapshots.keep)),
            ("snapshot_time_zone", snapshots.time_zone.to_string()),
            ("limit_disk_read", format_bytes(limits.disk_read_bytes)),
            ("limit_disk_write", format_bytes(limits.disk_write_bytes)),
            ("limit_disk_read_iops", limits.disk_read_iops.to_string()),
            ("limit_disk_write_iops", limits.disk_write_iops.to_string()),
            ("limit_net_in", format_bytes(limits.net_in_bytes)),
            ("limit_net_out", format_bytes(limits.net_out_bytes)),
            (PROJECT, or_none(project.as_ref().map(ProjectName::to_string))),
            ("pci_devices", format_names(pci_devices)),
            ("keep_apart", format_names(&affinity.apart)),
            ("keep_together", format_names(&affinity.together)),
        ]
    }

    fn set_known(&mut self, name: &str, text: &str) -> Result<(), AllowedValues> {
        match name {
            "protected" => self.protected = parse_flag(text)?,
            "notes" => self.notes = parse_notes(text)?,
            "start_order" if text == "none" => self.start.order = None,
            "start_order" => self.start.order = Some(parse_number(text, &START_ORDERS)?),
            "start_delay" => self.start.delay_s = parse_number(text, &START_DELAYS_S)?,
            "snapshot_schedule" if text == "none" => self.snapshots.schedule = None,
            "snapshot_schedule" => {
                let schedule = text.parse::<Schedule>().map_err(AllowedValues::Schedule)?;
                self.snapshots.schedule = Some(schedule);
            }
            "snapshot_keep" => self.snapshots.keep = parse_retention(text)?,
            "snapshot_time_zone" => {
                self.snapshots.time_zone =
                    text.parse::<TimeZoneName>().map_err(AllowedValues::TimeZone)?;
            }
            "limit_disk_read" => self.limits.disk_read_bytes = parse_byte_rate(text)?,
            "limit_disk_write" => self.limits.disk_write_bytes = parse_byte_rate(text)?,
            "limit_disk_read_iops" => self.limits.disk_read_iops = parse_request_rate(text)?,
            "limit_disk_write_iops" => self.limits.disk_write_iops = parse_request_rate(text)?,
            "limit_net_in" => self.limits.net_in_bytes = parse_byte_rate(text)?,
            "limit_net_out" => self.limits.net_out_bytes = parse_byte_rate(text)?,
            PROJECT if text == "none" => self.project = None,
            PROJECT => self.project = Some(text.parse().map_err(|_| AllowedValues::Project)?),
            "pci_devices" => self.pci_devices = parse_names(text, GUEST_DEVICES_MAX)?,
            "keep_apart" => {
                self.affinity.apart = parse_names(text, APART_RULES_MAX)?.into_iter().collect();
            }
            "keep_together" => {
                let mut names = parse_names(text, 1).map_err(|_| AllowedValues::Name)?;
                self.affinity.together = names.pop();
            }
            _ => unreachable!("setting {name} has a row but no parser"),
        }
        Ok(())
    }
}

fn parse_flag(text: &str) -> Result<bool, AllowedValues> {
    match text {
        "yes" | "true" => Ok(true),
        "no" | "false" => Ok(false),
        _ => Err(AllowedValues::Flag),
    }
}

/// Refuses what could control a terminal, or change the direction of the text around the notes.
fn parse_notes(text: &str) -> Result<String, AllowedValues> {
    let is_unsafe = |c: char| {
        (c.is_control() && c != '\n')
            || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if text.len() > NOTES_BYTES_MAX || text.contains(is_unsafe) {
        return Err(AllowedValues::Notes);
    }
    Ok(text.to_owned())
}

fn parse_names<N: std::str::FromStr>(text: &str, max: usize) -> Result<Vec<N>, AllowedValues> {
    if text == "none" {
        return Ok(Vec::new());
    }
    // These words could not be told from the values that clear the setting.
    let parse = |name: &str| name.parse().ok().filter(|_| !is_reserved_word(name));
    let names: Option<Vec<N>> = text.split(',').map(parse).collect();
    names.filter(|names| names.len() <= max).ok_or(AllowedValues::Names { max })
}

/// Whether a setting gives this word a meaning of its own, so that it cannot name an object.
#[must_use]
pub fn is_reserved_word(name: &str) -> bool {
    ["none", PARAMETER_DEFAULT].iter().any(|word| word.eq_ignore_ascii_case(name))
}

fn format_names(names: impl IntoIterator<Item = impl ToString>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(",") }
}

fn parse_number(text: &str, range: &RangeInclusive<u32>) -> Result<u32, AllowedValues> {
    let number = text.parse::<u32>().ok().filter(|number| range.contains(number));
    number.ok_or(AllowedValues::Number { min: *range.start(), max: *range.end() })
}

fn parse_byte_rate(text: &str) -> Result<u64, AllowedValues> {
    let rate = if text == "none" { Some(0) } else { parse_bytes(text) };
    rate.filter(|rate| *rate == 0 || BYTE_RATES.contains(rate)).ok_or(AllowedValues::ByteRate)
}

fn parse_request_rate(text: &str) -> Result<u64, AllowedValues> {
    let rate = if text == "none" { Some(0) } else { text.parse::<u64>().ok() };
    rate.filter(|rate| *rate == 0 || REQUEST_RATES.contains(rate)).ok_or(AllowedValues::RequestRate)
}

fn parse_retention(text: &str) -> Result<Retention, AllowedValues> {
    let mut keep = Retention::default();
    for rule in text.split(',') {
        let (period, count) = rule.split_once('=').ok_or(AllowedValues::Retention)?;
        let count = u32::from(count.parse::<u8>().map_err(|_| AllowedValues::Retention)?);
        match period {
            "last" => keep.last = count,
            "daily" => keep.daily = count,
            "weekly" => keep.weekly = count,
            "monthly" => keep.monthly = count,
            _ => return Err(AllowedValues::Retention),
        }
    }
    let sum = keep.last + keep.daily + keep.weekly + keep.monthly;
    if (1..=KEPT_SNAPSHOTS_MAX).contains(&sum) { Ok(keep) } else { Err(AllowedValues::Retention) }
}

fn format_retention(keep: Retention) -> String {
    let Retention { last, daily, weekly, monthly } = keep;
    let rules = [("last", last), ("daily", daily), ("weekly", weekly), ("monthly", monthly)];
    let rules = rules.into_iter().filter(|(_, count)| *count > 0);
    rules.map(|(period, count)| format!("{period}={count}")).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod fuzz {
    use super::InstanceSettings;

    #[test]
    fn any_text_is_refused_or_round_trips() {
        let names = InstanceSettings::default().all_rows().map(|(name, _)| name);
        bolero::check!().for_each(|bytes: &[u8]| {
            let Some((first, text)) = bytes.split_first() else { return };
            let name = names[usize::from(*first) % names.len()];
            let mut settings = InstanceSettings::default();
            let _either = settings.set(name, &String::from_utf8_lossy(text));
            let mut copy = InstanceSettings::default();
            for (name, text) in settings.rows() {
                copy.set(name, &text).expect("its own text");
            }
            assert_eq!(copy, settings);
        });
    }
}
