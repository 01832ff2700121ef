//! OP_INSTANCE_UNDELETE: takes an instance out of the bin.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::bin::Deleted;
use gantry_model::config::{AdminState, Instance, Network};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{
    InstanceStartup, InstanceUndelete, NewJob, OpRequest, Precondition, SubmittedJobs,
};
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::{to_deltas, with_name, with_nics};
use crate::firewall::locks::for_nics;
use crate::steps::guest;
use crate::{Hook, HookEnv, HookStates, LogicalUnit, log_entry, one_stage, wrong_state};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance afterwards.
    restored: Instance,
    deltas: Vec<ConfigDelta>,
    log_lines: Vec<String>,
}

/// Returns the instance, its record of the bin, and the name that it is to get.
fn find<'a>(
    op: &'a InstanceUndelete,
    state: &'a ClusterState,
) -> Result<(&'a Instance, &'a Deleted, &'a InstanceName), Fault> {
    let instance = guest::find(state, &op.instance_name)?;
    let not_deleted = || wrong_state(format!("instance {} is not in the bin", instance.name));
    let deleted = instance.deleted.as_deref().ok_or_else(not_deleted)?;
    Ok((instance, deleted, op.new_name.as_ref().unwrap_or(&deleted.name)))
}

impl LogicalUnit for InstanceUndelete {
    type Plan = Plan;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let (instance, deleted, name) = find(self, state)?;
        let names = [LockName::instance(&instance.name), LockName::instance(name)];
        let networks = deleted.nics.iter().filter_map(|nic| nic.network).map(LockName::network);
        let exclusive = names.into_iter().chain(networks).map(|name| (name, LockMode::Exclusive));
        Ok(one_stage(exclusive.chain(for_nics(&deleted.nics))))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        let (instance, deleted, name) = find(self, state)?;
        if state.instance_by_name(name).is_some() {
            let text = format!(
                "there is another instance {name} now; `gantry bin restore {} --as NAME` gives \
                 this one a new name",
                instance.uuid
            );
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        check_networks(state, instance, deleted)?;
        let admin_state = match deleted.admin_state {
            AdminState::Offline => AdminState::Offline,
            AdminState::Up | AdminState::Down => AdminState::Down,
        };
        let nics = deleted.nics.clone();
        let restored = Instance {
            name: name.clone(),
            nics: nics.clone(),
            admin_state,
            deleted: None,
            ..instance.clone()
        };
        let changes = [
            InstanceChange::Deleted(None),
            with_nics(instance, nics),
            InstanceChange::AdminState(admin_state),
            with_name(instance, name.clone()),
        ];
        let mut plan =
            Plan { restored, deltas: to_deltas(instance, changes), log_lines: Vec::new() };
        if deleted.n_lost_nics > 0 {
            plan.log_lines.push(format!(
                " - WARNING: It lacks {} interface(s), whose network or rule set was removed",
                deleted.n_lost_nics
            ));
        }
        restore_forwards(state, deleted, &mut plan);
        if self.start {
            let mut start = OpRequest::from(InstanceStartup::new(name.clone()));
            let same = Precondition::Instance { name: name.clone(), uuid: instance.uuid };
            start.common.expected.push(same);
            plan.deltas.push(ConfigDelta::JobsSubmit(vec![NewJob { ops: vec![start] }]));
        }
        Ok(plan)
    }

    /// For scripts, the instance was removed, and is added now.
    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-add", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        HookEnv::for_instance(states.before, &plan.restored).set("ADD_MODE", "undelete")
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let name = format!("restore instance {}", plan.restored.name);
        let step = Step::new(name, StepAction::Config(plan.deltas.clone()));
        vec![step.with_optional_message(log_entry(&plan.log_lines)).settles()]
    }

    fn result(&self, _plan: &Plan, _done: &[StepRecord]) -> Result<SubmittedJobs, Fault> {
        Ok(SubmittedJobs::default())
    }
}

fn check_networks(
    state: &ClusterState,
    instance: &Instance,
    deleted: &Deleted,
) -> Result<(), Fault> {
    let defaults = guest::defaults(state, instance.primary)?;
    for network in deleted.nics.iter().filter_map(|nic| state.networks.get(&nic.network?)) {
        if defaults.connection(network.uuid).is_none() {
            return Err(wrong_state(format!(
                "its network {} no longer reaches node {}; connect it with `gnt-network connect`",
                network.name,
                state.name_of_node(instance.primary)
            )));
        }
    }
    Ok(())
}

/// Forwards its ports again, unless another instance has got one.
fn restore_forwards(state: &ClusterState, deleted: &Deleted, plan: &mut Plan) {
    let is_taken = |port| {
        let mut all = state.private_networks().flat_map(|(_, private)| &private.forwards);
        all.any(|forward| forward.port == port)
    };
    for (network, private) in state.private_networks() {
        let mut private = private.clone();
        let is_member = deleted.nics.iter().any(|nic| nic.network == Some(network.uuid));
        for (_, forward) in
            deleted.forwards.iter().filter(|(uuid, _)| is_member && *uuid == network.uuid)
        {
            if is_taken(forward.port) {
                let port = forward.port;
                plan.log_lines
                    .push(format!(" - WARNING: Port {port} now leads to another instance"));
            } else {
                private.forwards.push(forward.clone());
            }
        }
        if network.private.as_ref() != Some(&private) {
            let expected = Some(network.serial);
            let network = Box::new(Network { private: Some(private), ..network.clone() });
            plan.deltas.push(ConfigDelta::NetworkSet { expected, network });
        }
    }
}
