//! OP_NODE_MIGRATE: migrates a node's primary instances.
//!
//! Unlike an evacuation, it moves every instance that can move, even if others cannot.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{InstanceMigrate, NodeMigrate, SubmittedJobs};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::workflows::{Departure, DepartureRules, MoveMethod};

use super::find;
use crate::steps::allocator::{check_iallocator, is_external, node_queries};
use crate::steps::departures::{Planner, Reports, sort_for_planning};
use crate::steps::evacuation;
use crate::steps::follow_ups::FollowUps;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage};

fn instances_on(state: &ClusterState, node: NodeUuid) -> Vec<&Instance> {
    let by_name = state.instance_names.values().filter_map(|id| state.instances.get(id));
    let mut instances: Vec<&Instance> =
        by_name.filter(|instance| instance.primary == node).map(AsRef::as_ref).collect();
    sort_for_planning(state, &mut instances);
    instances
}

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

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instances = instances_on(state, find(state, &self.node_name)?.uuid);
        let mut queries = node_queries(None, state)?;
        queries.extend(evacuation::guest_queries(state, &instances));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<FollowUps, Fault> {
        let node = find(state, &self.node_name)?.uuid;
        if let Some(name) = &self.target_node {
            find(state, name)?;
        }
        // Ganeti's migrations know no soft limits.
        let rules = DepartureRules { ignore_soft_errors: true, ..DepartureRules::default() };
        let mut planner = Planner::new(state, Reports::Asked(facts), rules, &[node])?;
        let is_allocator_external = is_external(self.iallocator.as_ref(), state);
        let mut plan = FollowUps::default();
        for instance in instances_on(state, node) {
            let departure =
                match self.target_node.as_ref().filter(|_| instance.standby_node().is_none()) {
                    Some(target) => planner.plan_to_node(instance, target),
                    None => planner.plan(instance),
                };
            let mut target_node = self.target_node.clone();
            match &departure {
                Departure::Moves(planned) if planned.copies_disks => {
                    evacuation::add_move(&mut plan, state, instance, planned);
                    continue;
                }
                Departure::Moves(planned) => {
                    let name = &instance.name;
                    plan.lines.push(format!(" - INFO: Instance {name} {}", departure.summary()));
                    // The job's allocator would look for memory, which a stopped one does not need.
                    if planned.method == MoveMethod::Stopped && !is_allocator_external {
                        target_node = Some(planned.target.clone());
                    }
                }
                // It still gets a job, because clients only notice the failures of jobs.
                Departure::Stops { reason }
                | Departure::Suspends { reason }
                | Departure::Stays { reason } => {
                    plan.lines.push(evacuation::stays_line(instance, reason));
                }
            }
            // A mirrored instance can only go to its secondary node.
            let can_go_anywhere = instance.disk_template.is_reachable_everywhere();
            plan.add(InstanceMigrate {
                mode: self.mode,
                live: self.live,
                iallocator: self
                    .iallocator
                    .clone()
                    .filter(|_| can_go_anywhere && target_node.is_none()),
                target_node: target_node.filter(|_| can_go_anywhere),
                ignore_ipolicy: self.ignore_ipolicy,
                allow_runtime_changes: self.allow_runtime_changes,
                allow_failover: !state.should_run(instance),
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
