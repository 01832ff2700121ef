//! Fences shared disks against a node that has not confirmed that its guest has stopped.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::disks::{DiskKind, Fencing};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::DiskFence;

use crate::steps::activation::activation_steps;

const LEASE_WAIT_MESSAGE: &str = "* waiting until the old node's locks on the disks have ended; \
    that usually takes 90 s on NFS, and less on Gluster";

/// The steps to run just before `node` takes over the disks. Empty unless the disks are shared.
pub(crate) fn steps(instance: &Instance, node: NodeUuid) -> Vec<Step> {
    let mut steps = Vec::new();
    for disk in
        instance.volumes(node).into_iter().filter(|disk| disk.template().is_reachable_everywhere())
    {
        let message = (disk.index == 0 && disk.template().features().fencing == Fencing::LockLease)
            .then(|| LEASE_WAIT_MESSAGE.to_owned());
        let name = format!("keep other nodes from writing to disk {}", disk.index);
        steps.push(
            Step::new(name, StepAction::call(node, DiskFence { disk }))
                .with_optional_message(message),
        );
    }
    steps
}

/// The steps in which the primary node of a stopped guest releases its shared block devices. They
/// fail while one is open, for example because an operator has mounted it.
pub(crate) fn release_steps(instance: &Instance) -> Vec<Step> {
    let template = instance.disk_template;
    if template.is_reachable_everywhere() && template.rules().kind == DiskKind::BlockDevice {
        activation_steps(instance, instance.primary, false)
    } else {
        Vec::new()
    }
}

/// Like [`release_steps`], for a failover to `node`. If the old node cannot release a device, it is
/// fenced where the storage supports that; otherwise only `forced` lets the failover continue.
pub(crate) fn release_or_fence(
    instance: &Instance,
    node: NodeUuid,
    forced: bool,
    done: &[StepRecord],
) -> Vec<Step> {
    let can_fence = instance.disk_template.features().fencing == Fencing::Blocklist;
    let releases = release_steps(instance).into_iter();
    let mut planned: Vec<_> = releases.map(|step| step.may_fail_if(can_fence || forced)).collect();
    let is_release =
        |record: &StepRecord| planned.iter().any(|step| step.action == record.step.action);
    if done.iter().any(|record| record.has_failed() && is_release(record)) {
        planned.extend(steps(instance, node));
    }
    planned
}

/// Whether a migration may have left the guest running on a node that is marked offline.
pub(crate) fn has_lost_target(state: &ClusterState, instance: &Instance) -> bool {
    instance
        .open_migration
        .is_some_and(|open| state.nodes.get(&open.target).is_none_or(|node| node.offline))
}
