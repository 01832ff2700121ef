//! Applies changes to node and disk parameters (of the cluster or a node group) and to hypervisor
//! parameters (of an OS or an instance).

use std::collections::BTreeMap;

use gantry_model::config::disks::{DiskOverrides, disk_parameters_of};
use gantry_model::config::{
    Cluster, DISK_PARAMETERS, DiskMode, DiskTemplate, Instance, NodeOverrides, ResourceStates,
    check_states,
};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{InstanceCreate, PARAMETER_DEFAULT};
use gantry_model::params::{
    CLUSTER_ONLY_PARAMS, HvOverrides, HvParams, HypervisorKind, InheritedError, InheritedOverrides,
    ParamError,
};

use crate::{format_names, wrong_input};

type RawParams = BTreeMap<String, String>;

/// The effective hypervisor parameters of a new instance with these overrides.
pub(crate) fn effective_hvparams(
    op: &InstanceCreate,
    overrides: &HvOverrides,
    cluster: &Cluster,
) -> HvParams {
    overrides.apply_to(&cluster.hypervisor_defaults(op.os_type.as_deref().unwrap_or_default()))
}

/// Checks that the hypervisor supports the access mode of each disk.
pub(crate) fn check_modes(instance: &Instance) -> Result<(), Fault> {
    let read_only = instance.disks.iter().find(|disk| disk.mode == DiskMode::Ro);
    match read_only.filter(|_| instance.hypervisor() == HypervisorKind::Kvm) {
        Some(disk) => {
            Err(wrong_input(format!("mode of disk {}: kvm has no read-only disks", disk.index)))
        }
        None => Ok(()),
    }
}

/// Why a hypervisor parameter of an OS or an instance cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HvParamError {
    #[error("parameter {name} can only be set for the whole cluster")]
    ClusterOnly { name: String },
    #[error(transparent)]
    Invalid(ParamError),
}

/// Sets one hypervisor parameter. The value `default` removes the override.
pub(crate) fn change_hvparam(
    overrides: &mut HvOverrides,
    name: &str,
    value: &str,
) -> Result<(), HvParamError> {
    if CLUSTER_ONLY_PARAMS.contains(&name) {
        return Err(HvParamError::ClusterOnly { name: name.to_owned() });
    }
    let set =
        if value == PARAMETER_DEFAULT { overrides.unset(name) } else { overrides.set(name, value) };
    set.map_err(HvParamError::Invalid)
}

/// Applies changes to one parameter set. `overrides` is `None` for a template without parameters.
fn apply_changes(
    field: &str,
    overrides: Option<&mut dyn InheritedOverrides>,
    changes: &RawParams,
) -> Result<(), Fault> {
    let specs = overrides.as_ref().map_or(&[][..], |overrides| overrides.specs());
    let changed = match (overrides, changes.keys().next()) {
        (Some(overrides), _) => overrides.apply(changes),
        (None, Some(name)) => Err(InheritedError::Unknown { name: name.clone() }),
        (None, None) => Ok(()),
    };
    changed.map_err(|error| match error {
        InheritedError::Invalid { .. } => wrong_input(format!("{field}: {error}")),
        InheritedError::Unknown { .. } => {
            let known = format_names(specs.iter().map(|spec| spec.name));
            let known = known.as_deref().unwrap_or("none");
            wrong_input(format!("{field}: {error}; there are {known}"))
        }
    })
}

pub(crate) fn change_ndparams(
    overrides: &mut NodeOverrides,
    changes: Option<&RawParams>,
) -> Result<(), Fault> {
    let Some(changes) = changes else { return Ok(()) };
    apply_changes("ndparams", Some(overrides), changes)
}

pub(crate) fn change_diskparams(
    overrides: &mut DiskOverrides,
    changes: Option<&BTreeMap<String, RawParams>>,
) -> Result<(), Fault> {
    for (template, changes) in changes.into_iter().flatten() {
        if disk_parameters_of(template).is_none() {
            let known =
                format_names(DISK_PARAMETERS.iter().map(|(name, _)| name)).unwrap_or_default();
            let text = format!("diskparams: unknown disk template {template:?}; there are {known}");
            return Err(wrong_input(text));
        }
        apply_changes(&format!("diskparams of {template}"), overrides.get_mut(template), changes)?;
    }
    Ok(())
}

/// Returns `old` with the values of `change` added or replaced.
pub(crate) fn merge_states(old: &ResourceStates, change: &ResourceStates) -> ResourceStates {
    let mut merged = old.clone();
    for (key, numbers) in change {
        let known = merged.entry(key.clone()).or_default();
        known.extend(numbers.iter().map(|(name, number)| (name.clone(), *number)));
    }
    merged
}

/// Applies changes to the hypervisor state and the disk state, and validates the result.
pub(crate) fn change_states(
    hv_state: &mut ResourceStates,
    disk_state: &mut ResourceStates,
    hv_changes: Option<&ResourceStates>,
    disk_changes: Option<&ResourceStates>,
) -> Result<(), Fault> {
    if let Some(changes) = hv_changes {
        *hv_state = merge_states(hv_state, changes);
    }
    if let Some(changes) = disk_changes {
        *disk_state = merge_states(disk_state, changes);
    }
    check_states(hv_state, disk_state).map_err(wrong_input)
}

/// A policy can only allow templates that are enabled.
pub(crate) fn check_templates(cluster: &Cluster, allowed: &[DiskTemplate]) -> Result<(), Fault> {
    let disabled =
        allowed.iter().filter(|template| !cluster.enabled_disk_templates.contains(template));
    let Some(disabled) = format_names(disabled) else { return Ok(()) };
    Err(wrong_input(format!(
        "The following disk templates are allowed by the ipolicy, but not enabled on the cluster: \
         {disabled}"
    )))
}
