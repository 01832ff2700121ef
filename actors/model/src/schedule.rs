//! Schedules for recurring work, and the time zones in which they are read.
//!
//! Both types are stored as text and are validated by `FromStr`, not when they are decoded. A node
//! whose version lacks a time zone must still be able to apply the log; it gets an error only when
//! it computes a time.
//!
//! Time zones come from the database that is compiled into the program. Looking one up therefore
//! needs no I/O, and all nodes with the same version agree, whatever `tzdata` they have installed.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use croner::parser::CronParser;
use croner::{Cron, YEAR_UPPER_LIMIT};
use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use crate::units::Timestamp;

/// Maximum length of a schedule, which is enough for 170 times of day. A higher limit would slow
/// down the master, which parses every schedule every few seconds.
pub const SCHEDULE_BYTES_MAX: usize = 1024;

/// How much of an unknown time zone name is shown. The longest real name has 32 characters.
const NAME_SHOWN_CHARS_MAX: usize = 40;

/// The fields of a cron expression, in order.
const FIELD_NAMES: [&str; 5] = ["minute", "hour", "day of the month", "month", "day of the week"];

const EXAMPLES: &str = "valid examples are '30 2 * * MON-FRI', '@daily' and '02:30,14:30'";

/// When something recurs: a five-field cron expression, a shortcut such as `@daily`, or times of
/// day such as `02:30,14:30`.
///
/// A time is due when the clocks of the time zone first reach or pass it. So times that are skipped
/// when daylight saving time begins are due once, at the end of the gap, and a time that is
/// repeated when it ends is due only the first time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Schedule(String);

/// Why a [`Schedule`] cannot be parsed or evaluated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The text exceeds [`SCHEDULE_BYTES_MAX`].
    #[error("schedule is longer than {SCHEDULE_BYTES_MAX} bytes; {EXAMPLES}")]
    TooLong,
    /// A cron expression has this many fields instead of five.
    #[error(
        "schedule needs five fields (minute, hour, day, month, weekday; no seconds), not {0}; \
         {EXAMPLES}"
    )]
    FieldCount(usize),
    /// A part of the text cannot be parsed.
    #[error("schedule has the invalid {part} {text:?}; {EXAMPLES}")]
    InvalidPart {
        /// What the text should have been, such as `hour`.
        part: &'static str,
        text: String,
    },
    /// No date matches, as with 30 February.
    #[error("schedule names a date that never comes; {EXAMPLES}")]
    NeverDue,
    /// The search found no time, which for a valid schedule means that the clock is far off.
    #[error("schedule has no matching time before the year {YEAR_UPPER_LIMIT}")]
    OutOfRange,
    #[error(transparent)]
    TimeZone(#[from] UnknownTimeZone),
}

impl Schedule {
    /// The first due time that is later than `at`.
    ///
    /// # Errors
    /// [`ScheduleError::TimeZone`] if this version does not know the time zone. Other errors mean
    /// that it cannot read a stored schedule, or that `at` is thousands of years away.
    pub fn next_after(
        &self,
        at: Timestamp,
        time_zone: &TimeZoneName,
    ) -> Result<Timestamp, ScheduleError> {
        let zone = time_zone.resolve()?;
        let patterns = parse_patterns(&self.0)?;
        let reached = latest_local_time(&zone, at).ok_or(ScheduleError::OutOfRange)?;
        let next = patterns
            .iter()
            .filter_map(|pattern| pattern.find_next_occurrence(&reached, false).ok())
            .min();
        next.and_then(|time| first_reached(&zone, time)).ok_or(ScheduleError::OutOfRange)
    }

    /// The latest due time that is not later than `at`. Times before 1970 count as 1970.
    ///
    /// # Errors
    /// As for [`Self::next_after`].
    pub fn latest_until(
        &self,
        at: Timestamp,
        time_zone: &TimeZoneName,
    ) -> Result<Timestamp, ScheduleError> {
        let zone = time_zone.resolve()?;
        let patterns = parse_patterns(&self.0)?;
        let reached = latest_local_time(&zone, at).ok_or(ScheduleError::OutOfRange)?;
        let latest = patterns
            .iter()
            .filter_map(|pattern| pattern.find_previous_occurrence(&reached, true).ok())
            .max();
        latest.and_then(|time| first_reached(&zone, time)).ok_or(ScheduleError::OutOfRange)
    }
}

impl FromStr for Schedule {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        // Any 28 years within a century contain every possible calendar. Starting shortly before
        // the year in which croner gives up keeps the search for an impossible date short.
        const SEARCH_START: DateTime =
            civil::date(YEAR_UPPER_LIMIT as i16 - 30, 1, 1).at(0, 0, 0, 0);
        for pattern in parse_patterns(text)? {
            if pattern.find_next_occurrence(&SEARCH_START, true).is_err() {
                return Err(ScheduleError::NeverDue);
            }
        }
        if is_list_of_times(text) {
            let format = |time: &TimeOfDay| format!("{:02}:{:02}", time.hour, time.minute);
            let times: Vec<String> = parse_times(text)?.iter().map(format).collect();
            return Ok(Self(times.join(",")));
        }
        let fields: Vec<&str> = text.split_whitespace().collect();
        Ok(Self(fields.join(" ")))
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The name of a time zone in the IANA database, such as `Europe/Berlin`. The default is `UTC`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct TimeZoneName(String);

/// A name that is not in the time zone database of this program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("time zone {name:?} is unknown; valid examples are Europe/Berlin and UTC")]
pub struct UnknownTimeZone {
    name: String,
}

impl TimeZoneName {
    /// Looks up the rules of the time zone. The result may differ between versions of the program,
    /// so it must not influence how a log entry is applied.
    ///
    /// # Errors
    /// [`UnknownTimeZone`] if the name was stored by a version that knows more time zones.
    pub fn resolve(&self) -> Result<TimeZone, UnknownTimeZone> {
        find_time_zone(&self.0)
    }
}

impl Default for TimeZoneName {
    fn default() -> Self {
        Self("UTC".to_owned())
    }
}

impl FromStr for TimeZoneName {
    type Err = UnknownTimeZone;

