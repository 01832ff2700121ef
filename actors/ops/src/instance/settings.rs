//! Checks and changes the settings of an instance, and enforces its protection.

#[cfg(test)]
mod tests;

use gantry_model::config::{DiskTemplate, Instance, InstanceSettings, SettingChanges};
use gantry_model::errors::Fault;
use gantry_model::params::{HvParams, HypervisorKind};

use crate::{wrong_input, wrong_state};

/// Fails with `WrongState` if the instance is protected. `attempt` follows the word "cannot".
pub(crate) fn check_unprotected(instance: &Instance, attempt: &str) -> Result<(), Fault> {
    if !instance.settings.protected {
        return Ok(());
    }
    Err(wrong_state(format!(
        "instance {0} is protected, cannot {attempt}; first run `gnt-instance modify --protected \
         no {0}`",
        instance.name
    )))
}

/// Returns `settings` with the changes of an opcode. Fails with `WrongInput` if one is invalid.
pub(crate) fn with_changes(
    mut settings: InstanceSettings,
    changes: Option<&SettingChanges>,
) -> Result<InstanceSettings, Fault> {
    for (name, text) in changes.into_iter().flat_map(SettingChanges::iter) {
        settings.set(name, text).map_err(|error| wrong_input(format!("settings: {error}")))?;
    }
    Ok(settings)
}

/// Says why a setting that differs from its default cannot work on such an instance.
pub(super) fn find_obstacle(
    name: &str,
    template: DiskTemplate,
    hypervisor: HypervisorKind,
) -> Option<String> {
    let is_like_kvm = matches!(hypervisor, HypervisorKind::Kvm | HypervisorKind::Fake);
    if name == "snapshot_schedule" && !template.has_snapshots() {
        Some(format!("disks of template {template} have no snapshots"))
    } else if name == "snapshot_schedule" && !is_like_kvm {
        Some(format!("hypervisor {hypervisor} cannot take a snapshot of a running guest"))
    } else if name == "pci_devices" && !is_like_kvm {
        Some(format!("hypervisor {hypervisor} cannot take devices from a pool"))
    } else if name.starts_with("limit_") && !hypervisor.has_rate_limits() {
        Some(format!("hypervisor {hypervisor} has no rate limits"))
    } else {
        None
    }
}

/// Fails with `WrongInput` if the instance has a setting that would be ignored.
pub(crate) fn check_supported(instance: &Instance) -> Result<(), Fault> {
    let settings = &instance.settings;
    for name in settings.rows().into_keys() {
        if let Some(obstacle) = find_obstacle(name, instance.disk_template, instance.hypervisor()) {
            return Err(wrong_input(format!("settings: {name} must be none, because {obstacle}")));
        }
    }
    if settings.start.delay_s > 0 && settings.start.order.is_none() {
        return Err(wrong_input(
            "settings: start_delay must be 0 without a start_order, because no instance is later",
        ));
    }
    Ok(())
}

/// Fails with `WrongInput` if the disks would bypass the instance's limits. `hvparams` are its
/// effective parameters.
pub(crate) fn check_disk_limits(instance: &Instance, hvparams: &HvParams) -> Result<(), Fault> {
    if let HvParams::Kvm(kvm) = hvparams
        && kvm.disk_type.is_passthrough()
        && instance.settings.limits.limits_disks()
    {
        return Err(wrong_input(format!(
            "disk_type {} bypasses disk limits; choose another type, or set each limit_disk \
             setting to none",
            kvm.disk_type
        )));
    }
    Ok(())
}
