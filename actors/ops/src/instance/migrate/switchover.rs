//! The direct switchover, in which the target node resumes the guest on a signal from the source.
//!
//! The step that accepts the guest gives the permission, so no log entry lies within the guest's
//! pause. From then on the master cannot know whether the guest runs on the target. So it resumes
//! the source only after the target has discarded its guest, which proves that it never ran.

use gantry_model::config::{Instance, Volume};
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::jobs::steps::StepAction;
use gantry_model::rpc::calls::InstanceDiscard;

/// Whether a migration of this instance can switch over directly. Replicas and copies of disks need
/// a log entry after the source's last write and before the target's first one.
pub(super) fn is_possible(instance: &Instance) -> bool {
    instance.hypervisor().has_direct_switchover()
        && instance.disk_template.is_reachable_everywhere()
}

/// Returns the call that removes the incoming guest of this epoch, and fails if it may have run.
pub(super) fn discard_action(
    instance: &Instance,
    target: NodeUuid,
    epoch: RunEpoch,
    disks: Vec<Volume>,
) -> StepAction {
    let hypervisor = instance.hypervisor();
    StepAction::call(target, InstanceDiscard { instance: instance.uuid, hypervisor, epoch, disks })
}
