//! NIC changes, and the helpers that NIC and disk changes share.

use std::net::IpAddr;

use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, DISKS_MAX, Instance, NICS_MAX};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{DeviceAction, DeviceChange, DeviceRef, InstanceSetParams, NicRequest};
use gantry_model::rpc::facts::Facts;
use uuid::Uuid;

use super::Plan;
use crate::instance::checks::communication;
use crate::instance::checks::nics::{NicBuilder, check_request, with_nic_context};
use crate::steps::guest;
use crate::steps::os_parameters::build_cloud_init;
use crate::{wrong_input, wrong_state};

/// How many former addresses an instance keeps: those of its start, and as many again. Without a
/// limit, repeated changes of one guest could use up a pool.
const FORMER_ADDRESSES_MAX: usize = 4 * NICS_MAX;

/// Maximum number of changes per device kind in one opcode. It is enough to replace all devices.
const CHANGES_MAX: usize = 2 * DISKS_MAX as usize;

pub(super) fn check_arguments(op: &InstanceSetParams) -> Result<(), Fault> {
    check_changes("nics", &op.nics)?;
    check_changes("disks", &op.disks)?;
    for change in &op.nics {
        if matches!(change.action, DeviceAction::Attach | DeviceAction::Detach) {
            return Err(wrong_input("nics: only disks can be attached and detached"));
        }
        check_request(&change.values).map_err(|fault| match change.device {
            DeviceRef::LAST => fault,
            _ => with_nic_context(&change.device, fault),
        })?;
    }
    Ok(())
}

fn check_changes<V: Default + PartialEq>(
    field: &str,
    changes: &[DeviceChange<V>],
) -> Result<(), Fault> {
    use DeviceAction::{Add, Attach, Detach, Modify, Remove};
    if changes.len() > CHANGES_MAX {
        return Err(wrong_input(format!("{field}: at most {CHANGES_MAX} changes at once")));
    }
    for DeviceChange { action, device, values } in changes {
        let problem = match (action, device, *values == V::default()) {
            (Add | Attach, DeviceRef::Name(_), _) => "a new device needs an index, not a name",
            (Modify, _, true) => "nothing to change was given",
            (Remove | Detach, _, false) => "a removal takes no values",
            _ => continue,
        };
        return Err(wrong_input(format!("{field}: {device}: {problem}")));
    }
    Ok(())
}

/// Returns the index that a change refers to. `devices` holds each device's name and UUID.
pub(super) fn resolve_index<V>(
    kind: &str,
    change: &DeviceChange<V>,
    devices: &[(Option<&String>, Uuid)],
) -> Result<usize, Fault> {
    let adds = matches!(change.action, DeviceAction::Add | DeviceAction::Attach);
    let n_positions = devices.len() + usize::from(adds);
    let index = match &change.device {
        DeviceRef::Index(-1) => n_positions.checked_sub(1),
        DeviceRef::Index(index) => {
            usize::try_from(*index).ok().filter(|index| *index < n_positions)
        }
        DeviceRef::Name(requested) => devices
            .iter()
            .position(|(name, id)| *name == Some(requested) || id.to_string() == *requested),
    };
    index.ok_or_else(|| match (&change.device, devices.len()) {
        (_, 0) if !adds => wrong_input(format!("the instance has no {kind}s")),
        (device, n_devices) => wrong_input(format!(
            "the instance has no {kind} {device}; number of {kind}s: {n_devices}"
        )),
    })
}

