//! Backup repositories and their retention policies.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::config::CaptureMode;
use crate::config::drills::DrillPolicy;
use crate::ids::InstanceUuid;
use crate::names::{InstanceName, ProjectName, RepositoryName, SecretName};
use crate::params::{PrivateParams, SecretParams};
use crate::schedule::{Schedule, ScheduleError, TimeZoneName, UnknownTimeZone};
use crate::units::{MiB, Timestamp};

/// Maximum number of repositories. Each costs a guest up to two dirty bitmaps per disk.
pub const REPOSITORIES_MAX: usize = 16;

/// Maximum number of a repository's pending keys. Each failed key change adds one, so a lower limit
/// allows fewer attempts. The master unseals all of them for each call.
pub const PENDING_KEYS_MAX: usize = 32;

/// Maximum number of rows in a catalog. More would not fit into a job's result.
pub const CATALOG_ROWS_MAX: usize = 10_000;

/// Maximum size of a disk in a backup. A node needs about 200 MiB of memory per TiB of data.
pub const DISK_SIZE_MAX: MiB = MiB(16 << 20);

/// Maximum lock period. Nobody can end a lock, so a mistyped number would cost storage for decades.
pub const LOCK_DAYS_MAX: u32 = 3_660;

/// Every how many days the object locks of a repository are extended. With fewer days that takes
/// more requests; with more, locks last longer than needed.
#[must_use]
pub fn lock_renewal_days(lock_days: u32) -> u32 {
    lock_days.div_ceil(4).max(1)
}

/// Name of the secret that holds a repository's encryption key, as 64 hexadecimal digits.
pub const KEY: &str = "key";
/// Name of the secret that nodes get instead of [`KEY`].
pub const NODE_KEY: &str = "node_key";
/// Name of the secret that holds the S3 access key id.
pub const ACCESS_KEY: &str = "access_key";
/// Name of the secret that holds the S3 secret key.
pub const SECRET_KEY: &str = "secret_key";

/// The start time of a backup in microseconds since the Unix epoch. Displayed in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupId(pub u64);

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013x}", self.0)
    }
}

/// Text that cannot be parsed as a [`BackupId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:.40} is not the id of a backup; `gantry backup catalog INSTANCE` lists them")]
pub struct InvalidBackupId {
    text: String,
}

impl FromStr for BackupId {
    type Err = InvalidBackupId;

    fn from_str(text: &str) -> Result<Self, InvalidBackupId> {
        let id = u64::from_str_radix(text, 16).ok().map(Self).filter(|id| id.to_string() == text);
        id.ok_or_else(|| InvalidBackupId { text: text.to_owned() })
    }
}

/// Where backups are stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Repository {
    pub name: RepositoryName,
    /// The location, in a form that [`RepositoryLocation::parse`] accepts.
    pub place: String,
    /// Used only for S3.
    pub region: String,
    /// Contains [`KEY`]. It is sealed in the log, and a node gets [`NODE_KEY`] with each call.
    pub key: SecretParams,
    /// The new keys of the key changes that have begun since the last one that succeeded, each in
    /// the form of `key`. A failed change may have taken effect, so nodes try all of them.
    pub pending_keys: Vec<SecretParams>,
    /// Contains [`ACCESS_KEY`] and [`SECRET_KEY`] for S3. It is sealed too.
    pub credentials: SecretParams,
    pub keep: Retention,
    /// When backup rounds start.
    pub schedule: Option<Schedule>,
    /// The time zone of the schedule, and of the days, weeks and months of the retention.
    pub time_zone: TimeZoneName,
    /// A round backs up the instances with this tag; `None` means all instances.
    pub tag: Option<String>,
    /// All rounds up to this time have finished.
    pub done_until: Timestamp,
    pub drills: DrillPolicy,
    /// If set, a round copies the backups of this repository instead of making new ones.
    pub copy_of: Option<RepositoryName>,
    /// For how many days S3's object lock keeps whatever is removed or replaced; 0 without locks.
    pub lock_days: u32,
    /// If set, the repository is a read-only view of its bucket at this time.
    pub as_of: Option<Timestamp>,
}

