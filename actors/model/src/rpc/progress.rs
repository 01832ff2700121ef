//! Progress reports of long operations.
//!
//! Nodes report [`Progress`] as structured data. The job's log stores it next to the line that
//! Ganeti prints, so that clients can draw a progress bar without parsing text.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The state of one long operation. Its `Display` is the line for the job's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Progress {
    pub activity: Activity,
    /// In bytes, unless [`Activity::counts_bytes`] says otherwise. It exceeds `total` if a guest
    /// changes data that has already been sent.
    pub done: u64,
    /// In the same unit; `None` if it is not known.
    pub total: Option<u64>,
    /// What is still to do, if that is not `total - done`. A migration sends next to nothing for
    /// zero pages, and other pages several times.
    pub remaining: Option<u64>,
    /// The node's estimate of the remaining time, if it has one.
    pub seconds_left: Option<u64>,
}

/// What a [`Progress`] measures. `disk` is an index among the disks of the instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Activity {
    /// Overwriting a disk with zeros.
    Wipe { disk: u32 },
    /// Copying a disk that no guest uses.
    Copy { disk: u32 },
    /// Synchronizing the replicas of a mirrored disk.
    Resync { disk: u32 },
    /// Exporting or importing a disk.
    Dump { disk: u32 },
    /// Copying all disks of a running guest.
    LiveCopy,
    /// Comparing those copies with the originals.
    Compare,
    /// Comparing disks with their asynchronous replica, and sending the difference.
    Replication,
    /// Sending the memory of a guest to another node.
    Migration,
    /// Downloading an image.
    Download,
    /// Writing a backup.
    Backup,
    /// Restoring a disk from a backup.
    Restore,
    /// Verifying or pruning a repository. It counts objects, not bytes.
    RepositoryScan,
}

impl Activity {
    /// Whether the amounts of its progress are bytes.
    #[must_use]
    pub fn counts_bytes(self) -> bool {
        self != Self::RepositoryScan
    }
}

impl Progress {
    /// Progress towards a known total, without an estimate of the remaining time.
    #[must_use]
    pub fn new(activity: Activity, done: u64, total: u64) -> Self {
        Self { activity, done, total: Some(total), remaining: None, seconds_left: None }
    }

    /// The state before anything has been done.
    #[must_use]
    pub fn start(activity: Activity, total: Option<u64>) -> Self {
        Self { total, ..Self::new(activity, 0, 0) }
    }

    /// Adds an estimate of the remaining time, given that the last `amount` took `elapsed`.
    #[must_use]
    pub fn with_rate(self, amount: u64, elapsed: Duration) -> Self {
        let seconds_left = self.total.map(|total| {
            let left = u128::from(total.saturating_sub(self.done));
            let millis = elapsed.as_millis() * left / u128::from(amount.max(1));
            u64::try_from(millis / 1000).unwrap_or(u64::MAX)
        });
        Self { seconds_left, ..self }
    }

    /// The percentage with this many decimals, rounded down. It is 0 until the total is known.
    fn format_percent(&self, decimals: u32) -> String {
        let scale = 10_u128.pow(decimals);
        let total = u128::from(self.total.unwrap_or_default());
        let scaled = (u128::from(self.done) * 100 * scale).checked_div(total).unwrap_or_default();
        format!("{}.{:0width$}", scaled / scale, scaled % scale, width = decimals as usize)
    }

    /// Formats the amounts, such as `1 of 3 MiB`.
    fn format_mebibytes(&self) -> String {
        let done = self.done >> 20;
        match self.total {
            Some(total) => format!("{done} of {} MiB", total >> 20),
            None => format!("{done} MiB"),
        }
    }

    /// Formats the remaining time as Ganeti does, such as `1h 20m 0s`.
    fn format_time_left(&self) -> String {
        let Some(mut rest) = self.seconds_left else { return "unknown".to_owned() };
        let mut parts = Vec::new();
        for (unit, seconds) in [("d", 86_400), ("h", 3_600), ("m", 60)] {
            if rest >= seconds || !parts.is_empty() {
                parts.push(format!("{}{unit}", rest / seconds));
            }
            rest %= seconds;
        }
        parts.push(format!("{rest}s"));
        parts.join(" ")
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.activity {
            Activity::Wipe { .. } | Activity::Copy { .. } => {
                write!(f, " - done: {}% ETA: {}", self.format_percent(1), self.format_time_left())
            }
            Activity::Resync { disk } => write!(
                f,
                "- device disk/{disk}: {}% done, {} remaining (estimated)",
                self.format_percent(2),
                self.format_time_left()
            ),
            Activity::Dump { disk } => write!(f, "disk/{disk}: {} done", self.format_mebibytes()),
            Activity::LiveCopy => write!(f, "* disk copy progress: {} %", self.format_percent(2)),
            Activity::Replication => {
                write!(f, "* replication progress: {} %", self.format_percent(2))
            }
            Activity::Compare => write!(f, "* comparison progress: {} %", self.format_percent(2)),
            Activity::Migration => {
                write!(f, "* memory transfer progress: {} %", self.format_percent(2))
            }
            Activity::Download => write!(f, "Downloaded {}", self.format_mebibytes()),
            Activity::Backup | Activity::Restore | Activity::RepositoryScan => {
                write!(f, " - done: {} %", self.format_percent(2))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_is_reported_as_in_ganeti() {
        let progress = Progress::new(Activity::Migration, 4_305, 10_000);
        assert_eq!(progress.to_string(), "* memory transfer progress: 43.05 %");
    }

    #[test]
    fn the_percentage_is_zero_without_a_total() {
        let progress = Progress::new(Activity::LiveCopy, 0, 0);
        assert_eq!(progress.to_string(), "* disk copy progress: 0.00 %");
    }

    #[test]
    fn the_remaining_time_follows_from_the_latest_rate() {
        let progress = Progress::new(Activity::Resync { disk: 1 }, 250, 1_000)
            .with_rate(50, Duration::from_secs(10));
        assert_eq!(
            progress.to_string(),
            "- device disk/1: 25.00% done, 2m 30s remaining (estimated)"
        );
    }
}
