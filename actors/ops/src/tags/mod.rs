//! Logical units for tags, and their shared object lookup and locking.

mod del;
mod list;
mod set;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::tags::{TagError, TagObject, TagOwner, check_tags};
use serde::{Deserialize, Serialize};

use super::one_stage;
use crate::steps::guest;

/// The object whose tags change.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    object: TagOwner,
}

fn tag_fault(error: &TagError) -> Fault {
    Fault::new(FaultCode::InvalidTag, error.to_string())
}

fn check_arguments(tags: &[String]) -> Result<(), Fault> {
    check_tags(tags).map_err(|error| tag_fault(&error))
}

/// Locks only the tagged object. Cluster tags need no lock: the Raft log serializes their changes.
fn locks(object: &TagObject, state: &ClusterState) -> Result<LockStage, Fault> {
    let lock = match resolve(object, state)? {
        TagOwner::Cluster => None,
        TagOwner::Node(uuid) => Some(LockName::node(uuid)),
        TagOwner::Nodegroup(uuid) => Some(LockName::nodegroup(uuid)),
        TagOwner::Network(uuid) => Some(LockName::network(uuid)),
        TagOwner::Instance(uuid) => {
            state.instances.get(&uuid).map(|instance| LockName::instance(&instance.name))
        }
    };
    Ok(one_stage(lock.map(|lock| (lock, LockMode::Exclusive))))
}

fn resolve(object: &TagObject, state: &ClusterState) -> Result<TagOwner, Fault> {
    match object {
        TagObject::Cluster => guest::cluster(state).map(|_| TagOwner::Cluster),
        TagObject::Node(name) => {
            let found = state.node_by_name(name).map(|node| TagOwner::Node(node.uuid));
            found.ok_or_else(|| not_known_fault("Node", name.as_str()))
        }
        TagObject::Nodegroup(name) => {
            state.find_group(name).map(|group| TagOwner::Nodegroup(group.uuid))
        }
        TagObject::Network(name) => {
            state.find_network(name).map(|network| TagOwner::Network(network.uuid))
        }
        TagObject::Instance(name) => {
            let found = state.instance_by_name(name);
            let found = found.map(|instance| TagOwner::Instance(instance.uuid));
            found.ok_or_else(|| not_known_fault("Instance", name.as_str()))
        }
    }
}

fn tags_of(object: TagOwner, state: &ClusterState) -> &[String] {
    let tags = match object {
        TagOwner::Cluster => state.cluster.as_ref().map(|cluster| &cluster.tags),
        TagOwner::Node(uuid) => state.nodes.get(&uuid).map(|node| &node.tags),
        TagOwner::Nodegroup(uuid) => state.groups.get(&uuid).map(|group| &group.tags),
        TagOwner::Network(uuid) => state.networks.get(&uuid).map(|network| &network.tags),
        TagOwner::Instance(uuid) => state.instances.get(&uuid).map(|instance| &instance.tags),
    };
    tags.map_or(&[], Vec::as_slice)
}

fn change_steps(name: String, object: TagOwner, add: &[String], remove: &[String]) -> Vec<Step> {
    let add = add.to_vec();
    let remove = remove.to_vec();
    vec![Step::new(name, StepAction::change(ConfigDelta::Tags { object, add, remove }))]
}
