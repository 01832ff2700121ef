//! OP_NODE_SET_PARAMS: changes a node's flags, addresses and parameters.
//!
//! When a node is promoted or demoted, the master's membership reconciler updates the Raft
//! membership. The opcode waits for that, so that the operator knows when the node can be switched
//! off.

mod fence_agent;
mod guests;
mod late_power_off;
mod role;
mod secondary;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::{
    CLUSTER_NODE_PARAMETERS, JoinOptionsError, Node, NodeChange, NodeOverrides, NodeRole,
    ResourceStates, change_own_parameters, check_states,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, Serial};
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{NodeSetParams, ParameterChange};
use gantry_model::params::{InheritedOverrides as _, PrivateParams};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use self::guests::StaleGuest;
use self::role::{ChangeRequest, might_demote};
use super::add::{check_address, check_not_taken};
use super::promotions;
use super::promotions::Promotions;
use crate::steps::parameters::merge_states;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage, require_answer};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    node: NodeUuid,
    serial: Serial,
    change: NodeChange,
    promoted: Promotions,
    /// Whether the node joins or leaves the Raft membership, or takes another role in it.
    changes_membership: bool,
    /// Whether a candidate becomes a witness. It leaves the Raft membership in between, because
    /// that removes its keys and replaces the cluster key.
    returns_as_witness: bool,
    /// Whether the node is a Raft member afterwards.
    is_raft_member: bool,
    /// Whether the node comes back online. It may then still be acting in its earlier role.
    comes_online: bool,
    /// Lines for the job log.
    log_lines: Vec<String>,
    /// The names and new values of the changed items, as the command prints them.
    result: Vec<(String, String)>,
    /// Stale guests that are stopped before the node is used again.
    stale_guests: Vec<StaleGuest>,
    /// The new credentials of the fence agent, if they change.
    fence_secrets: Option<PrivateParams>,
    fence_test: Option<Step>,
}

