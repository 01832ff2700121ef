//! OP_NODE_EVACUATE: moves instances off a node.
//!
//! A migration leaves a secondary replica on the node. A full evacuation therefore moves the guests
//! and submits a second evacuation for the replicas, which waits for those moves.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::Fault;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::{Dependency, EvacuationMode, NodeEvacuate, OpRequest, SubmittedJobs};
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::find;
use crate::steps::allocator::{Evacuation, check_iallocator, node_queries};
use crate::steps::follow_ups::FollowUps;
use crate::steps::mirror::check_usable;
use crate::steps::{evacuation, guest};
use crate::{LogicalUnit, async_replica, format_names, one_stage, wrong_input};

fn evacuation_request<'a>(
    op: &NodeEvacuate,
    state: &'a ClusterState,
) -> Result<Evacuation<'a>, Fault> {
    let node = find(state, &op.node_name)?;
    // As in Ganeti, whose scripts drain a node in order to force its instances away.
    let ignore_ratios = op.ignore_soft_errors || node.drained;
    let node = node.uuid;
    let (mode, node_of): (_, fn(&Instance) -> Option<NodeUuid>) = match op.mode {
        EvacuationMode::SecondaryOnly => (op.mode, |instance| instance.secondary),
        _ => (EvacuationMode::PrimaryOnly, |instance| Some(instance.primary)),
    };
    let all_instances = state.instances.values().map(AsRef::as_ref);
    let instances = all_instances.filter(|instance| node_of(instance) == Some(node)).collect();
    Ok(Evacuation { instances, mode, groups: None, ignore_ratios })
}

/// Plans moving all secondary replicas to the node `target`.
fn plan_to_node(
    state: &ClusterState,
    leaving: Evacuation<'_>,
    target: &NodeName,
) -> Result<FollowUps, Fault> {
    let node = find(state, target)?;
    let mut plan = FollowUps::default();
    check_usable(node)?;
    let primary_on_target =
        leaving.instances.iter().filter(|instance| instance.primary == node.uuid);
    if let Some(names) = format_names(primary_on_target.map(|instance| &instance.name)) {
        return Err(wrong_input(format!("remote_node: {target} is the primary node of {names}")));
    }
    for instance in leaving.instances {
        let primary = guest::primary(state, instance)?.name.clone();
        evacuation::add_job(&mut plan, state, instance, &[primary, target.clone()], false);
    }
    Ok(plan)
}

/// Adds the second phase of a full evacuation, if the node has or will have secondary replicas.
fn add_secondary_evacuation(
    op: &NodeEvacuate,
    state: &ClusterState,
    plan: &mut FollowUps,
) -> Result<(), Fault> {
    let node = find(state, &op.node_name)?.uuid;
    let uses_node = |instance: &Instance| {
        instance.standby_node().is_some_and(|standby| [standby, instance.primary].contains(&node))
    };
    if !state.instances.values().any(|instance| uses_node(instance)) {
        return Ok(());
    }
    if plan.jobs.is_empty() {
        plan.lines.clear();
    }
    let mut request =
        OpRequest::from(NodeEvacuate { mode: EvacuationMode::SecondaryOnly, ..op.clone() });
    let after = |back| Dependency { job: JobId(0), states: Vec::new(), back: Some(back) };
    request.common.depends = (1..).take(plan.jobs.len()).map(after).collect();
    plan.lines.push(format!(" - INFO: A last job moves the replicas off node {}", op.node_name));
    plan.add(request);
    Ok(())
}

impl LogicalUnit for NodeEvacuate {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.remote_node.is_some() && self.mode != EvacuationMode::SecondaryOnly {
            return Err(wrong_input("remote_node: only secondary replicas can go to one node"));
        }
        if self.remote_node.as_ref() == Some(&self.node_name) {
            return Err(wrong_input("remote_node: must not be the node that is evacuated"));
        }
        check_iallocator(self.iallocator.as_ref(), &[&self.remote_node])
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let node = find(state, &self.node_name)?.uuid;
        Ok(one_stage(evacuation::node_locks(std::iter::once(node))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        node_queries(self.iallocator.as_ref(), state)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        if self.remote_node.is_some() {
            return Vec::new();
        }
        evacuation::more_facts(
            self.iallocator.as_ref(),
            state,
            facts,
            evacuation_request(self, state),
        )
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<FollowUps, Fault> {
        let leaving = evacuation_request(self, state)?;
        let mut plan = match &self.remote_node {
            Some(target) => plan_to_node(state, leaving, target)?,
            None => evacuation::plan(self.iallocator.as_ref(), state, facts, &leaving, false)?,
        };
        if self.mode == EvacuationMode::All {
            add_secondary_evacuation(self, state, &mut plan)?;
        } else if self.mode == EvacuationMode::SecondaryOnly {
            let node = find(state, &self.node_name)?.uuid;
            let target = self.remote_node.as_ref().map(|name| find(state, name)).transpose()?;
            async_replica::evacuation::add_jobs(&mut plan, state, facts, node, target)?;
        }
        Ok(plan.with_early_release(self.early_release))
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(SubmittedJobs::default())
    }
}
