//! Applies changes to node and disk parameters (of the cluster or a node group) and to hypervisor
//! parameters (of an OS or an instance).

use std::collections::BTreeMap;

use gantry_model::config::disks::{DiskOverrides, disk_parameters_of};
use gantry_model::config::{
    Cluster, DISK_PARAMETERS, DiskMode, DiskTemplate, Instance, NodeOverrides, States, check_states,
};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{InstanceCreate, PARAMETER_DEFAULT};
use gantry_model::params::{
    CLUSTER_ONLY, HvOverrides, HvParams, HypervisorKind, InheritedError, InheritedOverrides,
    ParamError,
};

use crate::{some_names, wrong_input};

type Plain = BTreeMap<String, String>;

/// The effective hypervisor parameters of a new instance with these overrides.
pub(crate) fn hvparams(op: &InstanceCreate, own: &HvOverrides, cluster: &Cluster) -> HvParams {
    own.over(&cluster.hypervisor_defaults(op.os_type.as_deref().unwrap_or_default()))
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
    own: &mut HvOverrides,
    name: &str,
    value: &str,
) -> Result<(), HvParamError> {
    if CLUSTER_ONLY.contains(&name) {
        return Err(HvParamError::ClusterOnly { name: name.to_owned() });
    }
    let set = if value == PARAMETER_DEFAULT { own.unset(name) } else { own.set(name, value) };
    set.map_err(HvParamError::Invalid)
}

/// Applies changes to one parameter set. `overrides` is `None` for a template without parameters.
fn change(
    field: &str,
    own: Option<&mut dyn InheritedOverrides>,
    changes: &Plain,
) -> Result<(), Fault> {
    let specs = own.as_ref().map_or(&[][..], |own| own.specs());
    let changed = match (own, changes.keys().next()) {
        (Some(own), _) => own.apply(changes),
        (None, Some(name)) => Err(InheritedError::Unknown { name: name.clone() }),
        (None, None) => Ok(()),
    };
    changed.map_err(|error| match error {
        InheritedError::Invalid { .. } => wrong_input(format!("{field}: {error}")),
        InheritedError::Unknown { .. } => {
            let known = some_names(specs.iter().map(|spec| spec.name));
            let known = known.as_deref().unwrap_or("none");
            wrong_input(format!("{field}: {error}; there are {known}"))
        }
    })
}

pub(crate) fn change_ndparams(own: &mut NodeOverrides, given: Option<&Plain>) -> Result<(), Fault> {
    given.map_or(Ok(()), |given| change("ndparams", Some(own), given))
}

pub(crate) fn change_diskparams(
    own: &mut DiskOverrides,
    given: Option<&BTreeMap<String, Plain>>,
) -> Result<(), Fault> {
    for (template, given) in given.into_iter().flatten() {
        if disk_parameters_of(template).is_none() {
            let all = some_names(DISK_PARAMETERS.iter().map(|(name, _)| name)).unwrap_or_default();
            let text = format!("diskparams: unknown disk template {template:?}; there are {all}");
            return Err(wrong_input(text));
        }
        change(&format!("diskparams of {template}"), own.get_mut(template), given)?;
    }
    Ok(())
}

/// Returns `old` with the values of `change` added or replaced.
pub(crate) fn merged_states(old: &States, change: &States) -> States {
    let mut all = old.clone();
    for (of, numbers) in change {
        let known = all.entry(of.clone()).or_default();
        known.extend(numbers.iter().map(|(name, number)| (name.clone(), *number)));
    }
    all
}

/// Applies changes to the hypervisor state and the disk state, and validates the result.
pub(crate) fn change_states(
    (hv_state, disk_state): (&mut States, &mut States),
    given: (Option<&States>, Option<&States>),
) -> Result<(), Fault> {
    for (own, given) in [(&mut *hv_state, given.0), (&mut *disk_state, given.1)] {
        if let Some(given) = given {
            *own = merged_states(own, given);
        }
    }
    check_states(hv_state, disk_state).map_err(wrong_input)
}

/// A policy can only allow templates that are enabled.
pub(crate) fn check_templates(cluster: &Cluster, allowed: &[DiskTemplate]) -> Result<(), Fault> {
    let off = allowed.iter().filter(|it| !cluster.enabled_disk_templates.contains(it));
    some_names(off).map_or(Ok(()), |off| {
        Err(wrong_input(format!(
            "The following disk templates are allowed by the ipolicy, but not enabled on the \
             cluster: {off}"
        )))
    })
}
