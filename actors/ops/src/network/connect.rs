//! OP_NETWORK_CONNECT: connects a network to a node group, or changes that connection.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Address, LinkKind, Nic, NicParams, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkConnect;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::verify::{Code, HealthCheck};

use super::{Connection, overlaps};
use crate::steps::guest;
use crate::{
    Hook, HookEnv, HookStates, LogicalUnit, firewall, format_names, one_stage, wrong_input,
    wrong_state,
};

fn params(op: &NetworkConnect) -> NicParams {
    NicParams {
        mode: op.network_mode,
        link: op.network_link.clone(),
        vlan: op.network_vlan.clone(),
    }
}

fn describe(NicParams { mode, link, vlan }: &NicParams) -> String {
    format!("mode={mode},link={link},vlan={vlan}")
}

/// Checks that the network's interfaces work with `new`. Returns the names of their instances.
fn check_replacement(
    state: &ClusterState,
    plan: &Connection,
    new: &NicParams,
) -> Result<Option<String>, Fault> {
    let network = &plan.network;
    let features = new.mode.features();
    let communication_network = guest::cluster(state)?.settings.communication_network.as_ref();
    if features.link != LinkKind::RoutingTable && communication_network == Some(&network.name) {
        return Err(wrong_input(format!(
            "network_mode: {} is the network for instance communication, which must be routed",
            network.name
        )));
    }
    if features.filter.is_none() {
        firewall::check_loss_of_filter(state, "network_mode", new.mode, |instance, nic| {
            nic.network == Some(network.uuid)
                && state.group_of(instance.primary) == Some(plan.group.uuid)
        })?;
    }
    let mut users = Vec::new();
    let mut without_address = Vec::new();
    for instance in state.instances_in(plan.group.uuid) {
        let nics = || instance.nics.iter().filter(|nic| nic.network == Some(network.uuid));
        if nics().next().is_some() {
            users.push(&instance.name);
        }
        if features.needs_address && nics().any(|nic| nic.addresses().next().is_none()) {
            without_address.push(&instance.name);
        }
    }
    if let Some(names) = format_names(without_address) {
        return Err(wrong_state(format!(
            "network_mode: a routed interface needs an address, but these instances have none in \
             network {}: {names}",
            network.name
        )));
    }
    Ok(format_names(users))
}

/// Returns the query for a node's addresses and for the bridge, if the mode has one. `None` if the
/// cluster has no real guests.
fn link_query(op: &NetworkConnect, state: &ClusterState) -> Option<FactQuery> {
    let has_real_guests = state.cluster.as_ref()?.has_real_guests();
    let bridge = op.network_mode.link_kind().is_interface().then(|| op.network_link.clone());
    let check = HealthCheck { bridges: Vec::from_iter(bridge), ..HealthCheck::default() };
    has_real_guests.then(|| FactQuery::HealthCheck(Box::new(check)))
}

/// Returns the online nodes of the connection's group that can run guests.
fn online_hosts<'a>(state: &'a ClusterState, plan: &Connection) -> Vec<&'a Node> {
    let nodes = state.nodes_in(plan.group.uuid).filter(|node| node.vm_capable && !node.offline);
    nodes.map(AsRef::as_ref).collect()
}

/// Names the nodes that answer that they lack the bridge. It is only a warning, because a bridge is
/// often created after it is configured.
fn bridge_warning(
    op: &NetworkConnect,
    state: &ClusterState,
    facts: &Facts,
    plan: &Connection,
) -> Option<String> {
    let query = link_query(op, state)?;
    let lacking = online_hosts(state, plan).into_iter().filter(|node| {
        let Some(Fact::HealthReport(report)) = facts.get(node.uuid, &query) else { return false };
        let mut problems = report.problems.iter();
        problems.any(|problem| problem.code == Code::NodeNet && problem.text.starts_with("bridge "))
    });
    let names = format_names(lacking.map(|node| node.name.as_str()))?;
    let link = &op.network_link;
    Some(format!(" - WARNING: Bridge {link} does not exist on {names}; guests need it to start"))
}

impl LogicalUnit for NetworkConnect {
    type Plan = Connection;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.network_mode.link_kind() == LinkKind::None {
            let text =
                format!("network_mode: guests with mode {} share no network", self.network_mode);
            return Err(wrong_input(text));
        }
        params(self).check(None, false).map_err(wrong_input)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let connection = Connection::find(state, &self.network_name, &self.group_name)?;
        Ok(one_stage([
            (LockName::nodegroup(connection.group.uuid), LockMode::Exclusive),
            (LockName::network(connection.network.uuid), LockMode::Exclusive),
        ]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let plan = Connection::find(state, &self.network_name, &self.group_name)?;
        let Some(query) = link_query(self, state) else { return Ok(Vec::new()) };
        Ok(online_hosts(state, &plan).iter().map(|node| (node.uuid, query.clone())).collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Connection, Fault> {
        let mut plan = Connection::find(state, &self.network_name, &self.group_name)?;
        let new = params(self);
        crate::pci::guests::check_link(state, &new)?;
        let is_changed = plan.params.as_ref().is_none_or(|old| self.replace && *old != new);
        if is_changed && self.conflicts_check {
            overlaps::check_disjoint(state, &plan.network, &plan.group, &new).map_err(|fault| {
                wrong_state(format!("{}; --no-conflicts-check connects it anyway", fault.message))
            })?;
            let note = overlaps::reserve_node_addresses(state, facts, &new, &mut plan.network);
            plan.reserves_addresses = note.is_some();
            plan.log_lines.extend(note);
        }
        let network = &plan.network;
        let group = &plan.group.name;
        let warning = bridge_warning(self, state, facts, &plan);
        if let Some(old) = plan.params.as_ref().filter(|old| self.replace && **old != new) {
            let users = check_replacement(state, &plan, &new)?;
            let change = format!(
                " - INFO: The connection of network {} in group {group} changes from {} to {}",
                network.name,
                describe(old),
                describe(&new)
            );
            plan.log_lines.push(change);
            plan.log_lines.extend(users.map(|names| {
                format!(" - INFO: These instances use it from their next start on: {names}")
            }));
            plan.log_lines.extend(warning);
            plan.params = Some(new);
            return Ok(plan);
        }
        if let Some(NicParams { mode, link, .. }) = &plan.params {
            plan.log_lines.push(format!(
                " - WARNING: Network '{}' is already mapped to group '{group}' ({mode} on {link}); \
                 nothing was changed",
                network.name
            ));
            return Ok(plan);
        }
        let conflicts = |nic: &Nic| {
            nic.network.is_none() && nic.addresses().any(|ip| network.covers(Address(ip)))
        };
        let conflicting = state
            .instances_in(plan.group.uuid)
            .filter(|instance| instance.nics.iter().any(conflicts));
        if let Some(names) = format_names(conflicting.map(|instance| &instance.name))
            .filter(|_| self.conflicts_check)
        {
            return Err(wrong_state(format!(
                "these instances of group {group} have addresses of network {} without belonging \
                 to it: {names}; --no-conflicts-check connects it anyway",
                network.name
            )));
        }
        plan.log_lines.extend(warning);
        plan.params = Some(new);
        Ok(plan)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Connection>) -> Option<Hook> {
        Connection::hook("network-connect", state, &self.group_name)
    }

    fn hook_env(&self, _states: &HookStates<'_>, plan: &Connection) -> HookEnv {
        plan.hook_env()
    }

    fn steps(&self, plan: &Connection, _done: &[StepRecord]) -> Vec<Step> {
        vec![plan.step(format!("connect network {} to {}", plan.network.name, plan.group.name))]
    }
}
