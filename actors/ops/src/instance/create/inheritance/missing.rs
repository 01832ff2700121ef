//! Leaves out what a backup refers to but the cluster does not have, so that it can be restored
//! into an empty cluster. What the user has asked for is never changed.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::images::{ImageKind, image_name_of};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::{InstanceCreate, NicRequest};
use gantry_model::params::{
    BootDevice, CDROM_PARAMS, EMPTY_DRIVE, HypervisorDefaults, HypervisorKind, ParamRef, ParamValue,
};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::verify::HealthCheck;

use super::Inherited;
use crate::steps::guest;

const FLOPPY_PARAM: &str = "floppy_image_path";

/// The queries whether the nodes that `queries` ask have the CDs and the floppy that a restore
/// names by path.
pub(crate) fn medium_queries(
    restore: &InstanceCreate,
    queries: &[(NodeUuid, FactQuery)],
) -> Vec<(NodeUuid, FactQuery)> {
    let overrides = restore.hvparams.to_overrides(HypervisorKind::Kvm).ok();
    let params = overrides.map(|own| own.apply_to(&HypervisorDefaults::default()));
    let path_in = |drive| match params.as_ref()?.get(drive)? {
        ParamRef::Text(path) if path.starts_with('/') => Some(path.to_owned()),
        _ => None,
    };
    let drives = CDROM_PARAMS.into_iter().chain([FLOPPY_PARAM]);
    let guest_files: BTreeSet<String> = drives.filter_map(path_in).collect();
    if guest_files.is_empty() {
        return Vec::new();
    }
    let check = FactQuery::HealthCheck(Box::new(HealthCheck { guest_files, ..Default::default() }));
    let asked = queries.iter().filter(|(_, query)| *query == FactQuery::Node);
    asked.map(|(node, _)| (*node, check.clone())).collect()
}

fn is_missing_on_a_node(facts: &Facts, path: &str) -> bool {
    facts.answers.iter().any(|(_, _, fact)| match fact {
        Fact::HealthReport(report) => report.missing_files.iter().any(|missing| missing == path),
        _ => false,
    })
}

/// Empties the drives whose medium does not exist. `requested` is the opcode as it was submitted.
pub(super) fn eject_media(
    state: &ClusterState,
    facts: &Facts,
    requested: &InstanceCreate,
    import: &mut Inherited,
) -> Result<(), Fault> {
    if import.op.hypervisor != Some(HypervisorKind::Kvm) {
        return Ok(());
    }
    let is_requested = |name: &str| requested.hvparams.names().any(|own| own == name);
    let is_iso = |name: &str| {
        state
            .images()
            .iter()
            .any(|image| image.name.as_str() == name && image.kind == ImageKind::Iso)
    };
    let overrides = import.op.hvparams.to_overrides(HypervisorKind::Kvm);
    let overrides = overrides.map_err(|error| guest::param_fault(&error))?;
    let params = overrides.apply_to(&guest::cluster(state)?.hypervisor_defaults(&import.os));
    let mut set = |name: &str, text: &str| {
        import.op.hvparams.insert(name.to_owned(), ParamValue::Text(text.into()));
    };
    let drives = [
        (CDROM_PARAMS[0], EMPTY_DRIVE, Some(BootDevice::Cdrom)),
        (CDROM_PARAMS[1], EMPTY_DRIVE, None),
        (FLOPPY_PARAM, "", Some(BootDevice::Floppy)),
    ];
    for (drive, empty, boot_device) in drives.into_iter().filter(|(drive, ..)| !is_requested(drive))
    {
        let Some(ParamRef::Text(medium)) = params.get(drive) else { continue };
        let missing = match image_name_of(medium) {
            Some(name) if !is_iso(name) => name,
            None if is_missing_on_a_node(facts, medium) => medium,
            _ => continue,
        };
        set(drive, empty);
        let is_first =
            |device: BootDevice| params.get("boot_order") == Some(ParamRef::Text(device.as_str()));
        let boots = boot_device.is_some_and(is_first) && !is_requested("boot_order");
        let kind = if drive == FLOPPY_PARAM { "Floppy" } else { "ISO" };
        let mut warning =
            format!(" - WARNING: {kind} {missing} does not exist, so its drive is empty");
        if boots {
            set("boot_order", BootDevice::Disk.as_str());
            warning.push_str(", and the guest boots from its disk");
        }
        import.warnings.push(warning);
    }
    Ok(())
}

/// Leaves out the interfaces whose network or rule sets do not exist. Connecting them elsewhere, or
/// without their rules, could expose the guest.
pub(super) fn remove_interfaces(
    state: &ClusterState,
    requested: &InstanceCreate,
    import: &mut Inherited,
) {
    for index in (0..import.op.nics.len()).rev() {
        let own = requested.nics.get(index).cloned().unwrap_or_default();
        let nic = &import.op.nics[index];
        let Some(missing) = find_missing(state, &own, nic) else { continue };
        let mac = nic.requested_mac().map(|mac| format!(" ({mac})")).unwrap_or_default();
        import.warnings.push(format!(
            " - WARNING: Interface {index}{mac} is left out, because {missing}; `gnt-instance \
             modify --net add` adds one"
        ));
        import.remove_nic(index);
    }
}

fn find_missing(state: &ClusterState, own: &NicRequest, nic: &NicRequest) -> Option<String> {
    if let Some(name) = nic.requested_network().filter(|_| own.network.is_none()) {
        let Ok(network) = state.find_network(name) else {
            return Some(format!("network {name} does not exist"));
        };
        if state.groups_connected_to(network.uuid).next().is_none() {
            return Some(format!("network {name} is not connected"));
        }
    }
    let rule_sets = &nic.firewall.as_ref().filter(|_| own.firewall.is_none())?.0;
    let name = rule_sets.iter().find(|name| state.find_rule_set(name).is_err())?;
    Some(format!("rule set {name} does not exist"))
}
