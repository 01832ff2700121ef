//! Logical units for firewall rule sets, and the checks that they share with NICs and networks.

mod add;
mod list;
pub(crate) mod locks;
mod modify;
mod remove;
pub(crate) mod rollout;

use gantry_engine::guests::spec_nic;
use gantry_engine::state::ClusterState;
use gantry_model::config::firewall::{
    ASSIGNED_SETS_MAX, AntiSpoof, RULES_MAX, Rule, RuleSetInfo, Unenforceable,
};
use gantry_model::config::{Instance, Nic, NicMode};
use gantry_model::errors::Fault;
use gantry_model::names::RuleSetName;
use gantry_model::opcodes::{IpChoice, NicRequest};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::TypedQuery;

use crate::instance::checks::nics::NicBuilder;
use crate::wrong_input;

/// Applies the firewall settings of `request` to `nic`, which already has its new addresses.
/// Returns a warning for the job log if the default protection is not available.
pub(crate) fn apply_request(
    builder: &NicBuilder<'_>,
    request: &NicRequest,
    nic: &mut Nic,
) -> Result<Option<String>, Fault> {
    if let Some(list) = &request.firewall {
        check_assignment(builder.state, "firewall", &list.0)?;
        nic.firewall.rule_sets.clone_from(&list.0);
    }
    nic.firewall.antispoof = request.antispoof.or(nic.firewall.antispoof);
    if nic.firewall.antispoof == Some(AntiSpoof::Ip) && nic.addresses().next().is_none() {
        if request.antispoof.is_some() {
            return Err(wrong_input("antispoof=ip needs an address; give ip=, or antispoof=mac"));
        }
        nic.firewall.antispoof = Some(AntiSpoof::Mac);
    }
    if let Some(obstacle) = find_obstacle(builder, nic)? {
        return Err(wrong_input(obstacle));
    }

    // The communication NIC leads only to a service that does not trust addresses.
    let is_from_pool =
        [request.ip, request.ip6].contains(&Some(IpChoice::Pool)) && !nic.is_for_communication();
    let network = nic.network.and_then(|network| builder.state.networks.get(&network));
    let joins_private = request.network.is_some() && network.is_some_and(|n| n.private.is_some());
    // An imported guest may be a router, and has worked without the protection so far.
    let gets_address = !builder.is_import
        && network.is_some()
        && request.requested_addresses().next().is_some()
        && !nic.is_for_communication();
    let has_default = is_from_pool || joins_private || gets_address;
    // Ganeti has no anti-spoofing, so the default waits until an adoption is committed.
    if !has_default || nic.firewall.antispoof.is_some() || builder.state.adoption.is_some() {
        return Ok(None);
    }
    nic.firewall.antispoof = Some(AntiSpoof::Ip);
    let Some(Unenforceable(reason)) = find_obstacle(builder, nic)? else { return Ok(None) };
    // Clients written for Ganeti use `ip=pool` everywhere, and cannot turn the default off.
    nic.firewall.antispoof = Some(AntiSpoof::Off);
    Ok(Some(format!(
        " - WARNING: Interface {} gets antispoof=off, so the guest can use any address: antispoof \
         and firewall rules {reason}",
        nic.mac
    )))
}

/// Why the NIC's settings cannot be enforced. A node that has not answered checks them when it
/// starts the guest.
fn find_obstacle(builder: &NicBuilder<'_>, nic: &Nic) -> Result<Option<Unenforceable>, Fault> {
    let nic = spec_nic(builder.state, builder.defaults, nic)?;
    if let Err(obstacle) = nic.check_firewall(builder.hypervisor) {
        return Ok(Some(obstacle));
    }
    if builder.hypervisor != HypervisorKind::Kvm || !nic.firewall.filters() {
        return Ok(None);
    }
    let info = builder.facts.answer(builder.node, &TypedQuery::node());
    Ok(info.and_then(|info| info.firewall_obstacle.clone()).map(Unenforceable))
}

/// Checks the rule sets of a NIC or a network. `field` is the field that an error names.
pub(crate) fn check_assignment(
    state: &ClusterState,
    field: &str,
    names: &[RuleSetName],
) -> Result<(), Fault> {
    if names.len() > ASSIGNED_SETS_MAX {
        return Err(wrong_input(format!("{field}: at most {ASSIGNED_SETS_MAX} rule sets")));
    }
    for name in names {
        state.find_rule_set(name)?;
    }
    Ok(())
}

/// Whether `is_affected` selects a NIC as it is configured, or as its guest still has it.
fn is_reached(instance: &Instance, nic: &Nic, is_affected: &impl Fn(&Nic) -> bool) -> bool {
    is_affected(nic)
        || instance.grants.before_pending_change(nic).is_some_and(|former| is_affected(&former))
}

fn check_length(rules: &[Rule]) -> Result<(), Fault> {
    if rules.len() > RULES_MAX {
        return Err(wrong_input(format!("rules: a rule set can have at most {RULES_MAX} rules")));
    }
    Ok(())
}

fn describe(state: &ClusterState, name: &RuleSetName) -> Result<RuleSetInfo, Fault> {
    let rules = state.find_rule_set(name)?.to_vec();
    let users = state.networks.values().filter(|network| network.rule_sets.contains(name));
    let mut networks: Vec<_> = users.map(|network| network.name.clone()).collect();
    networks.sort();
    let mut interfaces = Vec::new();
    for instance in state.instances.values() {
        for (index, nic) in instance.nics.iter().enumerate() {
            if nic.firewall.rule_sets.contains(name) {
                interfaces.push(format!("{}/{index}", instance.name));
            }
        }
    }
    interfaces.sort();
    Ok(RuleSetInfo { name: name.clone(), rules, networks, interfaces })
}

/// Refuses to switch the NICs that `is_affected` selects to a mode without a packet filter if one
/// of them is filtered, because its guest could not start any more.
/// `field` names the setting in the error.
pub(crate) fn check_loss_of_filter(
    state: &ClusterState,
    field: &str,
    mode: NicMode,
    is_affected: impl Fn(&Instance, &Nic) -> bool,
) -> Result<(), Fault> {
    let is_filtered =
        |nic: &Nic| nic.firewall.checks_source() || !state.rule_sets_of(nic).is_empty();
    let filtered = state.instances.values().filter(|instance| {
        instance.nics.iter().any(|nic| is_affected(instance, nic) && is_filtered(nic))
    });
    let Some(names) = crate::format_names(filtered.map(|instance| &instance.name)) else {
        return Ok(());
    };
    Err(crate::wrong_state(format!(
        "{field}: antispoof and firewall rules do not work with {mode}; first turn them off \
         for these instances: {names}"
    )))
}

#[cfg(test)]
mod tests;