impl Repository {
    /// Creates a repository that has no schedule and keeps all backups.
    #[must_use]
    pub fn new(name: RepositoryName, place: String, secrets: PrivateParams) -> Self {
        Self {
            name,
            place,
            region: "us-east-1".into(),
            key: secrets.clone().into(),
            pending_keys: Vec::new(),
            credentials: secrets.into(),
            keep: Retention::default(),
            schedule: None,
            time_zone: TimeZoneName::default(),
            tag: None,
            done_until: Timestamp::default(),
            drills: DrillPolicy::default(),
            copy_of: None,
            lock_days: 0,
            as_of: None,
        }
    }

    /// The keys that may open the repository: `key`, and then the pending ones.
    pub fn possible_keys(&self) -> impl Iterator<Item = &SecretParams> {
        std::iter::once(&self.key).chain(&self.pending_keys)
    }

    /// The names under which its secrets are sealed.
    pub fn sealed_secret_names(&self) -> impl Iterator<Item = &SecretName> {
        self.possible_keys().chain([&self.credentials]).filter_map(SecretParams::secret)
    }

    /// Returns a copy without secret values, for views and journals.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            key: self.key.redacted().into(),
            pending_keys: self.pending_keys.iter().map(|key| key.redacted().into()).collect(),
            credentials: self.credentials.redacted().into(),
            ..self.clone()
        }
    }

    /// The time of the latest round, unless it has finished. Earlier missed rounds are skipped.
    ///
    /// # Errors
    /// If this version cannot evaluate the schedule, usually because it lacks the time zone.
    pub fn due_round(&self, now: Timestamp) -> Result<Option<Timestamp>, ScheduleError> {
        let Some(schedule) = &self.schedule else { return Ok(None) };
        let latest = schedule.latest_until(now, &self.time_zone)?;
        Ok((latest > self.done_until).then_some(latest))
    }

    /// The time of the first round after `now`; `None` if there is no schedule.
    ///
    /// # Errors
    /// As for [`Self::due_round`].
    pub fn next_round(&self, now: Timestamp) -> Result<Option<Timestamp>, ScheduleError> {
        let Some(schedule) = &self.schedule else { return Ok(None) };
        schedule.next_after(now.max(self.done_until), &self.time_zone).map(Some)
    }
}

/// The parsed location of a repository.
#[derive(Debug, PartialEq, Eq)]
pub enum RepositoryLocation<'a> {
    /// An absolute path, the same on all nodes.
    Directory(&'a str),
    /// An S3 bucket.
    S3(S3Location<'a>),
}

/// The parts of `s3:https://HOST[:PORT]/BUCKET[/PREFIX]`.
#[derive(Debug, PartialEq, Eq)]
pub struct S3Location<'a> {
    /// The host and port, with the URL scheme.
    pub endpoint: &'a str,
    pub bucket: &'a str,
    /// May be empty.
    pub prefix: &'a str,
    /// Whether the text starts with `s3-vhost:`. Requests then go to `BUCKET.HOST`.
    pub is_virtual_hosted: bool,
}

/// Text that is not a [`RepositoryLocation`]. The error omits the text, which may contain a
/// password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRepositoryLocation {
    #[error("place must be an absolute path, or s3:https://HOST[:PORT]/BUCKET[/PREFIX]")]
    Syntax,
    /// The name of a bucket cannot be put in front of an IP address.
    #[error("s3-vhost: needs a host name; use s3: with an IP address")]
    VirtualHostIsAddress,
}

impl<'a> RepositoryLocation<'a> {
    /// Parses a repository location.
    ///
    /// # Errors
    /// [`InvalidRepositoryLocation`] if the text is neither an absolute path nor the URL of a
    /// bucket, or if it combines `s3-vhost:` with an IP address.
    pub fn parse(text: &'a str) -> Result<Self, InvalidRepositoryLocation> {
        let is_plain = |part: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            !part.trim_matches('.').is_empty() && part.chars().all(is_allowed)
        };
        let s3 = || {
            let (scheme, url) = text.trim_end_matches('/').split_once(':')?;
            let is_virtual_hosted = match scheme {
                "s3" => false,
                "s3-vhost" => true,
                _ => return None,
            };
            let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"))?;
            let (host, path) = rest.split_once('/')?;
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            let endpoint = &url[..url.len() - path.len() - 1];
            (is_plain(&host.replace([':', '[', ']'], "")) && path.split('/').all(is_plain))
                .then_some(Self::S3(S3Location { endpoint, bucket, prefix, is_virtual_hosted }))
        };
        let location = if text.starts_with('/') { Some(Self::Directory(text)) } else { s3() };
        let location = location
            .filter(|_| text.len() <= 512 && !text.contains(char::is_control))
            .ok_or(InvalidRepositoryLocation::Syntax)?;
        if let Self::S3(bucket) = &location
            && bucket.is_virtual_hosted
            && has_ip_address(bucket.endpoint)
        {
            return Err(InvalidRepositoryLocation::VirtualHostIsAddress);
        }
        Ok(location)
    }
}

