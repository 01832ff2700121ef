//! Steps on the replicas of mirrored disks, which several units share.
//!
//! Of disks that are not mirrored there are none, so that a unit need not ask.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{FactQuery, Facts, Question};
use gantry_model::ids::NodeUuid;
use gantry_model::node_calls::{DiskAwaitSync, DiskSetRole};
use gantry_model::objects::{Instance, MirrorRole, Node, Volume};
use gantry_model::steps::{Act, Step};
use serde::{Deserialize, Serialize};

/// Whether a node may get replicas of disks, or an instance from another node. In Ganeti's words.
pub(super) fn check_usable(node: &Node) -> Result<(), Fault> {
    let name = &node.name;
    let text = if node.offline {
        format!("Can't use offline node: {name}")
    } else if node.drained {
        format!("Can't use drained node {name}")
    } else if !node.vm_capable {
        format!("Can't use non-vm_capable node {name}")
    } else {
        return Ok(());
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// The replicas of an instance's disks on one node.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Replicas {
    node: NodeUuid,
    volumes: Vec<Volume>,
}

impl Replicas {
    pub(super) fn of(instance: &Instance, node: NodeUuid) -> Self {
        Self::among(instance.volumes(node), node)
    }

    /// Leaves out the volumes that are not replicated.
    pub(super) fn among(mut volumes: Vec<Volume>, node: NodeUuid) -> Self {
        volumes.retain(|volume| volume.replica.is_some());
        Self { node, volumes }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter()
    }

    /// Asks for the state of each.
    pub(super) fn queries(&self) -> impl Iterator<Item = (NodeUuid, FactQuery)> {
        self.iter().map(|disk| (self.node, Question::mirror(disk.clone()).into()))
    }

    /// Keeps those that have no role, as after a boot of their node.
    pub(super) fn inactive(mut self, facts: &Facts) -> Self {
        self.volumes.retain(|disk| {
            let state = facts.answer(self.node, &Question::mirror(disk.clone()));
            state.is_some_and(|state| state.role.is_none())
        });
        self
    }

    /// Makes them follow their peers. After a boot of their node nothing else does.
    pub(super) fn follow(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let name = format!("make the replica of disk {} secondary", disk.index);
            Step::new(name, set_role(self.node, disk, MirrorRole::Secondary))
        };
        self.iter().map(step).collect()
    }

    /// Ends the shared mode of a migration.
    pub(super) fn use_alone(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let name = format!("use disk {} on one node only", disk.index);
            Step::new(name, set_role(self.node, disk, MirrorRole::Primary))
        };
        self.iter().map(step).collect()
    }

    pub(super) fn await_sync(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let name = format!("wait until disk {} is in sync", disk.index);
            Step::new(name, Act::call(self.node, DiskAwaitSync { disk: disk.clone() }))
        };
        self.iter().map(step).collect()
    }

    /// Makes them primary for the time of `writes`.
    pub(super) fn written(&self, writes: Vec<Step>) -> Vec<Step> {
        if writes.is_empty() {
            return writes;
        }
        let close = |disk| set_role(self.node, disk, MirrorRole::Secondary);
        let opens = self.iter().map(|disk| {
            let open = set_role(self.node, disk, MirrorRole::Primary);
            Step::new(format!("open disk {}", disk.index), open).undone_by(close(disk))
        });
        let closes =
            self.iter().map(|disk| Step::new(format!("close disk {}", disk.index), close(disk)));
        opens.chain(writes).chain(closes).collect()
    }
}

pub(super) fn set_role(node: NodeUuid, disk: &Volume, role: MirrorRole) -> Act {
    Act::call(node, DiskSetRole { disk: disk.clone(), role, force: false })
}
