//! Moves the replicas that a node has to other nodes.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::{InstanceReplicate, InstanceSetReplica, NewJob};

use crate::steps::follow_ups::FollowUps;
use crate::steps::mirror::check_usable;

/// Adds a job for each replica on `leaving`. Without a `target`, each goes to the node of its group
/// that has the fewest instances and replicas. Its job checks the space there.
pub(crate) fn add_jobs(
    plan: &mut FollowUps,
    state: &ClusterState,
    leaving: NodeUuid,
    target: Option<&Node>,
) -> Result<(), Fault> {
    let mut instances = Vec::from_iter(state.instances.values());
    instances.retain(|instance| instance.replica_node() == Some(leaving));
    if !instances.is_empty() && plan.jobs.is_empty() {
        plan.lines.clear();
    }
    let mut load: BTreeMap<NodeUuid, usize> = BTreeMap::new();
    for instance in state.instances.values() {
        for node in instance.standby_node().into_iter().chain([instance.primary]) {
            *load.entry(node).or_default() += 1;
        }
    }
    for instance in instances {
        let name = &instance.name;
        let is_suitable = |node: &&Node| {
            ![leaving, instance.primary].contains(&node.uuid)
                && state.group_of(instance.primary) == Some(node.group)
                && target.is_none_or(|target| target.uuid == node.uuid)
                && check_usable(node).is_ok()
        };
        let suitable = state.nodes.values().map(AsRef::as_ref).filter(is_suitable);
        let Some(node) = suitable.min_by_key(|node| load.get(&node.uuid).copied()) else {
            let text = format!(
                "no suitable node can take the replica of instance {name}; `gantry instance \
                 modify {name} --replicate-to none` removes it"
            );
            return Err(Fault::new(FaultCode::InsufficientResources, text));
        };
        *load.entry(node.uuid).or_default() += 1;
        plan.lines.push(format!(" - INFO: The replica of {name} will move to {}", node.name));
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
