//! Query fields for an instance's identity, placement and status.

use gantry_model::config::drills::is_drill_copy;
use gantry_model::config::{AdminState, Instance, Node, NodeGroup};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{GuestEvent, LastLocalAction, LocalAction, LocalActionKind, os_label};
use gantry_model::params::ParamRef;
use gantry_model::query::{Cell, FieldKind, InstanceStatus};
use gantry_model::rpc::report::{GuestReport, GuestState, UnreadableGuest};
use gantry_model::transitions::Transition;
use serde_json::json;

use super::super::column::{Column, LiveData, column, flag, list, number, text};
use super::params::{beparams, hvparams};
use crate::guests::find_observed_blocker;
use crate::state::ClusterState;
use crate::state::is_busy;

/// Returns why the primary node cannot read the guest's state, if that node is connected and
/// online.
fn unreadable_guest<'a>(
    state: &ClusterState,
    live: LiveData<'a>,
    instance: &Instance,
) -> Option<&'a UnreadableGuest> {
    let node = live.observed.node(instance.primary).filter(|node| node.connected)?;
    let online = !state.nodes.get(&instance.primary).is_some_and(|node| node.offline);
    node.unreadable.get(&instance.uuid).filter(|_| online)
}

/// Returns the primary node's report on the guest, or the cell to show if none is available.
pub(super) fn guest_report<'a>(
    state: &ClusterState,
    live: LiveData<'a>,
    instance: &Instance,
) -> Result<Option<&'a GuestReport>, Cell> {
    if state.nodes.get(&instance.primary).is_some_and(|node| node.offline) {
        return Err(Cell::Offline);
    }
    match live.observed.node(instance.primary) {
        Some(node) if node.connected && !node.unreadable.contains_key(&instance.uuid) => {
            Ok(node.guests.get(&instance.uuid))
        }
        _ => Err(Cell::NoData),
    }
}

/// Returns the nodes other than the primary that run the guest. Reports from disconnected nodes do
/// not count, nor do the leftovers of a guest that has shut down or migrated away.
pub(super) fn wrong_nodes(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
) -> impl Iterator<Item = NodeUuid> {
    let is_migrating = |guest: &GuestReport| {
        (matches!(guest.state, GuestState::Moved | GuestState::Leaving)
            || instance.open_migration.is_some_and(|open| open.epoch == guest.epoch))
            && is_busy(state, instance)
    };
    let is_leftover =
        |guest: &GuestReport| guest.state == GuestState::Moved && guest.epoch < instance.run_epoch;
    let is_wrong = move |guest: &GuestReport| {
        !guest.state.is_off() && !is_leftover(guest) && !is_migrating(guest)
    };
    let runs_guest = move |node_id: &NodeUuid| {
        live.observed.node(*node_id).is_some_and(|node| {
            let guest = node.guests.get(&instance.uuid);
            node.connected && guest.is_some_and(is_wrong)
        })
    };
    let is_online = |node_id: &NodeUuid| !state.nodes.get(node_id).is_some_and(|node| node.offline);
    let others = live
        .observed
        .guest_locations(instance.uuid)
        .iter()
        .filter(|node_id| **node_id != instance.primary);
    others.copied().filter(move |node_id| is_online(node_id) && runs_guest(node_id))
}

/// Returns the last local override of the guest, if it still applies. It stops applying once a job
/// has started the instance again.
fn current_local_override<'a>(
    live: LiveData<'a>,
    instance: &Instance,
) -> Option<(NodeUuid, &'a LocalAction)> {
    let (node_id, action) = live.observed.last_local_override(instance.uuid)?;
    let guest = live.observed.node(node_id).and_then(|node| node.guests.get(&instance.uuid));
    let is_current = action.epoch >= instance.run_epoch;
    (is_current || guest.is_some_and(|guest| guest.epoch == action.epoch))
        .then_some((node_id, action))
}

