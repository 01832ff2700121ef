//! Changes an instance's settings, and keeps the disks of a protected instance.

use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, Cluster, Instance, SettingChanges};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{DeviceAction, InstanceSetParams};

use super::Plan;
use crate::instance::settings::{check_disk_limits, check_supported, check_unprotected};
use crate::steps::{affinity, guest};

/// The name under which the rate limits are touched, or wait for a restart.
pub(super) const LIMITS: &str = "limits";

/// The name under which the PCI devices wait for a restart.
pub(super) const PCI_DEVICES: &str = "pci_devices";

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

pub(super) fn changes_virtual_functions(state: &ClusterState, plan: &Plan) -> Result<bool, Fault> {
    let defaults = guest::defaults(state, plan.new.primary)?;
    let functions = |instance: &Instance| {
        let nics = instance.nics.iter().map(|nic| defaults.fill_nic(nic));
        Vec::from_iter(nics.filter(|nic| nic.pci_pool().is_some()))
    };
    Ok(functions(&plan.old) != functions(&plan.new))
}

/// Checks the pools only if the instance asks for other devices, so that it stays changeable while
/// its node lacks one.
pub(super) fn check_devices(state: &ClusterState, plan: &Plan) -> Result<(), Fault> {
    if plan.changes_virtual_functions || plan.touches(PCI_DEVICES) {
        crate::pci::guests::check_instance(state, &plan.new)?;
    }
    Ok(())
}

/// A new rule moves nothing, so the instance may break it until the next balancing.
pub(super) fn check_affinity(state: &ClusterState, plan: &mut Plan) -> Result<(), Fault> {
    if plan.old.settings.affinity != plan.new.settings.affinity {
        affinity::check_consistent(state, &plan.new)?;
        plan.log_lines.extend(affinity::warnings(state, &plan.new, plan.new.primary));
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
    if plan.old.settings.pci_devices != plan.new.settings.pci_devices {
        plan.touched.push(PCI_DEVICES.to_owned());
    }
    check_supported(&plan.new)
}
