//! Checks whether a replica may be used without its peer, and whether it may be deleted.
//!
//! The state machine repeats the first check when a node asks for permission. The check here lets
//! an opcode fail before it changes anything.

use gantry_engine::state::ClusterState;
use gantry_model::config::replicas::Rejection;
use gantry_model::config::{Disk, Instance, MirrorState, Node, ReplicaProblem};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use super::guest;
use super::mirror::Replicas;
use crate::{require_answer, wrong_state};

/// Who authorizes the use of a replica whose peer is unreachable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consent {
    /// Automatic failover, which must not risk losing any write.
    Unattended,
    /// An operator, who is warned if the recorded state cannot rule out a loss.
    Operator,
    /// An operator who has accepted the loss.
    Forced,
}

/// The queries for the replicas on the primary node and on an online secondary node.
pub(crate) fn queries(state: &ClusterState, instance: &Instance) -> Vec<(NodeUuid, FactQuery)> {
    let mut queries: Vec<_> = Replicas::for_node(instance, instance.primary).queries().collect();
    if let Some(secondary) = guest::online_secondary(state, instance) {
        queries.extend(Replicas::for_node(instance, secondary.uuid).queries());
    }
    queries
}

pub(crate) fn reported_mirror_state(
    facts: &Facts,
    instance: &Instance,
    disk: &Disk,
    node: NodeUuid,
) -> Option<MirrorState> {
    facts.answer(node, &TypedQuery::mirror(instance.volume(disk, node))).copied()
}

/// Checks that the replica on `node` may be used without its peer. Returns a warning for the job's
/// log if writes are lost, or may be.
pub(crate) fn check_usable_alone(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    disk: &Disk,
    node: &Node,
    consent: Consent,
) -> Result<Option<String>, Fault> {
    let Some(set) = state.replicas.get(&disk.uuid) else { return Ok(None) };
    let replica =
        require_answer(facts, node, &TypedQuery::mirror(instance.volume(disk, node.uuid)))?;
    let peer = state.name_of_node(set.peer_of(node.uuid).unwrap_or(set.writer));
    let index = disk.index;
    if replica.is_inconsistent || replica.trouble == Some(ReplicaProblem::StorageFailed) {
        let reason = if replica.is_inconsistent {
            "was never copied completely"
        } else {
            "has lost its storage"
        };
        return Err(wrong_state(format!(
            "Disk {index} on node {} {reason}, so no option can make it usable; bring node {peer} \
             back, or see \"Old copies\" in docs/drbd.md",
            node.name
        )));
    }
    let is_outdated = replica.role.is_some() && !replica.in_sync;
    let doubt = format!(
        "Gantry cannot tell whether node {peer} wrote to disk {index} after it was last heard"
    );
    let warning = match (set.stale_replica_on(node.uuid), consent) {
        (Some(stale), Consent::Forced) => {
            format!("Disk {index} loses data: {}", state.describe_stale(stale))
        }
        (Some(stale), _) => {
            let reason = state.replica_fault(set, Rejection::Stale(stale)).message;
            return Err(wrong_state(format!("Disk {index} is degraded on target node: {reason}")));
        }
        (None, Consent::Forced) if is_outdated => {
            format!("Disk {index} loses the writes that only node {peer} has")
        }
        (None, _) if is_outdated => {
            return Err(wrong_state(format!(
                "Disk {index} is degraded on target node, aborting failover; --ignore-consistency \
                 uses it anyway and loses the data that only node {peer} has"
            )));
        }
        (None, _) if set.is_fenced || set.stale.is_some() => return Ok(None),
        (None, Consent::Unattended) => {
            return Err(wrong_state(format!(
                "{doubt}, so it does not fail over automatically; run `gnt-instance failover {}`",
                instance.name
            )));
        }
        (None, _) => {
            format!("{doubt}. If it did, these writes are missing now, and its copy is kept")
        }
    };
    Ok(Some(format!(" - WARNING: {warning}")))
}

/// Whether a replica of the disk is `StandAlone`, which indicates a split brain.
pub(crate) fn is_split_brain(facts: &Facts, instance: &Instance, disk: &Disk) -> bool {
    let mut states =
        instance.nodes().filter_map(|node| reported_mirror_state(facts, instance, disk, node));
    states.any(|replica| replica.trouble == Some(ReplicaProblem::StandAlone))
}

/// Checks that deleting the replica on `node` destroys no write that only it has.
pub(crate) fn check_expendable(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    disk: &Disk,
    node: NodeUuid,
) -> Result<(), Fault> {
    let replica = reported_mirror_state(facts, instance, disk, node);
    let has_no_data = replica.is_some_and(|replica| {
        replica.is_inconsistent || replica.trouble == Some(ReplicaProblem::StorageFailed)
    });
    let is_recorded =
        state.replicas.get(&disk.uuid).and_then(|set| set.own_writes_on(node)).is_some();
    if has_no_data || !(is_recorded || is_split_brain(facts, instance, disk)) {
        return Ok(());
    }
    let name = &instance.name;
    Err(wrong_state(format!(
        "the replica of disk {} on node {} may have writes that the other one lacks; \
         `gnt-instance activate-disks --wait-for-sync {name}` compares them, and `gnt-instance \
         resolve-split-brain --keep NODE {name}` chooses one if they differ",
        disk.index,
        state.name_of_node(node)
    )))
}

/// The queries that check whether `node` still has old copies that may contain unreplicated writes.
pub(crate) fn old_copy_queries(
    state: &ClusterState,
    instance: &Instance,
    node: NodeUuid,
) -> Vec<(NodeUuid, FactQuery)> {
    let disks = disks_with_old_copy(state, instance, node);
    disks
        .map(|disk| (node, TypedQuery::disk_capacity(instance.volume(disk, node)).into()))
        .collect()
}

/// Checks that `node` has no old copy. A new replica would overwrite it, because the volumes have
/// the same name.
pub(crate) fn check_no_old_copy(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    node: &Node,
) -> Result<(), Fault> {
    for disk in disks_with_old_copy(state, instance, node.uuid) {
        if require_answer(
            facts,
            node,
            &TypedQuery::disk_capacity(instance.volume(disk, node.uuid)),
        )?
        .size
        .is_some()
        {
            return Err(wrong_state(format!(
                "node {} has an old copy of disk {} that may have writes of its own; choose \
                 another node, or see \"Old copies\" in docs/drbd.md",
                node.name, disk.index
            )));
        }
    }
    Ok(())
}

fn disks_with_old_copy<'a>(
    state: &'a ClusterState,
    instance: &'a Instance,
    node: NodeUuid,
) -> impl Iterator<Item = &'a Disk> {
    instance.disks.iter().filter(move |disk| {
        state
            .replicas
            .get(&disk.uuid)
            .is_some_and(|set| set.old_copies.iter().any(|copy| copy.node == node))
    })
}