/// Whether the guest was started by a local override whose epoch has since been superseded. Such a
/// guest is running but no longer belongs to the instance.
fn is_superseded_local_start(live: LiveData<'_>, instance: &Instance, guest: &GuestReport) -> bool {
    let was_started = |action: &LocalAction| {
        (action.instance, action.epoch, action.kind)
            == (instance.uuid, guest.epoch, LocalActionKind::Start)
    };
    guest.epoch < instance.run_epoch
        && live.observed.local_overrides(instance.primary).iter().any(was_started)
}

pub(super) fn last_local_action(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
) -> Option<LastLocalAction> {
    let (node, action) = current_local_override(live, instance)?;
    Some(LastLocalAction {
        node: state.name_of_node(node),
        action: action.kind,
        at: action.at,
        epoch: action.epoch,
        run_epoch: instance.run_epoch,
        end: action.end.clone(),
    })
}

/// Returns the status of an instance, or `None` if it is unknown. Ganeti has no status for that.
pub(super) fn status(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
) -> Option<InstanceStatus> {
    if live.observed.is_historical() || unreadable_guest(state, live, instance).is_some() {
        return None;
    }
    let status = match guest_report(state, live, instance) {
        Err(Cell::Offline) => InstanceStatus::NodeOffline,
        Err(_) if live.observed.awaits_first_report(instance.primary) => {
            last_status(state, instance)
        }
        Err(_) => InstanceStatus::NodeDown,
        Ok(_) if wrong_nodes(state, live, instance).next().is_some() => InstanceStatus::WrongNode,
        Ok(Some(report)) if report.state == GuestState::Shutdown => {
            down_status(instance, state.allows_user_shutdown(instance))
        }
        Ok(Some(report)) if report.state == GuestState::Crashed => down_status(instance, false),
        // A migration stopped the guest, and no job continues it.
        Ok(Some(report))
            if matches!(report.state, GuestState::Moved | GuestState::Leaving)
                && !is_busy(state, instance) =>
        {
            down_status(instance, false)
        }
        // This run of the guest has been superseded and should not be running.
        Ok(Some(report)) if is_superseded_local_start(live, instance, report) => {
            InstanceStatus::ErrorUp
        }
        Ok(Some(_)) => match instance.admin_state {
            AdminState::Up => InstanceStatus::Running,
            AdminState::Down | AdminState::Offline => InstanceStatus::ErrorUp,
        },
        Ok(None) => down_status(instance, state.was_shut_down_inside(instance)),
    };
    Some(status)
}

/// Returns the status according to what the previous master recorded.
fn last_status(state: &ClusterState, instance: &Instance) -> InstanceStatus {
    let last = state.last_transition(instance.uuid).and_then(|last| last.state);
    match (last.is_some_and(|last| !last.has_ended()), instance.admin_state) {
        (true, AdminState::Up) => InstanceStatus::Running,
        (true, _) => InstanceStatus::ErrorUp,
        (false, _) => down_status(instance, state.was_shut_down_inside(instance)),
    }
}

/// Returns the status of an instance whose guest is not running. `by_user` means that it was shut
/// down from inside.
fn down_status(instance: &Instance, by_user: bool) -> InstanceStatus {
    match instance.admin_state {
        AdminState::Up if by_user => InstanceStatus::UserDown,
        // Its job starts and stops it, and reports if that fails.
        AdminState::Up if is_drill_copy(instance) => InstanceStatus::AdminDown,
        AdminState::Up => InstanceStatus::ErrorDown,
        AdminState::Down if instance.suspension.is_some() => InstanceStatus::AdminSuspended,
        AdminState::Down => InstanceStatus::AdminDown,
        AdminState::Offline => InstanceStatus::AdminOffline,
    }
}

/// Returns an explanation of the instance's problem, to supplement its status.
pub(super) fn status_fault(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
) -> Option<String> {
    if let Some(guest) = unreadable_guest(state, live, instance) {
        return Some(guest.reason.clone());
    }
    let others: Vec<String> =
        wrong_nodes(state, live, instance).map(|node| state.name_of_node(node)).collect();
    let on_primary = guest_report(state, live, instance).ok().flatten();
    if !others.is_empty() {
        Some(format!("it runs on {}", others.join(" and ")))
    } else if on_primary.is_some_and(|guest| guest.state == GuestState::Paused)
        && is_busy(state, instance)
    {
        // A snapshot or a backup pauses the guest, and resumes it.
        Some("it is paused while a job works on it".to_owned())
    } else if let Some(reason) = on_primary.and_then(|guest| describe_pause(guest.state)) {
        Some(reason.to_owned())
    } else if is_down(state, live, instance) {
        state.describe_restart_attempts(instance)
    } else {
        None
    }
}

