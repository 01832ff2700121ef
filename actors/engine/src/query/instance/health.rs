//! Query fields for the health of an instance's disks, as reported by its nodes.

use std::collections::BTreeSet;

use gantry_model::config::disks::DiskProblem::{
    self, Disconnected, Failed, PeerFailed, StandAlone,
};
use gantry_model::config::{AdminState, Disk, Instance};
use gantry_model::ids::InstanceUuid;
use gantry_model::query::{Cell, DiskHealth, FieldKind};
use serde_json::json;

use super::super::column::{Column, column, list, text};
use crate::observed::ObservedState;
use crate::state::ClusterState;

/// Returns each disk with its problem, if any. Returns `None` if the primary node is not connected.
pub(super) fn disk_problems<'a>(
    state: &'a ClusterState,
    observed: &'a ObservedState,
    instance: &'a Instance,
) -> Option<impl Iterator<Item = (&'a Disk, Option<DiskProblem>)>> {
    let primary = observed.node(instance.primary).filter(|primary| primary.connected)?;
    let secondary =
        instance.secondary.and_then(|node| observed.node(node)).filter(|node| node.connected);
    Some(instance.disks.iter().map(move |disk| {
        let on_primary = primary.info.disk_problems.get(&disk.uuid).copied();
        // Possibly only the replica that detects a split brain goes StandAlone; its peer waits.
        let on_secondary =
            secondary.and_then(|secondary| secondary.info.disk_problems.get(&disk.uuid).copied());
        let reported = match (on_primary, on_secondary) {
            (Some(Disconnected), Some(StandAlone)) => on_secondary,
            // DRBD only notices a lost device when it writes to it.
            (None, Some(Failed)) => Some(PeerFailed),
            _ => on_primary,
        };
        (disk, add_recorded_problems(state, instance, disk, reported))
    }))
}

/// Adds the problems that only the replicated state knows, since a stopped replica reports nothing.
fn add_recorded_problems(
    state: &ClusterState,
    instance: &Instance,
    disk: &Disk,
    reported: Option<DiskProblem>,
) -> Option<DiskProblem> {
    if let Some(damage) = disk.damage {
        return Some(DiskProblem::Damaged(damage));
    }
    let Some(secondary) = instance.secondary else { return reported };
    let is_peer_stale = state.stale_replica(disk.uuid, secondary).is_some();
    let is_peer_offline = state.nodes.get(&secondary).is_some_and(|node| node.offline);
    match (reported, state.stale_replica(disk.uuid, instance.primary)) {
        (None | Some(Disconnected | PeerFailed), Some(own)) => {
            Some(DiskProblem::Outdated { since: own.since })
        }
        (Some(Failed), _) if is_peer_stale => Some(DiskProblem::OnlyCopyFailed),
        (None, _) if is_peer_stale || is_peer_offline => Some(Disconnected),
        _ => reported,
    }
}

/// Returns the running instances whose replicas are disconnected from each other although the
/// master can reach both nodes.
#[must_use]
pub fn disconnected_instances(
    state: &ClusterState,
    observed: &ObservedState,
) -> BTreeSet<InstanceUuid> {
    let is_reachable = |node| {
        let is_online = state.nodes.get(&node).is_some_and(|node| !node.offline);
        is_online && observed.node(node).is_some_and(|node| node.connected)
    };
    let is_cut_off = |instance: &&Instance| {
        let mut disks = disk_problems(state, observed, instance).into_iter().flatten();
        instance.admin_state == AdminState::Up
            && disks.any(|(_, trouble)| trouble.is_some_and(DiskProblem::is_replication_broken))
            && instance.nodes().all(is_reachable)
    };
    let mirrored = state.instances_with_secondary().into_iter();
    mirrored.filter(is_cut_off).map(|instance| instance.uuid).collect()
}

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!(
        "disk_health",
        "DiskHealth",
        Text,
        "The first problem of a disk: failed, secondary-failed, only-copy-failed, outdated, \
         disconnected, standalone, syncing, pool-full, partly-restored, partly-installed or lost; \
         otherwise ok",
        |state, live, instance| {
            let Some(mut disks) = disk_problems(state, live.observed, instance) else {
                return Cell::NoData;
            };
            let trouble = disks.find_map(|(_, trouble)| trouble);
            text(trouble.map_or(DiskHealth::Healthy, DiskProblem::health).as_str())
        }
    ),
    column!(
        "disk.problems",
        "Disk_problems",
        Other,
        "For each disk, what is wrong with it and how to repair it",
        |state, live, instance| {
            let Some(disks) = disk_problems(state, live.observed, instance) else {
                return Cell::NoData;
            };
            list(disks.map(|(disk, trouble)| {
                json!(trouble.map(|trouble| trouble.advice(&instance.name, disk)))
            }))
        }
    ),
    column!(
        "snapshots",
        "Snapshots",
        Other,
        "Names of the snapshots, oldest first",
        |_, _, instance| { list(instance.snapshots.iter().map(|snapshot| json!(snapshot.name))) }
    ),
    column!(
        "snapshot.details",
        "Snapshot_details",
        Other,
        "For each snapshot its name, UUID, time, disks, state, and what the guest was doing",
        |_, _, instance| list(
            instance.snapshots_for_users().iter().map(|snapshot| json!(snapshot))
        )
    ),
];
