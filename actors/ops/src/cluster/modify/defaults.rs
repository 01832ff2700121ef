//! Changes to the default parameters and to the instance policy.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, NicParams};
use gantry_model::errors::Fault;
use gantry_model::opcodes::ClusterSetParams;

use crate::steps::parameters::check_templates;
use crate::steps::policy::new_violations_warning;
use crate::steps::{firmware, guest};
use crate::{firewall, format_names, wrong_input};

/// Applies the requested defaults and policy to `new`. Returns lines for the job log.
///
/// # Errors
/// `WrongInput` if a value is invalid, and the fault of the failed check if a value does not suit
/// an existing instance.
pub(super) fn apply(
    op: &ClusterSetParams,
    state: &ClusterState,
    old: &Cluster,
    new: &mut Cluster,
) -> Result<Vec<String>, Fault> {
    if let Some(change) = &op.hvparams {
        new.hvparams = change.apply_to(&old.hvparams);
        new.hvparams.check().map_err(wrong_input)?;
        if new.hvparams.kvm.firmware != old.hvparams.kvm.firmware
            || new.hvparams.kvm.tpm != old.hvparams.kvm.tpm
        {
            for instance in state.instances.values() {
                firmware::check(instance, &new.hvparams_of(instance))?;
            }
        }
    }
    if op.os_hvp.is_some() || (op.hvparams.is_some() && !new.settings.os.hvparams.is_empty()) {
        check_os_hvparams(state, old, new)?;
    }
    if let Some(change) = &op.beparams {
        new.beparams = change.apply_to(&old.beparams);
        if let Some(name) = new.beparams.first_zero_resource() {
            return Err(wrong_input(format!("backend parameter {name} must not be 0")));
        }
        new.beparams.check_memory_range().map_err(wrong_input)?;
    }
    if let Some(change) = &op.nicparams {
        new.nicparams = change.apply_to(&old.nicparams);
        new.nicparams.check(None, false).map_err(wrong_input)?;
        check_nics(state, &new.nicparams)?;
    }
    change_policy(op, state, old, new)
}

/// Checks that each OS's hypervisor defaults are consistent and keep no instance from starting.
fn check_os_hvparams(state: &ClusterState, old: &Cluster, new: &Cluster) -> Result<(), Fault> {
    for os in new.settings.os.hvparams.keys() {
        new.hypervisor_defaults(os)
            .check()
            .map_err(|error| wrong_input(format!("OS {os}: {error}")))?;
    }
    for instance in state.instances.values() {
        if let Err(fault) = guest::check_parameters(new, instance)
            && guest::check_parameters(old, instance).is_ok()
        {
            return Err(wrong_input(format!("instance {}: {}", instance.name, fault.one_line())));
        }
    }
    Ok(())
}

/// Checks the NICs without a network, which inherit the new mode and link unless they set them.
fn check_nics(state: &ClusterState, defaults: &NicParams) -> Result<(), Fault> {
    crate::pci::guests::check_link(state, defaults)?;
    if defaults.mode.features().filter.is_none() {
        firewall::check_loss_of_filter(state, "nicparams", defaults.mode, |_, nic| {
            nic.network.is_none() && nic.nicparams.mode.is_none()
        })?;
    }
    for instance in state.instances.values() {
        for (number, nic) in
            instance.nics.iter().enumerate().filter(|(_, nic)| nic.network.is_none())
        {
            nic.nicparams.apply_to(defaults).check(nic.addresses().next(), true).map_err(|error| {
                let name = &instance.name;
                wrong_input(format!(
                    "Cannot apply the change: interface {number} of instance {name} would become \
                     invalid: {error}"
                ))
            })?;
        }
    }
    Ok(())
}

fn change_policy(
    op: &ClusterSetParams,
    state: &ClusterState,
    old: &Cluster,
    new: &mut Cluster,
) -> Result<Vec<String>, Fault> {
    let mut change = op.ipolicy.clone().unwrap_or_default();
    let mut lines = Vec::new();
    if let Some(allowed) = &change.disk_templates {
        check_templates(new, allowed)?;
    } else if let Some(enabled) = &op.enabled_disk_templates {
        // The policy allows a newly enabled template. Templates that the old policy forbade stay
        // forbidden.
        let is_allowed = |template| {
            old.policy.disk_templates.contains(template)
                || !old.enabled_disk_templates.contains(template)
        };
        let allowed: Vec<_> =
            enabled.iter().filter(|template| is_allowed(*template)).copied().collect();
        let names = format_names(&allowed).filter(|_| allowed != old.policy.disk_templates);
        lines.extend(names.map(|names| format!(" - INFO: The instance policy now allows {names}")));
        change.disk_templates = Some(allowed);
    } else if op.ipolicy.is_none() {
        return Ok(lines);
    }
    new.policy = change.apply_to(&old.policy).map_err(wrong_input)?;
    let policies: BTreeMap<_, _> = (state.groups.values())
        .map(|group| {
            (
                group.uuid,
                [&old.policy, &new.policy]
                    .map(|policy| group.settings.policy.apply_limits_to(policy)),
            )
        })
        .collect();
    let instances = state.instances.values().filter_map(|instance| {
        let [before, after] = policies.get(&state.group_of(instance.primary)?)?;
        Some((instance.as_ref(), before, after))
    });
    lines.extend(new_violations_warning(instances, old));
    Ok(lines)
}