/// Explains why a guest that counts as running does not execute.
fn describe_pause(state: GuestState) -> Option<&'static str> {
    match state {
        GuestState::Paused => Some("it is paused; `gnt-instance startup` resumes it"),
        GuestState::IoError => Some(
            "it is paused after a disk error; repair its storage, then `gnt-instance startup` \
             resumes it",
        ),
        GuestState::Suspended => Some("it is suspended to RAM; `gnt-instance startup` wakes it"),
        GuestState::Running
        | GuestState::Arriving
        | GuestState::Moved
        | GuestState::Leaving
        | GuestState::Shutdown
        | GuestState::Crashed => None,
    }
}

/// Whether an instance should be running but its node reports it as down. This excludes an instance
/// that a local override stopped, which stays down until it is started explicitly.
pub(super) fn is_down(state: &ClusterState, live: LiveData<'_>, instance: &Instance) -> bool {
    let has_ended = |report: &GuestReport| report.state.has_ended();
    if instance.admin_state != AdminState::Up
        || !guest_report(state, live, instance).is_ok_and(|report| report.is_none_or(has_ended))
    {
        return false;
    }
    let was_stopped = current_local_override(live, instance)
        .is_some_and(|(_, action)| action.kind == LocalActionKind::Stop);
    !was_stopped && status(state, live, instance) == Some(InstanceStatus::ErrorDown)
}

/// Returns the guest's state transitions, newest first.
pub(super) fn events(state: &ClusterState, instance: &Instance) -> Vec<GuestEvent> {
    let history = state.guests.get(&instance.uuid);
    let event = |event: &Transition| GuestEvent {
        at: event.since,
        event: event.cause,
        node: state.nodes.get(&event.node).map(|node| node.name.clone()),
        epoch: event.epoch,
        signal: event.signal,
    };
    history.into_iter().flat_map(|history| history.all()).map(event).collect()
}

/// Whether the guest runs, or the cell to show if that is unknown.
pub(super) fn is_running(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
) -> Result<bool, Cell> {
    Ok(guest_report(state, live, instance)?.is_some_and(|report| !report.state.is_off()))
}

fn guest_cell(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
    value: impl Fn(&GuestReport) -> Cell,
) -> Cell {
    match guest_report(state, live, instance) {
        Ok(Some(report)) if !report.state.is_off() => value(report),
        Ok(_) => Cell::Unavailable,
        Err(cell) => cell,
    }
}

/// Whether the guest can be migrated live: its disks are not local, nothing blocks a migration, and
/// `always_failover` is not set.
fn can_migrate_live(state: &ClusterState, live: LiveData<'_>, instance: &Instance) -> bool {
    let template = instance.disk_template;
    (template.is_reachable_everywhere() || instance.standby_node().is_some())
        && find_observed_blocker(state, live.observed, instance).is_none()
        && !beparams(state, instance).always_failover
}

fn node_name(state: &ClusterState, instance: &Instance) -> Cell {
    state.nodes.get(&instance.primary).map_or(Cell::NoData, |node| text(node.name.as_str()))
}

/// Lists a value for each secondary node. There is at most one.
fn list_secondaries(
    state: &ClusterState,
    instance: &Instance,
    value: impl Fn(&Node) -> Option<String>,
) -> Cell {
    let nodes = instance.secondary.iter().filter_map(|node| state.nodes.get(node));
    list(nodes.filter_map(|node| value(node)))
}

/// Lists a value for the group of each secondary node.
fn list_secondary_groups(
    state: &ClusterState,
    instance: &Instance,
    value: fn(&NodeGroup) -> String,
) -> Cell {
    list_secondaries(state, instance, |node| {
        state.groups.get(&node.group).map(|group| value(group))
    })
}