    /// Ignores case, and returns the name as the database spells it.
    fn from_str(name: &str) -> Result<Self, UnknownTimeZone> {
        let zone = find_time_zone(name)?;
        Ok(Self(zone.iana_name().unwrap_or(name).to_owned()))
    }
}

impl fmt::Display for TimeZoneName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn find_time_zone(name: &str) -> Result<TimeZone, UnknownTimeZone> {
    // jiff accepts the name `Etc/Unknown`, for a zone that behaves like UTC.
    let zone = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
    zone.ok_or_else(|| UnknownTimeZone { name: name.chars().take(NAME_SHOWN_CHARS_MAX).collect() })
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TimeOfDay {
    hour: u8,
    minute: u8,
}

fn invalid_part(part: &'static str, text: &str) -> ScheduleError {
    ScheduleError::InvalidPart { part, text: text.to_owned() }
}

fn is_list_of_times(text: &str) -> bool {
    text.contains(':')
}

/// Parses any form of a schedule. Times such as `02:30,14:45` need one pattern each.
fn parse_patterns(text: &str) -> Result<Vec<Cron>, ScheduleError> {
    if text.len() > SCHEDULE_BYTES_MAX {
        return Err(ScheduleError::TooLong);
    }
    if !is_list_of_times(text) {
        return Ok(vec![parse_cron(text.trim())?]);
    }
    let daily = |time: &TimeOfDay| parse_cron(&format!("{} {} * * *", time.minute, time.hour));
    parse_times(text)?.iter().map(daily).collect()
}

fn parse_times(text: &str) -> Result<BTreeSet<TimeOfDay>, ScheduleError> {
    let parse_time = |time: &str| {
        let (hour, minute) = time.trim().split_once(':')?;
        let hour: u8 = hour.parse().ok()?;
        let minute: u8 = minute.parse().ok()?;
        (hour < 24 && minute < 60).then_some(TimeOfDay { hour, minute })
    };
    text.split(',')
        .map(|time| parse_time(time).ok_or_else(|| invalid_part("time of day", time)))
        .collect()
}

fn parse_cron(text: &str) -> Result<Cron, ScheduleError> {
    if text.starts_with('@') {
        return Cron::from_str(text).map_err(|_| invalid_part("shortcut", text));
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    if fields.len() != FIELD_NAMES.len() {
        return Err(ScheduleError::FieldCount(fields.len()));
    }
    // As in Debian's cron, both day fields must match if one starts with `*`, even `*/2`.
    let needs_both_days = fields[2].starts_with('*') || fields[4].starts_with('*');
    // croner's errors do not say which field is wrong, so each one is tried alone first.
    for (index, field) in fields.into_iter().enumerate() {
        let mut alone = ["*"; FIELD_NAMES.len()];
        alone[index] = field;
        if Cron::from_str(&alone.join(" ")).is_err() {
            return Err(invalid_part(FIELD_NAMES[index], field));
        }
    }
    let parser = CronParser::builder().dom_and_dow(needs_both_days).build();
    parser.parse(text).map_err(|_| invalid_part("cron expression", text))
}

/// The latest time that the clocks of `zone` have shown up to `at`. During the second pass of a
/// repeated hour, that is the end of the hour.
fn latest_local_time(zone: &TimeZone, at: Timestamp) -> Option<DateTime> {
    let instant = at.to_jiff();
    let time = zone.to_datetime(instant);
    let first_pass = zone.to_ambiguous_timestamp(time).earlier().ok()?;
    if first_pass == instant {
        return Some(time);
    }
    let set_back_at = zone.following(first_pass).next()?.timestamp();
    Some(zone.to_datetime(set_back_at - SignedDuration::from_secs(1)))
}

/// When the clocks of `zone` first reach or pass `time`.
///
/// croner can search in a time zone too, but it drops a skipped time if the gap ends on a day that
/// the pattern does not match, as on Saturdays at 23:30 in `America/Nuuk`.
fn first_reached(zone: &TimeZone, time: DateTime) -> Option<Timestamp> {
    let candidates = zone.to_ambiguous_timestamp(time);
    let mut instant = candidates.earlier().ok()?;
    if matches!(candidates.offset(), AmbiguousOffset::Gap { .. }) {
        instant = zone.following(instant).next()?.timestamp();
    }
    Some(Timestamp(instant.as_microsecond().max(0).unsigned_abs()))
}

#[cfg(test)]
mod fuzz {
    use super::{Schedule, TimeZoneName};
    use crate::units::Timestamp;

    #[test]
    fn any_text_is_refused_or_has_a_next_time() {
        const PIECES: [&str; 20] = [
            " ", " * ", "*", ",", "-", "/", ":", "#", "+", "?", "@", "L", "W", "0", "2", "31",
            "FEB", "SUN", "daily", "ä",
        ];
        let now = Timestamp(1_800_000_000_000_000);
        let zone: TimeZoneName = "Europe/Berlin".parse().expect("known");
        bolero::check!().for_each(|bytes: &[u8]| {
            let piece = |byte: &u8| PIECES[usize::from(*byte) % PIECES.len()];
            let text: String = bytes.iter().map(piece).collect();
            if let Ok(schedule) = text.parse::<Schedule>() {
                let next = schedule.next_after(now, &zone).expect("it is due some day");
                assert!(next > now);
                assert_eq!(schedule.latest_until(next, &zone), Ok(next));
            }
        });
    }
}
