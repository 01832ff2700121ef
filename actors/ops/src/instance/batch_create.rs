//! OP_INSTANCE_MULTI_ALLOC: places a batch of instances and submits a job to create each.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{BatchAllocation, InstanceCreate, InstanceMultiAlloc};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::steps::allocator::{
    AllocationRequest, RequestKind, allocable_nodes, check_iallocator, node_queries,
};
use crate::steps::follow_ups::FollowUps;
use crate::steps::{allocator, guest};
use crate::{LogicalUnit, format_names, one_stage, wrong_input};

/// The maximum size of a batch. A higher limit would allow log entries of several megabytes.
const INSTANCES_MAX: usize = 1_000;

/// The maximum size of a batch that needs placement. A higher limit would stall the master while it
/// computes the placement.
pub const INSTANCES_TO_PLACE_MAX: usize = 200;

/// The creation jobs, and which instances could be placed.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    jobs: FollowUps,
    allocatable: Vec<InstanceName>,
    failed: Vec<InstanceName>,
}

fn needs_nodes(op: &InstanceMultiAlloc) -> bool {
    op.instances.iter().any(|create| create.pnode.is_none())
}

fn allocation_request<'a>(
    op: &'a InstanceMultiAlloc,
    state: &'a ClusterState,
    facts: &'a Facts,
) -> Result<AllocationRequest<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    for create in &op.instances {
        allocator::eligible_nodes(create, state)?;
    }
    let mut nodes = allocable_nodes(state);
    nodes.retain(|node| facts.answer(node.uuid, &TypedQuery::node()).is_some());
    let candidates = nodes.iter().map(|node| node.name.to_string()).collect();
    let allocator = allocator::effective_allocator(op.iallocator.as_ref(), cluster);
    Ok(AllocationRequest {
        allocator,
        state,
        cluster,
        facts,
        kind: RequestKind::MultiAllocate(&op.instances),
        candidates,
    })
}

fn check_entry(op: &InstanceCreate, needs_placement: bool) -> Result<(), Fault> {
    if op.iallocator.is_some() {
        return Err(wrong_input("iallocator can only be given for the whole batch"));
    }
    if op.osparams_secret.names().next().is_some() {
        return Err(wrong_input("secret OS parameters cannot be used in a batch"));
    }
    if op.mode != gantry_model::opcodes::CreateMode::Create {
        return Err(wrong_input("mode: a batch cannot import"));
    }
    if needs_placement && op.pnode.is_some() {
        return Err(wrong_input("either all instances name their nodes, or none does"));
    }
    op.check_arguments()
}

impl LogicalUnit for InstanceMultiAlloc {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        let needs_placement = needs_nodes(self);
        let n_instances = self.instances.len();
        let limit = if needs_placement { INSTANCES_TO_PLACE_MAX } else { INSTANCES_MAX };
        if n_instances == 0 || n_instances > limit {
            return Err(wrong_input(format!(
                "instances: a batch has 1 to {INSTANCES_TO_PLACE_MAX} instances, or up to \
                 {INSTANCES_MAX} if they name their nodes; this one has {n_instances}"
            )));
        }
        let mut names = BTreeSet::new();
        for create in &self.instances {
            let name = &create.instance_name;
            if !names.insert(name) {
                return Err(wrong_input(format!("instances: {name} is given twice")));
            }
            check_entry(create, needs_placement).map_err(|fault| Fault {
                message: format!("instance {name}: {}", fault.message),
                ..fault
            })?;
        }
        check_iallocator(self.iallocator.as_ref(), &[&self.instances[0].pnode])
    }

    /// Locks no objects: each creation checks under its own locks that its node still has capacity.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if needs_nodes(self) {
            node_queries(self.iallocator.as_ref(), state)
        } else {
            Ok(Vec::new())
        }
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        if !needs_nodes(self) {
            return Vec::new();
        }
        allocator::external_query(self.iallocator.as_ref(), state, || {
            allocation_request(self, state, facts)
        })
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let names = self.instances.iter().map(|create| &create.instance_name);
        if let Some(names) =
            format_names(names.filter(|name| state.instance_by_name(name).is_some()))
        {
            let text = format!("these instances are already in the cluster: {names}");
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        let placements =
            needs_nodes(self).then(|| allocation_request(self, state, facts)?.select_for_all());
        let placements = placements.transpose()?;
        let mut plan = Plan::default();
        for create in &self.instances {
            let name = create.instance_name.clone();
            let mut create = create.clone();
            match placements.as_ref().map(|placements| placements.get(&name)) {
                Some(Err(reason)) => {
                    plan.jobs
                        .lines
                        .push(format!(" - WARNING: No node can take instance {name}: {reason}"));
                    plan.failed.push(name);
                    continue;
                }
                Some(Ok(nodes)) => {
                    create.pnode = nodes.first().cloned();
                    create.snode = nodes.get(1).cloned();
                    create.group_name = None;
                }
                None => {}
            }
            plan.jobs.add(create);
            plan.allocatable.push(name);
        }
        Ok(plan)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        plan.jobs.steps()
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(BatchAllocation {
            jobs: Vec::new(),
            allocatable: plan.allocatable.clone(),
            failed: plan.failed.clone(),
        })
    }
}
