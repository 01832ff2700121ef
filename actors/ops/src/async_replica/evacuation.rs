//! Moves the replicas that a node has to other nodes.

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::{InstanceReplicate, InstanceSetReplica, NewJob};
use gantry_model::rpc::facts::{Facts, TypedQuery};

use crate::steps::allocator::capacity::{Capacity, Choice};
use crate::steps::follow_ups::FollowUps;

/// Adds a job for each replica on `leaving`, which takes it to `target` or to a node of its group.
pub(crate) fn add_jobs(
    plan: &mut FollowUps,
    state: &ClusterState,
    facts: &Facts,
    leaving: NodeUuid,
    target: Option<&Node>,
) -> Result<(), Fault> {
    let mut instances = state.instances_with_async_replica();
    instances.retain(|instance| instance.replica_node() == Some(leaving));
    if instances.is_empty() {
        return Ok(());
    }
    if plan.jobs.is_empty() {
        plan.lines.clear();
    }
    let info_of = |node| facts.answer(node, &TypedQuery::node());
    let mut capacity = Capacity::new(state, &info_of, &[leaving])?;
    for instance in instances {
        let name = &instance.name;
        let is_eligible = |node: &Node| {
            state.group_of(instance.primary) == Some(node.group)
                && target.is_none_or(|target| target.uuid == node.uuid)
        };
        let Choice { node, conflict } =
            capacity.place_replica(instance, &is_eligible).map_err(|reason| {
                let text = format!(
                    "no node can take the replica of instance {name}: {reason}; `gantry instance \
                     modify {name} --replicate-to none` removes it"
                );
                Fault::new(FaultCode::InsufficientResources, text)
            })?;
        plan.lines.push(format!(" - INFO: The replica of {name} will move to {}", node.name));
        plan.lines.extend(conflict.map(|reason| format!(" - WARNING: {}: {reason}", node.name)));
        let set = InstanceSetReplica {
            instance_name: name.clone(),
            target_node: Some(node.name.clone()),
            interval: None,
            max_loss: None,
            remove: false,
        };
        let fill = InstanceReplicate { instance_name: name.clone(), full: false };
        plan.jobs.push(NewJob { ops: vec![set.into(), fill.into()] });
    }
    Ok(())
}
