//! Chooses the targets of an automatic failover.

use std::collections::BTreeMap;

use gantry_engine::query::ObservedState;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Instance, Node};
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::{InstanceFailover, NewJob, OpCode};

use super::{Reports, sort_for_planning};
use crate::steps::allocator::capacity::Capacity;
use crate::steps::allocator::is_external;

/// Names a target in each failover among `jobs` whose instance could run on any node. The `silent`
/// nodes are not chosen. If memory is short, earlier jobs get it.
///
/// A failover keeps its open target if its guest seems to fit nowhere, or if the cluster has an
/// external allocator. Its job then asks the nodes and the allocator.
pub fn choose_failover_targets(
    state: &ClusterState,
    observed: &ObservedState,
    silent: &[NodeUuid],
    jobs: &mut [NewJob],
) {
    if is_external(None, state) {
        return;
    }
    let info_of = |node| Reports::Observed(observed).node(node).filter(|_| !silent.contains(&node));
    let Ok(mut capacity) = Capacity::new(state, &info_of, silent) else { return };
    let mut failovers: Vec<&mut InstanceFailover> = Vec::new();
    for request in jobs.iter_mut().flat_map(|job| &mut job.ops) {
        if let OpCode::InstanceFailover(op) = &mut request.op {
            failovers.push(op);
        }
    }
    let instances = failovers.iter().filter_map(|op| state.instance_by_name(&op.instance_name));
    let mut instances: Vec<&Instance> = instances.map(AsRef::as_ref).collect();
    sort_for_planning(state, &mut instances);
    let mut targets = BTreeMap::new();
    for instance in instances {
        let group = state.group_of(instance.primary);
        let is_eligible = |node: &Node| Some(node.group) == group && node.fencing.absence.is_none();
        if let Ok(choice) = capacity.place(instance, &is_eligible, true)
            && instance.standby_node().is_none()
        {
            targets.insert(&instance.name, &choice.node.name);
        }
    }
    for op in failovers {
        op.target_node = targets.get(&op.instance_name).map(|name| (*name).clone());
    }
}
