//! Calls that concern all disks of a guest at the same moment: snapshots, and copies of disks that
//! are in use.

use serde::{Deserialize, Serialize};

use crate::config::Volume;
use crate::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch, SnapshotUuid};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::units::Millis;

/// Works on one snapshot of these disks. It can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceSnapshot {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    pub snapshot: SnapshotUuid,
    pub disks: Vec<Volume>,
    pub action: SnapshotAction,
}

/// What happens to a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SnapshotAction {
    /// It is taken, and replaces the remains of an earlier attempt. A running guest pauses briefly.
    Take,
    /// Nothing changes. The call fails if a revert would.
    Check,
    /// The disks get its content, and keep their size. No guest may run.
    Revert { owner: InstanceName },
    /// It is removed, and a guest that an interrupted [`Self::Take`] has left paused continues.
    Remove,
}

/// One stage of copying the disks of a running guest. It can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceCopyDisks {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Each disk of the guest, with its copy.
    pub disks: Vec<(DiskUuid, Volume)>,
    pub stage: CopyStage,
}

impl InstanceCopyDisks {
    pub(super) fn volumes_mut(&mut self) -> Vec<&mut Volume> {
        let copies = self.disks.iter_mut().map(|(_, copy)| copy);
        match &mut self.stage {
            CopyStage::Verify { originals, .. } => copies.chain(originals).collect(),
            _ => copies.collect(),
        }
    }
}

/// How far a copy of disks in use is.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyStage {
    /// The copies are written until they are current, and follow the guest's writes from then on.
    /// After `report_after` the call answers with the progress.
    Run {
        /// `None` if the copies are on the same node.
        to: Option<Receiver>,
        report_after: Millis,
    },
    /// The copies are read back, and the call fails if they differ from their originals. The guest
    /// may pause briefly. After `report_after` the call answers with the next `offset`.
    Verify {
        /// `None` if the copies are on the same node.
        to: Option<Receiver>,
        /// In the order of the copies.
        originals: Vec<Volume>,
        /// How many bytes of all disks together are verified already.
        offset: u64,
        report_after: Millis,
    },
    /// The guest pauses. The call fails unless the copies have all that it has written.
    Hold,
    /// The guest continues on the copies. If it cannot, it is stopped.
    Switch,
    /// The copying ends, and the guest continues on its disks.
    Abandon,
    /// On the node that has accepted the guest: the copies are closed to the other node. The call
    /// fails unless the guest's memory has arrived, too.
    Arrive,
}

/// The node that has accepted a guest together with its disks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Receiver {
    pub node: NodeUuid,
    /// Where its daemon listens, as `host:port`.
    pub address: String,
    /// Of the guest that it has accepted.
    pub epoch: RunEpoch,
}
