//! Changes an instance's settings, and keeps the disks of a protected instance.

use gantry_model::config::{AdminState, Cluster, Instance, SettingChanges};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{DeviceAction, InstanceSetParams};

use super::Plan;
use crate::instance::settings::{check_disk_limits, check_supported, check_unprotected};

/// The name under which the rate limits are touched, or wait for a restart.
pub(super) const LIMITS: &str = "limits";

/// A detached disk has no protection, so detaching counts as removing. The old settings decide, so
/// that one opcode cannot both end the protection and delete a disk.
pub(super) fn check_protection(op: &InstanceSetParams, old: &Instance) -> Result<(), Fault> {
    let mut actions = op.disks.iter().map(|change| &change.action);
    if actions.any(|action| matches!(action, DeviceAction::Remove | DeviceAction::Detach)) {
        check_unprotected(old, "remove or detach a disk")?;
    }
    Ok(())
}

/// Members may shrink an instance that is marked as stopped. If its guest runs anyway, that would
/// free quota which the guest still uses.
pub(super) fn check_project(op: &InstanceSetParams, plan: &Plan) -> Result<(), Fault> {
    let runs_unmarked = plan.is_running && plan.old.admin_state != AdminState::Up;
    let changes_size = op.beparams.is_some() || !op.disks.is_empty() || !op.nics.is_empty();
    if plan.old.settings.project.is_some() && runs_unmarked && changes_size {
        let name = &plan.old.name;
        return Err(crate::wrong_state(format!(
            "instance {name} runs although it is marked as stopped; start or stop it first"
        )));
    }
    Ok(())
}

/// Reports and checks the new settings. Must follow the other changes, because the settings have to
/// suit the new disk template and parameters.
pub(super) fn plan_changes(
    op: &InstanceSetParams,
    cluster: &Cluster,
    plan: &mut Plan,
) -> Result<(), Fault> {
    for (name, text) in op.settings.iter().flat_map(SettingChanges::iter) {
        plan.report_change(name, text.replace('\n', " "));
    }
    // Repeating a limit sends it again, which repairs a change that failed or was not hotplugged.
    if op.settings.iter().flat_map(SettingChanges::names).any(|name| name.starts_with("limit_")) {
        plan.touched.push(LIMITS.to_owned());
        check_disk_limits(&plan.new, &cluster.hvparams_of(&plan.new))?;
    }
    check_supported(&plan.new)
}
