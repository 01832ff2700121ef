//! OP_GROUP_EVACUATE: submits the jobs that move all instances out of a node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{Dependency, EvacuationMode, GroupEvacuate, SubmittedJobs};
use gantry_model::rpc::facts::{FactQuery, Facts};

use crate::steps::allocator::{Evacuation, check_iallocator, node_queries};
use crate::steps::evacuation;
use crate::steps::follow_ups::FollowUps;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, first_stage, last_stage};

fn evacuation_request<'a>(
    op: &GroupEvacuate,
    state: &'a ClusterState,
) -> Result<Evacuation<'a>, Fault> {
    let group = super::find(state, &op.group_name)?.uuid;
    let groups = Some(evacuation::target_groups(state, Some(group), &op.target_groups)?);
    let instances = state.instances_in(group).map(AsRef::as_ref).collect();
    Ok(Evacuation { instances, mode: EvacuationMode::All, groups, ignore_ratios: false })
}

impl LogicalUnit for GroupEvacuate {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[])
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let group = super::find(state, &self.group_name)?.uuid;
        Ok(match stage {
            0 => first_stage([(LockName::nodegroup(group), LockMode::Shared)]),
            _ => last_stage(evacuation::node_locks(state.nodes_in(group).map(|node| node.uuid))),
        })
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        node_queries(self.iallocator.as_ref(), state)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        evacuation::more_facts(
            self.iallocator.as_ref(),
            state,
            facts,
            evacuation_request(self, state),
        )
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<FollowUps, Fault> {
        let iallocator = self.iallocator.as_ref();
        let request = evacuation_request(self, state)?;
        let mut plan = evacuation::plan(iallocator, state, facts, &request, self.force_failover)?;
        let later = plan.jobs.iter_mut().skip(1).filter(|_| self.sequential);
        for op in later.flat_map(|job| &mut job.ops) {
            op.common.depends.push(Dependency { job: JobId(0), states: Vec::new(), back: Some(1) });
        }
        Ok(plan.with_early_release(self.early_release))
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&FollowUps>) -> Option<Hook> {
        let members = state.nodes_in(super::find(state, &self.group_name).ok()?.uuid);
        let nodes = state.master.into_iter().chain(members.map(|node| node.uuid));
        Some(Hook::for_nodes("group-evacuate", HookObject::Group, nodes.collect()))
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &FollowUps) -> HookEnv {
        let groups = evacuation::format_target_groups(evacuation_request(self, states.before));
        super::hook_env(&self.group_name).set("TARGET_GROUPS", groups)
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(SubmittedJobs::default())
    }
}
