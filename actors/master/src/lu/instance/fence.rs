//! Keeps a node that has not confirmed the end of its guest from writing to shared disks.

use gantry_engine::state::ClusterState;
use gantry_model::ids::NodeUuid;
use gantry_model::node_calls::DiskFence;
use gantry_model::objects::{DiskTemplate, Instance};
use gantry_model::steps::{Act, Step};

const WAITS_FOR_LEASE: &str = "* waiting until the old node's locks on the disks have ended; \
    on NFS that takes its lease, usually 90 s";

/// For the moment before `node` takes the disks over. No steps unless all nodes reach them.
pub(super) fn steps(instance: &Instance, node: NodeUuid) -> Vec<Step> {
    let mut steps = Vec::new();
    for disk in instance.volumes(node).into_iter().filter(|disk| disk.template().is_everywhere()) {
        let says = (disk.index == 0 && disk.template() == DiskTemplate::SharedFile)
            .then(|| WAITS_FOR_LEASE.to_owned());
        let name = format!("keep other nodes from writing to disk {}", disk.index);
        steps.push(Step::new(name, Act::call(node, DiskFence { disk })).says_if(says));
    }
    steps
}

/// Whether a migration may have left the guest running on a node that is marked offline.
pub(super) fn has_lost_target(state: &ClusterState, instance: &Instance) -> bool {
    instance
        .open_migration
        .is_some_and(|open| state.nodes.get(&open.target).is_none_or(|node| node.offline))
}
