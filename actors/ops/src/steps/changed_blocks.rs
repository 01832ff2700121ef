//! Steps that take the changed blocks of an instance to its new node, for its next backup.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Instance, Node};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::rpc::calls::{InstanceMoveChanges, MoveChangesStage};

/// An instance before and after it has left `source`. Its disks have the same content.
pub(crate) struct ChangesMove<'a> {
    pub(crate) old: &'a Instance,
    pub(crate) new: &'a Instance,
    pub(crate) source: &'a Node,
    pub(crate) target: &'a Node,
    /// Whether the guest has migrated. Otherwise the steps must precede its start.
    pub(crate) is_live: bool,
}

impl ChangesMove<'_> {
    /// Returns the steps, which must follow the end of the guest on the source node and precede the
    /// removal of its disks. There are none for an instance without backups or a replica.
    pub(crate) fn steps(&self, state: &ClusterState) -> Vec<Step> {
        let Self { old, new, source, target, is_live } = *self;
        if !state.tracks_changes(old.uuid) && old.async_replica.is_none() {
            return Vec::new();
        }
        let step = |name: &str, node: &Node, instance: &Instance, stage| {
            let mut disks = instance.volumes(node.uuid);
            disks.retain(|disk| disk.firmware.is_none());
            let migrated = is_live.then(|| old.hypervisor());
            let call = InstanceMoveChanges { instance: old.uuid, disks, migrated, stage };
            Step::new(name, StepAction::call(node.uuid, call)).may_fail()
        };
        let address = source.bulk_address_for(target);
        let offer = MoveChangesStage::Offer { to: target.uuid };
        let fetch = MoveChangesStage::Fetch { from: source.uuid, address };
        vec![
            step("offer the changed blocks for the next backup", source, old, offer),
            step("fetch the changed blocks for the next backup", target, new, fetch),
        ]
    }
}