fn primary_group(
    state: &ClusterState,
    instance: &Instance,
    value: fn(&NodeGroup) -> String,
) -> Cell {
    let node = state.nodes.get(&instance.primary);
    match node.and_then(|node| state.groups.get(&node.group)) {
        Some(group) => text(value(group)),
        None => Cell::NoData,
    }
}

/// Returns the console information if the guest is running.
fn console(state: &ClusterState, live: LiveData<'_>, instance: &Instance) -> Cell {
    match guest_report(state, live, instance) {
        Ok(Some(report)) if !report.state.is_off() => Cell::Value(console_info(state, instance)),
        Ok(_) => Cell::Unavailable,
        Err(cell) => cell,
    }
}

/// Describes how to reach a running guest's console, in Ganeti's format. This is the VNC or SPICE
/// display if it has a TCP port. Otherwise it is a message that names the command to use, because
/// only the daemon can connect to a serial console.
#[must_use]
pub fn console_info(state: &ClusterState, instance: &Instance) -> serde_json::Value {
    let params = hvparams(state, instance);
    let name = &instance.name;
    let bound = |kind, parameter| match params.get(parameter) {
        Some(ParamRef::Text(bind)) if !bind.is_empty() && !bind.starts_with('/') => {
            Some((kind, bind, instance.network_port?))
        }
        _ => None,
    };
    let Some((kind, bind, port)) =
        bound("vnc", "vnc_bind_address").or(bound("spice", "spice_bind"))
    else {
        let message = match params.get("serial_console") {
            Some(ParamRef::Flag(false)) => format!("instance {name} has no serial console"),
            _ => format!("use `gnt-instance console {name}`"),
        };
        return json!({"instance": name, "kind": "msg", "message": message});
    };
    let host = match bind.parse::<std::net::IpAddr>() {
        Ok(address) if !address.is_unspecified() => bind.to_owned(),
        _ => state.name_of_node(instance.primary),
    };
    let display = port.checked_sub(5900).filter(|_| kind == "vnc");
    json!({"instance": name, "kind": kind, "host": host, "port": port, "display": display})
}

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!(Name: "name", "Instance", Text, "Instance name", |_, _, instance| {
        text(instance.name.as_str())
    }),
    column!("hypervisor", "Hypervisor", Text, "Hypervisor name", |_, _, instance| {
        text(instance.hypervisor().as_str())
    }),
    column!("os", "OS", Text, "Operating system", |_, _, instance| {
        os_label(&instance.os, &instance.osparams).map_or(Cell::Unavailable, text)
    }),
    column!(Name: "pnode", "Primary_node", Text, "Primary node", |state, _, instance| {
        node_name(state, instance)
    }),
    column!("status", "Status", Text, STATUS_DOC, |state, live, instance| {
        status(state, live, instance).map_or(Cell::NoData, |status| text(status.as_str()))
    }),
    column!(
        "status.fault",
        "Status_fault",
        Text,
        "Why the node cannot report the guest's state, or which other node runs the guest",
        |state, live, instance| status_fault(state, live, instance).map_or(Cell::Unavailable, text)
    ),
    column!(
        "guest_state",
        "GuestState",
        Text,
        "State of the guest as seen by hypervisor, such as \"paused\" or \"suspended\"",
        |state, live, instance| match guest_report(state, live, instance) {
            Ok(Some(report)) => Cell::Value(json!(report.state)),
            Ok(None) => text("none"),
            Err(cell) => cell,
        }
    ),
    column!(
        "local_action",
        "Local_action",
        Other,
        "What was last done to the guest on its node without the master",
        |state, live, instance| last_local_action(state, live, instance)
            .map_or(Cell::Unavailable, |action| Cell::Value(json!(action)))
    ),
    column!(
        "events",
        "Events",
        Other,
        "State changes of the guest, newest first",
        |state, _, instance| Cell::Value(json!(events(state, instance)))
    ),
    column!(
        "oper_ram",
        "Memory",
        Unit,
        "Actual memory usage as seen by hypervisor",
        |state, live, instance| {
            guest_cell(state, live, instance, |guest| number(guest.memory.0))
        }
    ),
    column!(
        "oper_vcpus",
        "VCPUs",
        Number,
        "Actual number of VCPUs as seen by hypervisor",
        |state, live, instance| { guest_cell(state, live, instance, |guest| number(guest.vcpus)) }
    ),
    column!("oper_state", "Running", Bool, "Actual state of instance", |state, live, instance| {
        is_running(state, live, instance).map_or_else(|cell| cell, flag)
    }),
    column!(
        "live_migration",
        "LiveMigration",
        Bool,
        "Whether the guest can move to another node while it runs",
        |state, live, instance| guest_cell(state, live, instance, |_| flag(can_migrate_live(
            state, live, instance
        )))
    ),
    column!("admin_state", "InstanceState", Text, "Desired state of instance", |_, _, instance| {
        text(instance.admin_state.as_str())
    }),
    column!(
        "snodes",
        "Secondary_Nodes",
        Other,
        "Secondary nodes; usually this will just be one node",
        |state, _, instance| list_secondaries(state, instance, |node| Some(node.name.to_string()))
    ),
    column!("tags", "Tags", Other, "Tags", |_, _, instance| list(instance.tags.iter().cloned())),
    column!("ctime", "CTime", Timestamp, "Creation timestamp", |_, _, instance| number(
        instance.ctime.0
    )),
    column!("mtime", "MTime", Timestamp, "Modification timestamp", |_, _, instance| number(
        instance.mtime.0
    )),
    column!(
        "serial_no",
        "SerialNo",
        Number,
        "Instance object serial number, incremented on each modification",
        |_, _, instance| number(instance.serial.0)
    ),
    column!("uuid", "UUID", Text, "Instance UUID", |_, _, instance| text(
        instance.uuid.to_string()
    )),
    column!("admin_up", "Autostart", Bool, "Desired state of instance", |_, _, instance| {
        flag(instance.admin_state == AdminState::Up)
    }),
    column!(
        "admin_state_source",
        "InstanceStateSource",
        Text,
        "Who last changed the desired state of the instance",
        // A shutdown from inside the guest shows in the status and never changes the desired state.
        |_, _, _| text("admin")
    ),
    column!(
        "disks_active",
        "DisksActive",
        Bool,
        "Desired state of instance disks",
        |_, _, instance| {
            // The disks are active from the start of the guest until it stops.
            flag(instance.admin_state == AdminState::Up)
        }
    ),
    column!(
        "forthcoming",
        "Forthcoming",
        Bool,
        "whether the Instance is forthcoming",
        |_, _, instance| flag(instance.forthcoming.is_some())
    ),
    column!(
        "pnode.group",
        "PrimaryNodeGroup",
        Text,
        "Primary node's group",
        |state, _, instance| { primary_group(state, instance, |group| group.name.to_string()) }
    ),
    column!(
        "pnode.group.uuid",
        "PrimaryNodeGroupUUID",
        Text,
        "Primary node's group UUID",
        |state, _, instance| primary_group(state, instance, |group| group.uuid.to_string())
    ),
    column!(
        "snodes.group",
        "SecondaryNodesGroups",
        Other,
        "Node groups of secondary nodes",
        |state, _, instance| list_secondary_groups(state, instance, |group| group.name.to_string())
    ),
    column!(
        "snodes.group.uuid",
        "SecondaryNodesGroupsUUID",
        Other,
        "Node group UUIDs of secondary nodes",
        |state, _, instance| list_secondary_groups(state, instance, |group| group.uuid.to_string())
    ),
    column!("console", "Console", Other, "Instance console information", console),
];

const STATUS_DOC: &str = "Instance status; \"running\" if instance is set to be running and \
    actually is, \"ADMIN_down\" if instance is stopped and is not running, \"ERROR_wrongnode\" \
    if instance running, but not on its designated primary node, \"ERROR_up\" if instance \
    should be stopped, but is actually running, \"ERROR_down\" if instance should run, but \
    doesn't, \"ERROR_nodedown\" if instance's primary node is down, \"ERROR_nodeoffline\" if \
    instance's primary node is marked offline, \"ADMIN_offline\" if instance is offline and \
    does not use dynamic resources";
