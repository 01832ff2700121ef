//! The [bin](gantry_model::config::bin): what goes into it, comes out of it, and may be done to it.

mod purge_disk;
mod undelete;

use gantry_engine::state::ClusterState;
use gantry_model::config::bin::{Deleted, Deletion, name_in_bin};
use gantry_model::config::{AdminState, Disk, DiskDamage, Instance, Nic};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{NicRequest, OpCode};
use gantry_model::rpc::facts::Facts;
use gantry_model::workflows::WorkflowSpec;

use crate::steps::guest;
use crate::wrong_state;

/// The record for something of `instance` that goes to the bin; `None` if it is deleted at once.
pub(crate) fn plan_deletion(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    use_bin: Option<bool>,
) -> Option<Deletion> {
    let settings = state.cluster.as_ref()?.settings.bin;
    let has_data = instance.forthcoming.is_none();
    (settings.takes(use_bin) && has_data && instance.deleted.is_none())
        .then(|| settings.deletion(facts.now, instance.settings.project.clone()))
}

/// Refuses to put an instance into the bin twice, which would purge it.
pub(crate) fn check_not_repeated(
    state: &ClusterState,
    instance: &Instance,
    use_bin: Option<bool>,
) -> Result<(), Fault> {
    let settings = guest::cluster(state)?.settings.bin;
    match &instance.deleted {
        Some(deleted) if use_bin.unwrap_or(settings.is_for_ganeti) => Err(wrong_state(format!(
            "instance {} is in the bin already; `gantry bin purge {}` deletes it",
            deleted.name, instance.uuid
        ))),
        _ => Ok(()),
    }
}

fn pending_opcodes(state: &ClusterState) -> impl Iterator<Item = (JobId, &OpCode)> {
    let jobs = state.unfinished.iter().filter_map(|id| state.jobs.get(id));
    jobs.flat_map(|job| {
        let pending = job.ops.iter().filter(|op| !op.status.is_final());
        pending.map(|op| (job.id, &op.input.op))
    })
}

/// Refuses to turn the bin off while a deletion waits whose plan has promised the bin.
pub(crate) fn check_not_needed(state: &ClusterState) -> Result<(), Fault> {
    let job = pending_opcodes(state).find(|(_, op)| op.asks_for_bin());
    let job = job.map(|(id, _)| format!("job {id}"));
    let mut running = state.workflows.values().filter(|record| !record.status.is_final());
    let workflow = running.find(|record| matches!(*record.spec, WorkflowSpec::Apply(_)));
    match job.or(workflow.map(|record| format!("workflow {}", record.id))) {
        Some(what) => Err(wrong_state(format!("{what} may need the bin; wait until it has ended"))),
        None => Ok(()),
    }
}

/// Refuses a disk whose purge has begun or waits. That job would also hit its next deletion.
pub(crate) fn check_restorable(state: &ClusterState, disk: &Disk) -> Result<(), Fault> {
    if state.detached.get(&disk.uuid).is_none_or(|detached| detached.deletion.is_none()) {
        return Ok(());
    }
    let purges_it = |op: &OpCode| match op {
        OpCode::DiskPurge(op) => op.disk_uuid.parse().ok() == Some(disk.uuid),
        _ => false,
    };
    if let Some((job, _)) = pending_opcodes(state).find(|(_, op)| purges_it(op)) {
        return Err(wrong_state(format!("job {job} is about to purge the disk; cancel it first")));
    }
    if disk.damage == Some(DiskDamage::Lost) {
        return Err(wrong_state(format!("disk {} is lost or partly purged", disk.uuid)));
    }
    Ok(())
}

/// The changes that put a stopped instance into the bin.
pub(crate) fn deltas_into_bin(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    deletion: Deletion,
) -> Vec<ConfigDelta> {
    let mut forwards = Vec::new();
    for (network, private) in state.private_networks() {
        let own = private.forwards.iter().filter(|forward| forward.instance == instance.uuid);
        forwards.extend(own.map(|forward| (network.uuid, forward.clone())));
    }
    let deleted = Deleted {
        deletion,
        name: instance.name.clone(),
        admin_state: instance.admin_state,
        nics: instance.nics.clone(),
        n_lost_nics: 0,
        forwards,
    };
    let name = name_in_bin(&instance.name, guest::derive_uuid(facts, "bin", 0));
    let changes = [
        with_nics(instance, Vec::new()),
        InstanceChange::Deleted(Some(Box::new(deleted))),
        InstanceChange::FormerAddresses(Vec::new()),
        InstanceChange::AdminState(AdminState::Offline),
        with_name(instance, name),
    ];
    to_deltas(instance, changes)
}

