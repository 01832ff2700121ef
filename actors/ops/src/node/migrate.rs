//! OP_NODE_MIGRATE: migrates a node's primary instances.
//!
//! Unlike an evacuation, it moves every instance that can move, even if others cannot.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::AdminState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{InstanceMigrate, NodeMigrate, SubmittedJobs};
use gantry_model::rpc::facts::Facts;

use super::find;
use crate::steps::allocator::check_iallocator;
use crate::steps::evacuation;
use crate::steps::follow_ups::FollowUps;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage};

impl LogicalUnit for NodeMigrate {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[&self.target_node])
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let node = find(state, &self.node_name)?.uuid;
        Ok(one_stage(evacuation::node_locks(std::iter::once(node))))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<FollowUps, Fault> {
        let node = find(state, &self.node_name)?.uuid;
        if let Some(name) = &self.target_node {
            find(state, name)?;
        }
        let mut plan = FollowUps::default();
        let by_name = state.instance_names.values().filter_map(|id| state.instances.get(id));
        for instance in by_name.filter(|instance| instance.primary == node) {
            // A mirrored instance can only go to its secondary node.
            let can_go_anywhere = instance.disk_template.is_reachable_everywhere();
            plan.add(InstanceMigrate {
                mode: self.mode,
                live: self.live,
                target_node: self.target_node.clone().filter(|_| can_go_anywhere),
                iallocator: self.iallocator.clone().filter(|_| can_go_anywhere),
                ignore_ipolicy: self.ignore_ipolicy,
                allow_runtime_changes: self.allow_runtime_changes,
                allow_failover: instance.admin_state != AdminState::Up,
                ..InstanceMigrate::new(instance.name.clone())
            });
        }
        Ok(plan)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&FollowUps>) -> Option<Hook> {
        Some(Hook::for_master("node-migrate", HookObject::Node, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, _plan: &FollowUps) -> HookEnv {
        HookEnv::for_target(&self.node_name).set("NODE_NAME", &self.node_name)
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(SubmittedJobs::default())
    }
}
