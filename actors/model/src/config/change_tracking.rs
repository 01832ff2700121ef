//! The log's record of who has opened a disk for writing.
//!
//! A node knows which blocks the guests that it has seen have changed. Only the log knows whether
//! there was another writer: a guest elsewhere, one that has crashed, or a job. So both keep a
//! [`WriteMark`], and a backup relies on the node's changed blocks only if the marks are equal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::backups::BackupId;
use crate::ids::{DiskUuid, RunEpoch};
use crate::units::Millis;

/// Backups and replicas read whole disks after this time, which ends the effect of any write from
/// outside Gantry.
pub const FULL_READ_INTERVAL: Millis = Millis(28 * 24 * 3_600_000);

/// Identifies a sequence of runs of an instance's guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestRuns {
    /// A hash of their epochs.
    digest: u64,
    last: RunEpoch,
}

impl GuestRuns {
    /// A sequence that continues after the run with this epoch.
    #[must_use]
    pub fn after(last: RunEpoch) -> Self {
        Self { digest: 0, last }
    }

    /// Appends a run. Starting the last one again changes nothing.
    pub fn add(&mut self, epoch: RunEpoch) {
        const FNV_PRIME: u64 = 0x100_0000_01b3;
        if std::mem::replace(&mut self.last, epoch) != epoch {
            self.digest = (self.digest ^ epoch.0).wrapping_add(1).wrapping_mul(FNV_PRIME);
        }
    }
}

/// Says that only these runs of the guest have opened a disk for writing, since this backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WriteMark {
    pub since: BackupId,
    pub runs: GuestRuns,
}

/// The writers of an instance's disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WriteLog {
    pub runs: GuestRuns,
    /// By [`Disk::stable_id`](super::Disk::stable_id). A disk is missing if it has no backup, or if
    /// a job has written to it since the last one.
    pub disks: BTreeMap<DiskUuid, DiskWriters>,
}

/// Who may have written to a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DiskWriters {
    OnlyGuestSince(BackupId),
    /// Anything on its node, until the disk is deactivated.
    Activated,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(epochs: &[u64]) -> GuestRuns {
        let mut runs = GuestRuns::after(RunEpoch(1));
        epochs.iter().for_each(|epoch| runs.add(RunEpoch(*epoch)));
        runs
    }

    #[test]
    fn a_missed_run_is_noticed_and_a_repeated_start_is_not() {
        assert_ne!(runs(&[2, 3, 4]), runs(&[2, 4]));
        assert_ne!(runs(&[2, 4]), runs(&[3, 4]));
        assert_eq!(runs(&[1, 2, 2, 3]), runs(&[2, 3]));
    }
}
