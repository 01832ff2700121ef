//! Disk problems that nodes report, and advice on how to repair them.

use serde::{Deserialize, Serialize};

use crate::config::DiskDamage;
use crate::names::InstanceName;
use crate::query::DiskHealth;
use crate::units::{MiB, Timestamp};

/// What is wrong with a disk, as one of its nodes sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskProblem {
    /// Its storage on this node is missing or has failed.
    Failed,
    /// The local storage has failed, and the log records the other replica as stale.
    OnlyCopyFailed,
    /// The log records that this replica has missed writes since this time.
    Outdated { since: Timestamp },
    /// The storage of the other replica has failed.
    PeerFailed,
    /// The replicas are trying to connect but cannot reach each other.
    Disconnected,
    /// This replica has stopped trying to connect, usually after a split brain.
    StandAlone,
    /// One replica is being copied to the other.
    Syncing { missing: MiB },
    /// The log records that the disk's content is unusable.
    Damaged(DiskDamage),
    /// The disk's thin pool is nearly or completely full.
    PoolFull { percent: u8 },
    /// The space for the metadata of the disk's thin pool is nearly or completely full.
    PoolMetadataFull { percent: u8 },
}

impl DiskProblem {
    /// The value that lists and filters show.
    #[must_use]
    pub fn health(self) -> DiskHealth {
        match self {
            Self::Failed => DiskHealth::Failed,
            Self::OnlyCopyFailed => DiskHealth::OnlyCopyFailed,
            Self::Outdated { .. } => DiskHealth::Outdated,
            Self::PeerFailed => DiskHealth::SecondaryFailed,
            Self::Disconnected => DiskHealth::Disconnected,
            Self::StandAlone => DiskHealth::StandAlone,
            Self::Syncing { .. } => DiskHealth::Syncing,
            Self::Damaged(DiskDamage::PartlyRestored) => DiskHealth::PartlyRestored,
            Self::Damaged(DiskDamage::PartlyInstalled) => DiskHealth::PartlyInstalled,
            Self::Damaged(DiskDamage::Lost) => DiskHealth::Lost,
            Self::PoolFull { .. } | Self::PoolMetadataFull { .. } => DiskHealth::PoolFull,
        }
    }

    /// Whether the guest's writes reach only one of the two replicas.
    #[must_use]
    pub fn is_replication_broken(self) -> bool {
        matches!(self, Self::Disconnected | Self::StandAlone)
    }

    /// Explains a problem that the primary node reports for a disk of `instance`, and the remedy.
    #[must_use]
    pub fn advice(self, instance: &InstanceName, disk: &crate::config::Disk) -> String {
        let replace = |how: &str| format!("`gnt-instance replace-disks {how} {instance}`");
        match self {
            Self::Failed if disk.template().is_mirrored() => {
                format!("its storage on the primary node has failed; run {}", replace("--auto"))
            }
            Self::Failed => format!(
                "its storage has failed; if the device does not return, run `gnt-node \
                 repair-storage` and `gnt-instance recreate-disks {instance}`, and restore a backup"
            ),
            Self::OnlyCopyFailed => format!(
                "its storage on the primary node has failed, and the other replica is outdated; \
                 bring the device back, then run `gnt-instance shutdown {instance}` and \
                 `gnt-instance deactivate-disks {instance}`, and start it again"
            ),
            Self::Outdated { since } => format!(
                "only the secondary node has the writes since {}; bring that node back, and run \
                 `gnt-instance activate-disks --wait-for-sync {instance}`",
                since.to_utc_text()
            ),
            Self::PeerFailed => {
                format!("its storage on the secondary node has failed; run {}", replace("--auto"))
            }
            Self::Disconnected => format!(
                "the secondary node does not replicate it; check that node and the network, or \
                 choose another one with {}",
                replace("-I hail")
            ),
            Self::StandAlone => format!(
                "the replicas refuse each other, usually after a split brain; decide whose data \
                 to keep, and run `gnt-instance resolve-split-brain --keep NODE {instance}`"
            ),
            Self::Syncing { missing } => {
                let done = disk.size.0.saturating_sub(missing.0) * 100 / disk.size.0.max(1);
                format!("its replicas are being synchronized: {done}% done, {missing} to go")
            }
            Self::Damaged(DiskDamage::PartlyRestored) => {
                "a restore has overwritten only a part of it; repeat that `gantry backup \
                 restore-disks` with the same options"
                    .to_owned()
            }
            Self::Damaged(DiskDamage::PartlyInstalled) => {
                "a reinstallation that has failed may have overwritten it; run `gnt-instance \
                 reinstall` again, restore a backup, or revert to a snapshot"
                    .to_owned()
            }
            Self::Damaged(DiskDamage::Lost) => format!(
                "it was lost with its device; run `gnt-instance recreate-disks --disk {} \
                 {instance}`, and restore a backup",
                disk.index
            ),
            Self::PoolFull { percent } => format!(
                "its thin pool is {percent}% full, and guests pause \
                 when it is full; run `lvextend` \
                 on {}/thin, then `gnt-instance startup {instance}` if it has paused",
                disk.location.pool()
            ),
            Self::PoolMetadataFull { percent } => format!(
                "the metadata of its thin pool are {percent}% full, and guests pause when they are \
                 full; run `lvextend --poolmetadatasize +1G {}/thin`, then `gnt-instance startup \
                 {instance}` if it has paused",
                disk.location.pool()
            ),
        }
    }
}
