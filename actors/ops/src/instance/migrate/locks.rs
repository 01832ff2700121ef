//! The locks of a migration, which let several guests leave a node at the same time.
//!
//! A migration shares its nodes, which keeps them in service. It has the resources of its target to
//! itself only until the incoming guest exists, whose memory then counts as used.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::opcodes::InstanceMigrate;

use crate::last_stage;
use crate::steps::{relocation, target_node};

type Locks = Vec<(LockName, LockMode)>;

pub(super) fn declare(
    op: &InstanceMigrate,
    stage: u32,
    state: &ClusterState,
) -> Result<LockStage, Fault> {
    if stage == 0 || op.cleanup {
        return relocation::locks(op, stage, state);
    }
    if target_node::instance_needing_target(op, state).is_some() {
        let lock = |node: &NodeUuid| [share_node(*node), own_resources(*node)];
        return Ok(last_stage(state.nodes.keys().flat_map(lock)));
    }
    let (instance, target) = relocation::find(op, state)?;
    Ok(last_stage(share_nodes(instance, target.uuid).chain([own_resources(target.uuid)])))
}

/// The locks to keep when an allocator has selected the target.
pub(super) fn after_selection(instance: &Instance, target: NodeUuid) -> Locks {
    let mut locks = during_transfer(instance, target);
    locks.push(own_resources(target));
    locks
}

/// The locks to keep once the target has accepted the guest.
pub(super) fn during_transfer(instance: &Instance, target: NodeUuid) -> Locks {
    let base = [
        (LockName::bgl(), LockMode::Shared),
        (LockName::instance(&instance.name), LockMode::Exclusive),
    ];
    base.into_iter().chain(share_nodes(instance, target)).collect()
}

fn share_nodes(
    instance: &Instance,
    target: NodeUuid,
) -> impl Iterator<Item = (LockName, LockMode)> {
    instance.nodes().filter(move |node| *node != target).chain([target]).map(share_node)
}

fn share_node(node: NodeUuid) -> (LockName, LockMode) {
    (LockName::node(node), LockMode::Shared)
}

fn own_resources(node: NodeUuid) -> (LockName, LockMode) {
    (LockName::node_res(node), LockMode::Exclusive)
}
