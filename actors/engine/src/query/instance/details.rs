//! Answers the typed request for whole instances, with the functions that also fill the columns.

use gantry_model::config::machine::Machine;
use gantry_model::config::{Disk, Instance, Nic};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    DiskDetails, GetInstances, InstanceDetails, InstancePage, NicDetails, NodeInGroup,
    ObservedInstance, ReplicaDetails,
};
use gantry_model::opcodes::DiskRequest;
use gantry_model::params::RawHvParams;
use gantry_model::tasks::TaskKind;

use super::super::column::LiveData;
use super::super::page::Row;
use super::{devices, health, machine, params, pending, status, tasks, with_live_data};
use crate::observed::ObservedState;
use crate::state::ClusterState;

/// The number of instances on a page. One has a few KiB, and at most about 200 KiB, so a page fits
/// into a frame. A lower value needs more round trips.
const PAGE_INSTANCES: usize = 64;

/// Returns one page of the requested instances.
///
/// # Errors
/// `UnknownEntity` or `ResourceNotUnique` if a name is unknown or ambiguous.
pub fn get_instances(
    state: &ClusterState,
    observed: &ObservedState,
    request: &GetInstances,
) -> Result<InstancePage, Fault> {
    let mut rows = super::rows(state, &request.names, request.from.as_ref());
    let mut found = Vec::new();
    for row in rows.iter.by_ref().take(PAGE_INSTANCES) {
        if let Row::Found(instance) = row? {
            found.push(instance);
        }
    }
    let has_more = rows.iter.next().is_some();
    let rest = rows.next_position(found.len(), found.last().copied()).filter(|_| has_more);
    let instances = found.into_iter().map(|instance| instance_details(state, observed, instance));
    Ok(InstancePage { instances: instances.collect::<Result<_, _>>()?, rest })
}

/// Describes one instance.
///
/// # Errors
/// `InternalError` if the state lacks one of its nodes.
pub fn instance_details(
    state: &ClusterState,
    observed: &ObservedState,
    instance: &Instance,
) -> Result<InstanceDetails, Fault> {
    let machine = machine::machine(state, instance);
    let machine = machine.as_ref();
    let mut hvparams = RawHvParams::default();
    for (name, value) in params::without_cluster_only(params::hvparams(state, instance).values()) {
        hvparams.insert(name.to_owned(), value.to_value());
    }
    let mut disks: Vec<_> = instance.disks.iter().map(|disk| disk_details(disk, machine)).collect();
    let problems = health::disk_problems(state, observed, instance).into_iter().flatten();
    for (details, (disk, problem)) in disks.iter_mut().zip(problems) {
        details.problem = problem.map(|problem| problem.advice(&instance.name, disk));
    }
    disks.extend(instance.planned_disks().map(planned_disk));
    let nic_details = |nic: &Nic| NicDetails {
        config: nic.clone(),
        params: devices::nicparams(state, instance, nic),
        network: devices::network_name(state, nic),
        slot: machine
            .and_then(|machine| Some(machine.devices.nics.get(&nic.uuid)?.attachment.to_string())),
    };
    Ok(InstanceDetails {
        name: instance.name.clone(),
        uuid: instance.uuid,
        serial: instance.serial,
        ctime: instance.ctime,
        mtime: instance.mtime,
        admin_state: instance.admin_state,
        settings: instance.settings.clone(),
        tags: instance.tags.clone(),
        primary: node_in_group(state, instance.primary)?,
        secondary: instance.secondary.map(|node| node_in_group(state, node)).transpose()?,
        replica: replica_details(state, instance),
        has_old_disks: (state.detached.values())
            .any(|old| old.is_superseded && old.disk.instance == instance.uuid),
        os: instance.os.clone(),
        osparams: instance.osparams.clone(),
        network_port: instance.network_port,
        hypervisor: instance.hypervisor(),
        profile: instance.profile,
        hvparams,
        own_hvparams: RawHvParams::from(&instance.hvparams),
        beparams: params::beparams(state, instance),
        own_beparams: instance.beparams.clone(),
        machine_uuid: machine.map(|machine| machine.identity.effective_uuid(instance.uuid)),
        nics: instance.nics.iter().map(nic_details).collect(),
        disk_template: instance.disk_template,
        disks,
        snapshots: instance.snapshots_for_users(),
        observed: with_live_data(observed, |live| observe(state, live, instance)),
    })
}

fn observe(state: &ClusterState, live: LiveData<'_>, instance: &Instance) -> ObservedInstance {
    ObservedInstance {
        status: status::status(state, live, instance),
        fault: status::status_fault(state, live, instance),
        is_running: status::is_running(state, live, instance).ok(),
        local_action: status::last_local_action(state, live, instance),
        events: status::events(state, instance),
        pending_changes: pending::pending_changes(state, live, instance).unwrap_or_default(),
        last_backup: tasks::last_success(state, instance, TaskKind::Backup),
        last_drill: tasks::last_success(state, instance, TaskKind::Drill),
    }
}

fn replica_details(state: &ClusterState, instance: &Instance) -> Option<ReplicaDetails> {
    let replica = instance.async_replica.as_ref()?;
    Some(ReplicaDetails {
        node: state.nodes.get(&replica.node)?.name.clone(),
        interval: replica.interval,
        loss_max: replica.loss_max,
        as_of: state.recovery_point(instance).map(|point| point.at),
        is_current: state.is_replica_current(instance),
    })
}

fn node_in_group(state: &ClusterState, uuid: NodeUuid) -> Result<NodeInGroup, Fault> {
    let found =
        state.nodes.get(&uuid).and_then(|node| Some((node, state.groups.get(&node.group)?)));
    let missing = || Fault::new(FaultCode::InternalError, format!("node {uuid} does not exist"));
    let (node, group) = found.ok_or_else(missing)?;
    Ok(NodeInGroup { name: node.name.clone(), group: group.name.clone(), group_uuid: group.uuid })
}

fn disk_details(disk: &Disk, machine: Option<&Machine>) -> DiskDetails {
    // The guest does not see firmware disks.
    let device = machine
        .filter(|_| !disk.is_firmware())
        .and_then(|machine| machine.devices.disks.get(&disk.stable_id()));
    DiskDetails {
        uuid: Some(disk.uuid),
        request: DiskRequest { spindles: disk.location.spindles(), ..disk.to_request() },
        logical_id: disk.location.id().into_iter().map(|(_, part)| part).collect(),
        slot: device.map(|device| device.describe_address()),
        serial: device.and_then(|device| Some(device.serial.as_ref()?.to_string())),
        problem: None,
    }
}

fn planned_disk(request: &DiskRequest) -> DiskDetails {
    let request = DiskRequest { ext_params: Default::default(), ..request.clone() };
    DiskDetails {
        uuid: None,
        request,
        logical_id: Vec::new(),
        slot: None,
        serial: None,
        problem: None,
    }
}
