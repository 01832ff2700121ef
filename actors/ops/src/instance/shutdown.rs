//! OP_INSTANCE_SHUTDOWN: stops an instance.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceShutdown;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::steps::guest::StrayGuest;
use crate::steps::{guest, saved_memory};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, adoption};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the shutdown.
    instance: Instance,
    /// Whether the primary node is offline, so that only the admin state is set.
    offline: bool,
    /// The instance's guests on nodes other than the primary.
    strays: Vec<StrayGuest>,
    /// Whether the guest may be one that Ganeti has started.
    is_with_ganeti: bool,
    /// The step that resumes the guest of a failed handover, so that it can shut down cleanly.
    resume: Option<Step>,
}

impl LogicalUnit for InstanceShutdown {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        guest::check_timeout(self.timeout.0)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        Some((&self.instance_name, self.timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries: Vec<_> = guest::other_node_queries(state, instance).collect();
        if state.adoption.is_some() && !guest::primary_even_if_offline(state, instance)?.offline {
            queries.push((instance.primary, guest::guest_query(instance)));
        }
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if !self.force {
            guest::check_not_offline(instance)?;
        }
        if instance.suspension.is_some() && !self.discard_memory {
            return Err(saved_memory::suspended_fault(instance));
        }
        let offline =
            self.ignore_offline_nodes && guest::primary_even_if_offline(state, instance)?.offline;
        if !offline {
            guest::primary(state, instance)?;
        }
        let strays = guest::find_stray_guests(state, facts, instance);
        let is_with_ganeti = state.is_with_ganeti(instance.uuid);
        let mut resume = None;
        if self.timeout.0 > Millis(0) && adoption::has_unfinished_handover(state, facts, instance) {
            let spec = guest::spec(state, instance, instance.run_epoch)?;
            let step = adoption::finish_handover_step(spec, instance.primary);
            resume = Some(step.with_failure_hint("--timeout=0 kills the paused guest instead"));
        }
        Ok(Plan { instance: instance.as_ref().clone(), offline, strays, is_with_ganeti, resume })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-stop", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.instance(&self.instance_name).set("TIMEOUT", self.timeout.0.seconds())
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let mut steps = Vec::from_iter(plan.resume.clone());
        steps.extend(saved_memory::give_up_step(&plan.instance));
        if !self.no_remember && plan.instance.admin_state == AdminState::Up {
            let message = plan.offline.then(|| NODE_OFFLINE.to_owned());
            steps.push(guest::mark_down_step(&plan.instance).with_optional_message(message));
        }
        steps.extend(
            plan.strays.iter().filter_map(|stray| guest::record_stray_step(&plan.instance, stray)),
        );
        if !plan.offline {
            steps.push(guest::stop_step(&plan.instance, self.timeout.0, false));
            if let Some(suspension) = plan.instance.suspension {
                steps.push(saved_memory::discard_step(&plan.instance, suspension.memory()));
            }
        }
        let stop = |stray| guest::stop_stray_step(&plan.instance, stray, self.timeout.0);
        steps.extend(plan.strays.iter().map(stop));
        if plan.is_with_ganeti && !plan.offline {
            steps.push(adoption::owner_step(plan.instance.uuid, GuestOwner::Gantry));
        }
        steps
    }
}

/// Ganeti's message, including its log prefix.
const NODE_OFFLINE: &str = " - INFO: Primary node offline, marked instance as stopped";

#[cfg(test)]
mod tests;