impl LogicalUnit for NodeSetParams {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
        if self.changes_nothing() {
            return refuse("Please pass at least one modification".into());
        }
        // Ganeti also counts the two capability flags, and so rejects what its own RAPI returns.
        let flags = [self.offline, self.master_candidate, self.drained];
        if flags.into_iter().filter(|flag| *flag == Some(true)).count() > 1 {
            return refuse("Can't set the node into more than one state at the same time".into());
        }
        if let Some(address) = &self.address {
            check_address(address)?;
        }
        fence_agent::check_secrets(&self.fence_secrets)?;
        let to_fault =
            |error: JoinOptionsError| Fault::new(FaultCode::WrongInput, error.to_string());
        if let Some(address @ IpAddr::V6(_)) = self.secondary_ip {
            return Err(to_fault(JoinOptionsError::SecondaryIp(address)));
        }
        if let Some(changes) = &self.ndparams {
            let mut own = changes.clone();
            own.retain(|name, _| !CLUSTER_NODE_PARAMETERS.contains(&name.as_str()));
            change_own_parameters(&NodeOverrides::default(), &own).map_err(to_fault)?;
        }
        let empty = ResourceStates::new();
        let hv_state = self.hv_state.as_ref().unwrap_or(&empty);
        check_states(hv_state, self.disk_state.as_ref().unwrap_or(&empty)).map_err(to_fault)
    }

    /// Locks all nodes if another one may be promoted, because its flags then change too.
    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let node = find(self, state)?;
        // An operator must be able to slow down the transfers that hold the node's locks.
        if self.changes_only_transfers() {
            return Ok(one_stage([(LockName::settings(), LockMode::Exclusive)]));
        }
        let levels = if self.auto_promote && might_demote(self) {
            [LockLevel::Node, LockLevel::NodeRes].map(LockName::set)
        } else {
            [LockName::node(node.uuid), LockName::node_res(node.uuid)]
        };
        let nodes = levels.map(|name| (name, LockMode::Exclusive)).into_iter();
        let comes_back = ChangeRequest { op: self, state, node }.brings_online();
        let instance_locks = guests::locks(state, node).filter(|_| comes_back);
        Ok(one_stage(instance_locks.chain(nodes)))
    }

    /// A node that comes back online must answer, and one that goes offline should run no guests.
    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let node = find(self, state)?;
        let case = ChangeRequest { op: self, state, node };
        let queries = if case.brings_online() {
            vec![FactQuery::Node, FactQuery::Guests]
        } else if case.must_be_idle() {
            vec![FactQuery::Guests]
        } else {
            Vec::new()
        };
        Ok(queries.into_iter().map(|query| (node.uuid, query)).collect())
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        let Ok(node) = find(self, state) else { return Vec::new() };
        if (ChangeRequest { op: self, state, node }).brings_online() {
            guests::more_facts(state, facts, node)
        } else {
            Vec::new()
        }
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let node = find(self, state)?;
        let case = ChangeRequest { op: self, state, node };
        case.check_flags()?;
        let old = node.role();
        let (new, mut log_lines) = case.compute_new_role();
        let mut stale_guests = Vec::new();
        if case.must_be_idle() {
            guests::check_idle(state, facts, node)?;
        }
        if case.brings_online() {
            require_answer(facts, node, &TypedQuery::node()).map_err(|fault| {
                let text = format!(
                    "Node {} is being de-offlined but fails to report its version: {}",
                    node.name, fault.message
                );
                Fault::new(FaultCode::WrongState, text)
            })?;
            late_power_off::check_has_ended(state, node, facts.now)?;
            stale_guests = guests::find_stale_guests(state, facts, node)?;
        }
        log_lines.extend(secondary::check(self, state, node)?);
        let promoted = if self.auto_promote && might_demote(self) {
            Promotions::fill_pool(state, &BTreeSet::from([node.uuid]))
        } else {
            Promotions::default()
        };
        log_lines.extend(promoted.log_line());
        let change = requested_change(&case, new)?;
        let mut changed = node.clone();
        change.apply_to(&mut changed);
        if self.address.is_some() {
            check_not_taken(state, &changed)?;
            log_lines.push(format!(
                " - WARNING: The address is not checked. Restart the daemon of node {}, and make \
                 sure that `gnt-node list` shows it",
                node.name
            ));
        }
        log_lines.extend(promoted.single_voter_warning(state, node.uuid, Some(&changed)));
        let changes_membership = node.should_be_raft_member() != changed.should_be_raft_member()
            || node.is_witness() != changed.is_witness();
        // A failed attempt to make a candidate a witness leaves it with neither flag.
        let may_have_key = old == NodeRole::Candidate || !(node.master_capable || node.witness);
        let secrets = fence_agent::changed_secrets(state, node, &self.fence_secrets);
        let result = result_changes(self, old, new);
        Ok(Plan {
            node: node.uuid,
            serial: node.serial,
            change,
            promoted,
            changes_membership,
            returns_as_witness: may_have_key && changed.is_witness(),
            is_raft_member: changed.should_be_raft_member(),
            comes_online: case.brings_online(),
            log_lines,
            result,
            stale_guests,
            fence_test: fence_agent::test_step(state, node, &changed, &secrets),
            fence_secrets: (!self.fence_secrets.is_empty()).then_some(secrets),
        })
    }

    /// Unlike in Ganeti, a node's pre-hooks cannot veto a change that demotes it or takes it out of
    /// service. Otherwise a broken or compromised node could never be shut out.
    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let node = find(self, state).ok()?.uuid;
        let runs_pre_hook = !might_demote(self) && self.vm_capable != Some(false);
        let runs_post_hook = self.offline != Some(true);
        let master_and = |node: Option<NodeUuid>| state.master.into_iter().chain(node).collect();
        let pre = master_and(runs_pre_hook.then_some(node));
        let post = master_and(runs_post_hook.then_some(node));
        Some(Hook { pre, ..Hook::for_nodes("node-modify", HookObject::Node, post) })
    }

    fn hook_env(&self, _states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        HookEnv::for_target(&self.node_name)
            .set_optional_flag("MASTER_CANDIDATE", self.master_candidate)
            .set_optional_flag("OFFLINE", self.offline)
            .set_optional_flag("DRAINED", self.drained)
            .set_optional_flag("MASTER_CAPABLE", self.master_capable)
            .set_optional_flag("VM_CAPABLE", self.vm_capable)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let name = &self.node_name;
        let node = plan.node;
        let expected = Some(plan.serial);
        let witness = plan.change.witness.filter(|_| !plan.returns_as_witness);
        let change = Box::new(NodeChange { witness, ..plan.change.clone() });
        let mut deltas = vec![ConfigDelta::NodeChange { node, expected, change }];
        deltas.extend(plan.promoted.deltas());
        if let Some(secrets) = plan.fence_secrets.clone() {
            deltas.push(ConfigDelta::FenceSecrets { node, secrets });
        }
        let lines = (!plan.log_lines.is_empty()).then(|| plan.log_lines.join("\n"));
        let modify = Step::new(format!("modify node {name}"), StepAction::Config(deltas));
        let mut steps = guests::steps(node, name, &plan.stale_guests);
        steps.push(modify.with_optional_message(lines).settles());
        if plan.returns_as_witness {
            // This step must succeed, because a witness must not have the cluster key.
            let action = StepAction::AwaitMembership { node, in_service: true };
            steps.push(Step::new(format!("remove the log from node {name}"), action));
            let change = Box::new(NodeChange::from_witness(true));
            let action =
                StepAction::change(ConfigDelta::NodeChange { node, expected: None, change });
            steps.push(Step::new(format!("make node {name} a witness"), action).settles());
        }
        if plan.changes_membership {
            let is_member = plan.is_raft_member || plan.change.role == Some(NodeRole::Candidate);
            steps.push(promotions::await_membership_step(node, name.as_str(), is_member));
        } else if plan.comes_online {
            let name = format!("wait for node {name} to take its role");
            steps.push(
                Step::new(name, StepAction::AwaitMembership { node, in_service: true }).may_fail(),
            );
        }
        steps.extend(plan.promoted.steps());
        steps.extend(plan.fence_test.clone());
        steps
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.result.iter().cloned().map(ParameterChange::from).collect())
    }
}