fn with_nics(instance: &Instance, nics: Vec<Nic>) -> InstanceChange {
    InstanceChange::Hardware(Box::new(Hardware { nics, ..Hardware::from_instance(instance) }))
}

/// The disks stay where they are, so no node is involved, and nothing can be half done.
fn with_name(instance: &Instance, name: InstanceName) -> InstanceChange {
    InstanceChange::Rename { name, disks: instance.disks.clone() }
}

fn to_deltas(
    instance: &Instance,
    changes: impl IntoIterator<Item = InstanceChange>,
) -> Vec<ConfigDelta> {
    let instance = instance.uuid;
    let delta = |change| ConfigDelta::InstanceChange { instance, expected: None, change };
    changes.into_iter().map(delta).collect()
}

/// Refuses an opcode on an instance in the bin, unless it only moves, repairs or removes it.
pub(crate) fn check_applicable(op: &OpCode, state: &ClusterState) -> Result<(), Fault> {
    let keeps_content = matches!(
        op,
        OpCode::InstanceUndelete(_)
            | OpCode::InstanceRemove(_)
            | OpCode::InstanceShutdown(_)
            | OpCode::InstanceQueryData(_)
            | OpCode::InstanceFailover(_)
            | OpCode::InstanceMigrate(_)
            | OpCode::InstanceMove(_)
            | OpCode::InstanceChangeGroup(_)
            | OpCode::InstanceReplaceDisks(_)
            | OpCode::InstanceActivateDisks(_)
            | OpCode::InstanceDeactivateDisks(_)
            | OpCode::InstanceReplicate(_)
            | OpCode::InstanceSetReplica(_)
            | OpCode::InstanceDropOldDisks(_)
            | OpCode::ClusterRepairDiskSizes(_)
    );
    if keeps_content || state.deleted_instances().is_empty() {
        return Ok(());
    }
    for name in op.clone().referenced_names().instances {
        let instance = state.find_instance(name.as_str()).ok();
        if let Some(deleted) = instance.and_then(|instance| instance.deleted.as_ref()) {
            let name = &deleted.name;
            return Err(wrong_state(format!(
                "instance {name} is in the bin; `gantry bin restore {name}` brings it back"
            )));
        }
    }
    Ok(())
}

/// Says so if the bin is, or may be, the reason for a refusal. Lists do not show what is in it.
pub(crate) fn explain(mut fault: Fault, op: &OpCode, state: &ClusterState) -> Fault {
    if matches!(op, OpCode::InstanceUndelete(_) | OpCode::InstanceRemove(_) | OpCode::DiskPurge(_))
    {
        return fault;
    }
    let text = fault.one_line();
    // A refusal may repeat any text of the request, and must not answer a member's guesses.
    let macs = requested_macs(op);
    let is_named = |instance: &&Instance| {
        let mut reserved = instance.reserved_nics().map(|nic| nic.mac.to_string());
        text.contains(instance.name.as_str())
            || reserved.any(|mac| macs.contains(&mac) && text.contains(&mac))
    };
    let lacks_space = fault.code == FaultCode::InsufficientResources
        && ["space", "FailDisk"].iter().any(|word| text.contains(word));
    let bin = state.bin();
    if let Some(instance) = state.deleted_instances().into_iter().find(is_named) {
        let (name, uuid) = (&instance.name, instance.uuid);
        fault.message.push_str(&format!(
            "; {name} is in the bin; `gantry bin restore {uuid}` brings it back, and \
             `gantry bin purge` deletes it"
        ));
    } else if !bin.is_empty() && (lacks_space || matches!(op, OpCode::ClusterDestroy(_))) {
        fault.message.push_str("; the bin holds data, see `gantry bin list`");
    }
    fault
}

/// The MAC addresses that an opcode gives to interfaces, in lower case. Members cannot choose any.
fn requested_macs(op: &OpCode) -> Vec<String> {
    let nics: Vec<&NicRequest> = match op {
        OpCode::InstanceCreate(op) => op.nics.iter().collect(),
        OpCode::InstanceSetParams(op) => op.nics.iter().map(|change| &change.values).collect(),
        _ => Vec::new(),
    };
    nics.into_iter().filter_map(NicRequest::requested_mac).map(str::to_lowercase).collect()
}
