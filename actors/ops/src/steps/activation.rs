//! Steps that activate and deactivate the disks of an instance.

use gantry_model::config::Instance;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::rpc::calls::DiskActivate;

/// The steps that activate or deactivate all disks on one node.
pub(crate) fn activation_steps(instance: &Instance, node: NodeUuid, active: bool) -> Vec<Step> {
    let verb = if active { "activate" } else { "deactivate" };
    let part = if node == instance.primary { "" } else { "the replica of " };
    let step = |disk: gantry_model::config::Volume| {
        let name = format!("{verb} {part}disk {}", disk.index);
        Step::new(name, StepAction::call(node, DiskActivate { disk, active }))
    };
    instance.volumes(node).into_iter().map(step).collect()
}
