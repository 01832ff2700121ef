//! Logical units and steps for [asynchronous replicas](gantry_model::config::async_replica).

mod drop_old_disks;
pub(crate) mod evacuation;
pub(crate) mod failover;
pub(crate) mod old_disks;
mod promotion;
mod replicate;
pub(crate) mod reversal;
mod round;
mod set;
pub(crate) mod switchover;
mod takeover;
#[cfg(test)]
mod tests;

use gantry_engine::state::ClusterState;
use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::config::{Disk, Instance, Node};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::steps::StepAction;
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::rpc::calls::{InstanceReplica, ReplicaStage};
use gantry_model::rpc::facts::Facts;

use crate::backup::export::check_readable;
use crate::steps::{disk_sizes, guest};
use crate::wrong_state;

/// Returns the replica of an instance, and its node.
pub(crate) fn find<'a>(
    state: &'a ClusterState,
    instance: &'a Instance,
) -> Result<(&'a AsyncReplica, &'a Node), Fault> {
    let replica = instance.async_replica.as_deref();
    let found = replica.and_then(|replica| Some((replica, &**state.nodes.get(&replica.node)?)));
    found.ok_or_else(|| {
        wrong_state(format!(
            "instance {0} has no replica; `gantry instance modify {0} --replicate-to NODE` gives \
             it one",
            instance.name
        ))
    })
}

/// Checks that rounds can capture the disks of an instance while it runs.
fn check_supported(state: &ClusterState, instance: &Instance) -> Result<(), Fault> {
    let template = instance.disk_template;
    let reason = match guest::cluster(state)?.hvparams_of(instance) {
        _ if !instance.has_local_data() => {
            format!("only local disks (file, plain, thin, zfs) need one, and it has {template}")
        }
        _ if instance.forthcoming.is_some() => "it is only a reservation".to_owned(),
        HvParams::Kvm(kvm) if kvm.disk_type.is_passthrough() => {
            "SCSI passthrough hides its writes; choose another disk_type".to_owned()
        }
        other if matches!(other.kind(), HypervisorKind::Kvm | HypervisorKind::Fake) => {
            return Ok(());
        }
        other => format!("{} does not track the writes of its guests; use drbd", other.kind()),
    };
    Err(wrong_state(format!("instance {} cannot have a replica: {reason}", instance.name)))
}

/// Refuses a change of an instance that its replica could not follow.
pub(crate) fn check_change(
    state: &ClusterState,
    old: &Instance,
    new: &Instance,
) -> Result<(), Fault> {
    let Some(node) = old.replica_node() else { return Ok(()) };
    let name = &old.name;
    let node_name = state.name_of_node(node);
    let checked = if new.primary == node {
        Err(wrong_state(format!(
            "node {node_name} has the replica of instance {name}, which `gnt-instance failover \
             {name}` would use"
        )))
    } else if new.disk_template != old.disk_template {
        Err(wrong_state(format!(
            "the replica of instance {name} has template {}",
            old.disk_template
        )))
    } else {
        check_supported(state, new)
    };
    checked.map_err(|mut fault| {
        fault.message +=
            &format!("; `gantry instance modify {name} --replicate-to none` removes it");
        fault
    })
}

/// Checks that the disks of an instance can be read, so that it does not depend on its replica.
/// Needs the answers to [`disk_sizes::queries`].
fn check_own_disks(state: &ClusterState, facts: &Facts, instance: &Instance) -> Result<(), Fault> {
    check_readable(instance)?;
    disk_sizes::with_actual_sizes(facts, guest::primary(state, instance)?, instance).map(drop)
}

fn only_copy_fault(instance: &Instance, reason: &str) -> Fault {
    wrong_state(format!(
        "the replica may have the only data of instance {0} ({reason}); `gnt-instance failover \
         --ignore-consistency {0}` uses it, and `gantry instance modify {0} --replicate-to none` \
         deletes it",
        instance.name
    ))
}

/// Refuses to replace lost disks with empty ones, which the next round would copy to the replica.
pub(crate) fn check_can_recreate<'a>(
    state: &ClusterState,
    instance: &Instance,
    mut lost: impl Iterator<Item = &'a Disk>,
) -> Result<(), Fault> {
    match lost.find(|disk| state.is_replicated(instance, disk)) {
        Some(disk) => Err(only_copy_fault(instance, &format!("it has disk {}", disk.index))),
        None => Ok(()),
    }
}

/// Plans a new volume for the copy of a disk.
fn new_copy(facts: &Facts, disk: &Disk) -> Disk {
    let uuid = DiskUuid(guest::derive_uuid(facts, "replica", disk.index));
    let location = disk.location.copy_location(uuid, disk.index);
    Disk {
        uuid,
        location,
        origin: Some(disk.stable_id()),
        growth: None,
        damage: None,
        ..disk.clone()
    }
}

/// The volume `copy`, with all that the instance has configured for `disk`.
fn in_place_of(disk: &Disk, copy: &Disk) -> Disk {
    let Disk { uuid, size, origin, .. } = *copy;
    let location = copy.location.clone();
    Disk { uuid, size, origin, location, growth: None, damage: None, ..disk.clone() }
}

fn call(instance: &Instance, node: NodeUuid, disks: &[Disk], stage: ReplicaStage) -> StepAction {
    let disks = disks.iter().map(|disk| instance.volume(disk, node)).collect();
    StepAction::call(node, InstanceReplica { instance: instance.uuid, disks, stage })
}

fn set_replica_delta(instance: &Instance, replica: Option<AsyncReplica>) -> ConfigDelta {
    let change = InstanceChange::AsyncReplica(replica.map(Box::new));
    ConfigDelta::InstanceChange { instance: instance.uuid, expected: None, change }
}

fn set_point_delta(instance: &Instance, point: Option<RecoveryPoint>) -> ConfigDelta {
    ConfigDelta::RecoveryPoint { instance: instance.uuid, point }
}