/// Whether the host in `SCHEME://HOST[:PORT]` is an IP address.
fn has_ip_address(endpoint: &str) -> bool {
    let host = endpoint.rsplit('/').next().and_then(|authority| authority.split(':').next());
    host.is_some_and(|host| host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok())
}

/// Which backups of each instance are kept; all if every number is 0. Periods count only if
/// they have a backup, so an instance without new backups does not lose its old ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Retention {
    /// Keep the latest N backups.
    pub last: u32,
    /// Keep the latest backup of each of N days.
    pub daily: u32,
    /// Keep the latest backup of each of N weeks, which begin on Monday.
    pub weekly: u32,
    /// Keep the latest backup of each of N months.
    pub monthly: u32,
}

impl Retention {
    /// Returns the backups of one instance that at least one rule keeps. Days begin at midnight in
    /// `time_zone`.
    ///
    /// # Errors
    /// [`UnknownTimeZone`] if there are rules and this version does not know the time zone.
    pub fn select_kept(
        self,
        backups: impl Iterator<Item = BackupId>,
        time_zone: &TimeZoneName,
    ) -> Result<BTreeSet<BackupId>, UnknownTimeZone> {
        let backups: BTreeSet<_> = backups.collect();
        if self == Self::default() {
            return Ok(backups);
        }
        let zone = time_zone.resolve()?;
        let day = |id: BackupId| zone.to_datetime(Timestamp(id.0).to_jiff()).date();
        let week = |id: BackupId| {
            let date = day(id).iso_week_date();
            (date.year(), date.week())
        };
        let month = |id: BackupId| day(id).first_of_month();
        let mut kept = latest_per_period(&backups, self.last, |id| id);
        kept.extend(latest_per_period(&backups, self.daily, day));
        kept.extend(latest_per_period(&backups, self.weekly, week));
        kept.extend(latest_per_period(&backups, self.monthly, month));
        Ok(kept)
    }
}

/// Returns the latest backup of each of the last `n_periods` periods that have one.
fn latest_per_period<Period: Ord>(
    backups: &BTreeSet<BackupId>,
    n_periods: u32,
    period_of: impl Fn(BackupId) -> Period,
) -> BTreeSet<BackupId> {
    let mut seen = BTreeSet::new();
    let latest = backups.iter().rev().copied().filter(|id| seen.insert(period_of(*id)));
    latest.take(n_periods as usize).collect()
}

/// Which backups a prune removes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PruneSelection {
    /// The backups that the [`Retention`] does not keep.
    Expired,
    /// All backups of one instance.
    Instance(InstanceName),
    /// The listed backups.
    Backups(Vec<BackupId>),
}

/// A change of the cluster's repositories.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepositoryChange {
    /// Adds or replaces a repository.
    Set(Box<Repository>),
    /// Removes a repository from the configuration. Its content is not deleted.
    Remove(RepositoryName),
    /// Records that the round scheduled for this time has finished.
    RoundEnded(RepositoryName, Timestamp),
    /// Records that all drills that were due until this time have run.
    DrillsEnded(RepositoryName, Timestamp),
}

/// A row of a catalog.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupInfo {
    pub id: BackupId,
    /// `None` if it is unknown, because the backup is damaged.
    pub instance: Option<InstanceName>,
    /// `None` if the backup is damaged.
    pub instance_uuid: Option<InstanceUuid>,
    /// The project that the instance was in.
    pub project: Option<ProjectName>,
    /// What the guest was doing; `None` if the backup is damaged.
    pub capture: Option<CaptureMode>,
    /// Identifies the instance even if its name was reused. Retention applies to each series.
    pub series: u64,
    /// How many backups the row stands for.
    pub n_backups: u32,
    /// The size of all disks.
    pub disk_bytes: u64,
    /// The bytes that were read from the disks.
    pub read_bytes: u64,
    /// The bytes that were written to the repository.
    pub sent_bytes: u64,
    /// Whether the next prune removes it.
    pub is_expired: bool,
    /// Whether a verification, a prune or a restore has found that it cannot be restored.
    pub is_damaged: bool,
    /// Whether it neither expires nor can be forgotten.
    pub is_protected: bool,
}