/// Drops the parameters that a single node cannot have, if they repeat what it inherits. Clients
/// write back all that they have read.
fn without_inherited(
    case: &ChangeRequest<'_>,
    changes: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut changes = changes.clone();
    if let Some(defaults) = case.state.defaults_in(case.node.group) {
        let inherited = defaults.node_parameters(&NodeOverrides::default());
        changes.retain(|name, text| {
            let mut change = NodeOverrides::default();
            !CLUSTER_NODE_PARAMETERS.contains(&name.as_str())
                || change.set(name, text).is_err()
                || defaults.node_parameters(&change) != inherited
        });
    }
    changes
}

fn requested_change(case: &ChangeRequest<'_>, role: NodeRole) -> Result<NodeChange, Fault> {
    let ChangeRequest { op, node, .. } = case;
    let ndparams = op
        .ndparams
        .as_ref()
        .map(|changes| change_own_parameters(&node.ndparams, &without_inherited(case, changes)));
    Ok(NodeChange {
        role: (role != node.role()).then_some(role),
        address: op.address.clone(),
        cpu_level: None,
        in_maintenance: None,
        displaced: None,
        master_capable: op.master_capable,
        vm_capable: op.vm_capable,
        secondary_ip: op.secondary_ip,
        ndparams: ndparams.transpose().map_err(crate::wrong_input)?,
        hv_state: op.hv_state.as_ref().map(|change| merge_states(&node.hv_state, change)),
        // A node that comes back online has answered, so it is powered on.
        powered: op.powered.or((case.brings_online() && !node.powered).then_some(true)),
        disk_state: op.disk_state.as_ref().map(|change| merge_states(&node.disk_state, change)),
        witness: op.witness,
    })
}

fn find<'a>(op: &NodeSetParams, state: &'a ClusterState) -> Result<&'a Node, Fault> {
    let node = state.node_by_name(&op.node_name);
    node.map(AsRef::as_ref).ok_or_else(|| not_known_fault("Node", op.node_name.as_str()))
}

/// Returns Ganeti's result: the flags and addresses that were set, and the role flags that changed.
fn result_changes(op: &NodeSetParams, old: NodeRole, new: NodeRole) -> Vec<(String, String)> {
    let python_bool = |flag| if flag { "True" } else { "False" };
    let mut changes = Vec::new();
    let flags = [
        ("master_capable", op.master_capable),
        ("vm_capable", op.vm_capable),
        ("witness", op.witness),
    ];
    for (name, flag) in flags {
        changes.extend(flag.map(|flag| (name.to_owned(), python_bool(flag).to_owned())));
    }
    changes.extend(op.secondary_ip.map(|ip| ("secondary_ip".to_owned(), ip.to_string())));
    changes.extend(op.address.clone().map(|address| ("address".to_owned(), address)));
    let changed_flags = old.flags().into_iter().zip(new.flags()).filter(|(old, new)| old != new);
    changes.extend(
        changed_flags.map(|(_, (name, flag))| (name.to_owned(), python_bool(flag).to_owned())),
    );
    changes
}

#[cfg(test)]
mod tests;
