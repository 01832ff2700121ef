//! Newtypes for sizes, durations and timestamps.

use serde::{Deserialize, Serialize};

/// Mebibytes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct MiB(pub u64);

impl MiB {
    /// In bytes; saturates.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.0.saturating_mul(1024 * 1024)
    }

    /// Converts bytes, rounding down.
    #[must_use]
    pub fn from_bytes_floor(bytes: u64) -> Self {
        Self(bytes / Self(1).bytes())
    }

    /// The size in the largest unit that fits, such as `512 MiB`, `4 GiB` or `1.5 TiB`.
    #[must_use]
    pub fn in_words(self) -> String {
        let (number, unit) = match self.0 {
            ..1024 => return self.to_string(),
            1024..1_048_576 => (self.0 as f64 / 1024.0, "GiB"),
            _ => (self.0 as f64 / 1_048_576.0, "TiB"),
        };
        let digits = format!("{number:.1}");
        format!("{} {unit}", digits.strip_suffix(".0").unwrap_or(&digits))
    }
}

impl std::fmt::Display for MiB {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} MiB", self.0)
    }
}

/// A duration in milliseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// Whole seconds.
    #[must_use]
    pub fn seconds(self) -> u64 {
        self.0 / 1_000
    }
}

impl From<Millis> for std::time::Duration {
    fn from(value: Millis) -> Self {
        Self::from_millis(value.0)
    }
}

/// A duration that is serialized as possibly fractional seconds, as in Ganeti's opcodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "f64"))]
pub struct Seconds(pub Millis);

impl Seconds {
    /// The longest accepted duration: one year. A longer timeout is a mistake, and an unbounded one
    /// could overflow when it is converted to milliseconds.
    pub const MAX: Millis = Millis(366 * 86_400_000);
}

impl From<Millis> for Seconds {
    fn from(time: Millis) -> Self {
        Self(time)
    }
}

/// As Ganeti prints it: `0.3`, `10.0`.
impl std::fmt::Display for Seconds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = format!("{}.{:03}", self.0.seconds(), self.0.0 % 1_000);
        let trimmed = text.trim_end_matches('0');
        f.pad(if trimmed.ends_with('.') { &text[..=trimmed.len()] } else { trimmed })
    }
}

impl Serialize for Seconds {
    #[expect(clippy::cast_precision_loss, reason = "a year has 35 bits of milliseconds")]
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.0 % 1_000 {
            0 => serializer.serialize_u64(self.0.seconds()),
            _ => serializer.serialize_f64(self.0.0 as f64 / 1_000.0),
        }
    }
}

impl<'de> Deserialize<'de> for Seconds {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and the range is checked"
    )]
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let seconds = f64::deserialize(deserializer)?;
        let time = Millis((seconds * 1_000.0).round() as u64);
        if !(0.0..).contains(&seconds) || time > Self::MAX {
            return Err(serde::de::Error::custom("a number of seconds from 0 to 366 days"));
        }
        Ok(Self(time))
    }
}

/// A point in time: microseconds since 1970 (UTC).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Timestamp(pub u64);

/// The tolerated clock skew. A timestamp that is further in the future counts as wrong. A lower
/// value would expire tokens and pauses early when a node with a slow clock becomes the master; a
/// higher one would keep a wrong timestamp in effect for longer.
pub const CLOCK_SKEW_MAX: Millis = Millis(10 * 60 * 1000);

impl Timestamp {
    /// For messages, in whole seconds: `2026-12-30 09:15:00 UTC`.
    #[must_use]
    pub fn to_utc_text(self) -> String {
        self.to_jiff().strftime("%F %T UTC").to_string()
    }

    /// For other programs, in whole seconds: `2026-12-30T09:15:00Z`.
    #[must_use]
    pub fn to_rfc3339(self) -> String {
        self.to_jiff().strftime("%FT%TZ").to_string()
    }

    /// For calendar arithmetic. Times after the year 9999 become the latest that jiff supports.
    pub(crate) fn to_jiff(self) -> jiff::Timestamp {
        let micros = i64::try_from(self.0).unwrap_or(i64::MAX);
        jiff::Timestamp::from_microsecond(micros).unwrap_or(jiff::Timestamp::MAX)
    }

    /// Whole seconds since 1970.
    #[must_use]
    pub fn seconds(self) -> u64 {
        self.0 / 1_000_000
    }

    /// The fractional part of the second, in microseconds.
    #[must_use]
    pub fn micros_of_second(self) -> u64 {
        self.0 % 1_000_000
    }

    /// Whether `duration` has elapsed since this timestamp. Also true if the timestamp is more than
    /// [`CLOCK_SKEW_MAX`] in the future: a wrong clock recorded it, so its real age is unknown.
    #[must_use]
    pub fn has_passed(self, duration: Millis, now: Self) -> bool {
        let has_elapsed = self.0.saturating_add(duration.0.saturating_mul(1000)) <= now.0;
        has_elapsed || self.0 > now.0.saturating_add(CLOCK_SKEW_MAX.0 * 1000)
    }

    /// The time `duration` later.
    #[must_use]
    pub fn plus(self, duration: Millis) -> Self {
        Self(self.0.saturating_add(duration.0.saturating_mul(1000)))
    }

    /// The microseconds from `earlier` to `self`, saturating at 0.
    #[must_use]
    pub fn micros_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_a_unit_and_no_needless_digit() {
        let sizes = [0, 1023, 4096, 1536, 3 << 19].map(|mib| MiB(mib).in_words());
        assert_eq!(sizes, ["0 MiB", "1023 MiB", "4 GiB", "1.5 GiB", "1.5 TiB"]);
    }

    #[test]
    fn a_timestamp_far_in_the_future_counts_as_elapsed() {
        let hour = Millis(3_600_000);
        let minute = Millis(60_000);
        let now = Timestamp(1_000_000_000_000);
        let ago = |millis: u64| Timestamp(now.0 - millis * 1000);
        assert!(ago(hour.0).has_passed(hour, now));
        assert!(!ago(minute.0).has_passed(hour, now));
        let ahead = |time: Millis| Timestamp(now.0 + time.0 * 1000);
        assert!(!ahead(minute).has_passed(hour, now), "clocks differ a little");
        assert!(ahead(hour).has_passed(hour, now));
    }
}