impl BackupInfo {
    /// Creates the row for a damaged backup that cannot be read.
    #[must_use]
    pub fn unreadable(id: BackupId, instance: Option<InstanceName>, n_backups: u32) -> Self {
        let (capture, disk_bytes, read_bytes, sent_bytes, is_expired) = Default::default();
        Self {
            id,
            instance,
            instance_uuid: None,
            project: None,
            capture,
            series: 0,
            n_backups,
            disk_bytes,
            read_bytes,
            sent_bytes,
            is_expired,
            is_damaged: true,
            is_protected: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_US: u64 = 24 * 3600 * 1_000_000;

    /// 2024-03-01, a Friday after a leap day.
    const MARCH: u64 = 19_783;

    #[test]
    fn each_rule_keeps_the_latest_backup_of_its_periods() {
        let backups =
            || (2 * (MARCH - 40)..2 * (MARCH + 4)).map(|half_day| BackupId(half_day * DAY_US / 2));
        let none = Retention::default();
        let utc = TimeZoneName::default();
        for (keep, days) in [
            (Retention { last: 3, ..none }, vec![2, 3, 3]),
            (Retention { daily: 2, ..none }, vec![2, 3]),
            (Retention { weekly: 3, ..none }, vec![-5, 2, 3]),
            (Retention { monthly: 9, last: 1, ..none }, vec![-30, -1, 3]),
        ] {
            let day = |id: BackupId| (id.0 / DAY_US) as i64 - MARCH as i64;
            let kept = keep.select_kept(backups(), &utc).expect("known");
            assert_eq!(kept.into_iter().map(day).collect::<Vec<_>>(), days, "{keep:?}");
        }
        assert_eq!(none.select_kept(backups(), &utc).expect("known").len(), backups().count());
    }

    /// Returns the positions of the backups that `keep` keeps in Berlin.
    fn kept_in_berlin(keep: Retention, times: &[&str]) -> Vec<usize> {
        let id = |text: &&str| {
            let time: jiff::Timestamp = text.parse().expect("a time");
            BackupId(time.as_microsecond().unsigned_abs())
        };
        let berlin = "Europe/Berlin".parse().expect("known");
        let kept = keep.select_kept(times.iter().map(id), &berlin).expect("known");
        (0..times.len()).filter(|index| kept.contains(&id(&times[*index]))).collect()
    }

    #[test]
    fn a_daily_backup_is_not_lost_when_daylight_saving_time_begins() {
        // Both are on 29 March in UTC.
        let times = ["2026-03-29T01:30:00+01:00", "2026-03-30T01:30:00+02:00"];
        assert_eq!(kept_in_berlin(Retention { daily: 7, ..Retention::default() }, &times), [0, 1]);
    }

    #[test]
    fn weeks_and_months_begin_at_local_midnight() {
        let none = Retention::default();
        // The year begins on a Thursday, and the next week on 5 January.
        let times = [
            "2025-12-31T23:30:00+01:00",
            "2026-01-01T00:30:00+01:00",
            "2026-01-04T23:30:00+01:00",
            "2026-01-05T00:30:00+01:00",
        ];
        assert_eq!(kept_in_berlin(Retention { weekly: 9, ..none }, &times), [2, 3]);
        assert_eq!(kept_in_berlin(Retention { monthly: 9, ..none }, &times), [0, 3]);
    }

    #[test]
    fn a_location_is_a_path_or_a_bucket_without_credentials() {
        let location = S3Location {
            endpoint: "http://[::1]:80",
            bucket: "b",
            prefix: "c/d",
            is_virtual_hosted: false,
        };
        assert_eq!(
            RepositoryLocation::parse("s3:http://[::1]:80/b/c/d/"),
            Ok(RepositoryLocation::S3(location))
        );
        for bad in ["x", "s3:b", "s3:https://h", "s3:https://u:p@h/b", "s3:https://h/b/../c"] {
            assert!(RepositoryLocation::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_virtual_host_needs_a_host_name() {
        for bad in ["s3-vhost:http://192.0.2.1:9000/b", "s3-vhost:https://[::1]/b"] {
            assert_eq!(
                RepositoryLocation::parse(bad),
                Err(InvalidRepositoryLocation::VirtualHostIsAddress)
            );
        }
        assert!(RepositoryLocation::parse("s3-vhost:https://s3.example:9000/b").is_ok());
    }
}