pub(super) fn change_nics(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let defaults = guest::defaults(state, plan.old.primary)?;
    let instance = Some(plan.old.uuid);
    let conflicts_check = op.conflicts_check;
    let hypervisor = plan.old.hypervisor();
    let node = plan.old.primary;
    let builder = NicBuilder {
        state,
        facts,
        hypervisor,
        node,
        defaults,
        instance,
        conflicts_check,
        is_import: false,
    };
    let communication_change = op
        .instance_communication
        .map(|enabled| communication::nic_change(state, &plan.old, enabled));
    let communication_change = communication_change.transpose()?.flatten();
    if plan.is_running
        && communication_change.as_ref().is_some_and(|change| change.action == DeviceAction::Add)
    {
        plan.log_lines
            .push(" - INFO: The metadata service answers after the next start".to_owned());
    }
    for (number, change) in op.nics.iter().chain(&communication_change).enumerate() {
        let nics = &mut plan.new.nics;
        let known: Vec<_> = nics.iter().map(|nic| (nic.name.as_ref(), nic.uuid.0)).collect();
        let index = resolve_index("interface", change, &known)?;
        let old = (change.action != DeviceAction::Add).then(|| nics.remove(index));
        plan.touched.push(format!("nic/{index}"));
        if change.action == DeviceAction::Remove {
            plan.report_change(format!("NIC/{index}"), "remove");
            continue;
        }
        let others = &plan.new.nics;
        let nic = builder.build(number, &change.values, old.as_ref(), others, &mut plan.log_lines);
        let nic = nic.map_err(|fault| with_nic_context(index, fault))?;
        let params = defaults.nic_parameters(&nic);
        let network = nic.network.and_then(|id| state.name_of(id.0));
        let values = [
            ("mac", nic.mac.to_string()),
            ("ip", format_or_none(nic.ip)),
            ("mode", params.mode.to_string()),
            ("link", params.link),
            ("network", format_or_none(network)),
        ];
        if old.is_none() {
            let values = values.map(|(key, value)| format!("{key}={value}"));
            plan.report_change(format!("nic.{index}"), format!("add:{}", values.join(",")));
        } else {
            let mut shown = Vec::from(values);
            shown.extend([("name", format_or_none(nic.name.as_ref())), ("vlan", params.vlan)]);
            shown.retain(|(key, _)| is_given(&change.values, key));
            // A change of `ip6` is reported below, even if it was not asked for.
            shown
                .extend(change.values.extra_options().into_iter().filter(|(key, _)| *key != "ip6"));
            for (key, value) in shown {
                plan.report_change(format!("nic.{key}/{index}"), value);
            }
        }
        if nic.ip6 != old.as_ref().and_then(|old| old.ip6) {
            plan.report_change(format!("nic.ip6/{index}"), format_or_none(nic.ip6));
        }
        plan.new.nics.insert(index, nic);
    }
    let n_nics = plan.new.nics.len();
    if n_nics > NICS_MAX {
        return Err(wrong_input(format!("{n_nics} interfaces, at most {NICS_MAX}")));
    }
    let has_new_address =
        addresses(&plan.new).any(|new| addresses(&plan.old).all(|old| old != new));
    if plan.is_running
        && has_new_address
        && matches!(build_cloud_init(defaults.cluster, &plan.old), Ok(Some(_)))
    {
        plan.log_lines.push(format!(
            " - WARNING: The guest does not know its new address yet; cloud-init sets it after \
             `gnt-instance reboot {}`",
            plan.old.name
        ));
        if plan.hotplugs {
            let text = " - WARNING: The interface is plugged in now, so the guest may be \
                        unreachable on it until then";
            plan.log_lines.push(text.to_owned());
        }
    }
    Ok(())
}

/// Records the addresses that the guest may still use, and frees them if it is known to be stopped.
/// Hotplug makes no difference: a guest gives a card the old address again, or does not release it.
pub(super) fn keep_former_addresses(plan: &mut Plan) -> Result<(), Fault> {
    let mut former = Vec::new();
    if plan.is_running || plan.old.admin_state == AdminState::Up {
        former.extend(plan.old.former_addresses.iter().copied().chain(plan.old.addresses()));
        former.retain(|address| plan.new.addresses().all(|current| current != *address));
    }
    if former.len() > FORMER_ADDRESSES_MAX {
        return Err(wrong_state(format!(
            "the guest may still use more than {FORMER_ADDRESSES_MAX} former addresses; run \
             `gnt-instance reboot {}` before you change another",
            plan.old.name
        )));
    }
    plan.new.former_addresses = former;
    Ok(())
}

fn addresses(instance: &Instance) -> impl Iterator<Item = IpAddr> {
    instance.nics.iter().flat_map(|nic| nic.addresses())
}

/// Formats a missing value as `None`, as Ganeti does.
pub(super) fn format_or_none(value: Option<impl ToString>) -> String {
    value.map_or("None".to_owned(), |value| value.to_string())
}

fn is_given(values: &NicRequest, key: &str) -> bool {
    values.options().iter().any(|(given, _)| *given == key)
}
