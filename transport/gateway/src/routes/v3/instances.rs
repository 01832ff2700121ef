//! The routes for instances and their devices.

use super::{
    AFTER, LIMIT, MANAGE, MANAGE_SOME, OPERATE, PERIOD, READ_INSTANCE, READ_SOME, WRITE, choice,
    operation,
};
use crate::routes::{Argument, ArgumentKind, Mode, Route, argument};
use crate::v3::content::Content;
use crate::v3::{bin, console, devices, history, instances, replicas, snapshots, usage};

const PURGE: Argument =
    argument("purge", ArgumentKind::Flag, "Bypass the bin, and delete the data at once.");

const INSTANCE_LIST: &[Argument] = &[
    argument(
        "search",
        ArgumentKind::Text,
        "Words that are each part of its name or node, or a tag, project or address.",
    ),
    choice::<gantry_api::InstanceStatus>("status", "Only the instances with this status."),
    argument("node", ArgumentKind::Text, "Only those that this node runs."),
    argument("project", ArgumentKind::Text, "Only those of this project."),
    argument("tag", ArgumentKind::Text, "Only those with this tag."),
    choice::<gantry_api::InstanceOrder>(
        "sort",
        "The default is `name`. With any other, changes can shift the pages.",
    ),
    argument("descending", ArgumentKind::Flag, "Reverses the order."),
    LIMIT,
    AFTER,
];

pub(super) fn instance_routes() -> Vec<Route> {
    vec![
        operation("list_instances", "GET /3/instances", READ_SOME)
            .summary("List instances")
            .answers(instances::list)
            .with_arguments(INSTANCE_LIST),
        operation("create_instance", "POST /3/instances", MANAGE_SOME)
            .summary("Create an instance")
            .submits(instances::create),
        operation("get_instance", "GET /3/instances/{instance_name}", READ_INSTANCE)
            .summary("Show an instance")
            .answers(instances::show),
        operation("update_instance", "PATCH /3/instances/{instance_name}", MANAGE)
            .summary("Change an instance")
            .submits(instances::update),
        operation("delete_instance", "DELETE /3/instances/{instance_name}", MANAGE)
            .summary("Put an instance into the bin")
            .submits(instances::delete)
            .with_arguments(&[PURGE]),
        operation(
            "get_instance_history",
            "GET /3/instances/{instance_name}/history",
            READ_INSTANCE,
        )
        .summary("List its latest changes, newest first")
        .answers(history::of_instance)
        .with_arguments(&[LIMIT]),
        operation("get_instance_usage", "GET /3/instances/{instance_name}/usage", READ_INSTANCE)
            .summary("Show what it has used")
            .answers(usage::show_instance_history)
            .with_arguments(&[PERIOD]),
        operation("open_serial_console", "GET /3/instances/{instance_name}/serial", OPERATE)
            .summary("Use its serial console")
            .answers(console::open_serial)
            .returns(Content::WebSocket),
        operation("open_display", "GET /3/instances/{instance_name}/display", OPERATE)
            .summary("Use its VNC display")
            .answers(console::open_display)
            .returns(Content::WebSocket),
    ]
}

pub(super) fn instance_action_routes() -> Vec<Route> {
    vec![
        operation("start_instance", "POST /3/instances/{instance_name}/start", OPERATE)
            .summary("Start an instance")
            .submits(instances::start),
        operation("stop_instance", "POST /3/instances/{instance_name}/stop", OPERATE)
            .summary("Stop an instance")
            .submits(instances::stop)
            .with_mode(Mode::Urgent),
        operation("suspend_instance", "POST /3/instances/{instance_name}/suspend", WRITE)
            .summary("Save the memory of an instance to disk, and stop it")
            .submits(instances::suspend),
        operation("reboot_instance", "POST /3/instances/{instance_name}/reboot", OPERATE)
            .summary("Stop an instance and start it again")
            .submits(instances::reboot),
        operation("reinstall_instance", "POST /3/instances/{instance_name}/reinstall", MANAGE)
            .summary("Reinstall an instance")
            .submits(instances::reinstall),
        operation("migrate_instance", "POST /3/instances/{instance_name}/migrate", WRITE)
            .summary("Move an instance to another node")
            .submits(instances::migrate),
        operation("fail_over_instance", "POST /3/instances/{instance_name}/failover", WRITE)
            .summary("Restart an instance on another node")
            .submits(instances::fail_over),
        operation("clone_instance", "POST /3/instances/{instance_name}/clone", WRITE)
            .summary("Clone an instance")
            .submits(instances::clone),
        operation("rename_instance", "POST /3/instances/{instance_name}/rename", WRITE)
            .summary("Rename an instance")
            .submits(instances::rename),
    ]
}

pub(super) fn disk_routes() -> Vec<Route> {
    vec![
        operation("list_disks", "GET /3/instances/{instance_name}/disks", READ_INSTANCE)
            .summary("List disks")
            .answers(devices::list_disks),
        operation("add_disk", "POST /3/instances/{instance_name}/disks", MANAGE)
            .summary("Add a disk")
            .submits(devices::add_disk),
        operation("get_disk", "GET /3/instances/{instance_name}/disks/{disk}", READ_INSTANCE)
            .summary("Show a disk")
            .shows(devices::show_disk),
        operation("grow_disk", "PATCH /3/instances/{instance_name}/disks/{disk}", MANAGE)
            .summary("Grow a disk")
            .submits(devices::grow_disk),
        operation("delete_disk", "DELETE /3/instances/{instance_name}/disks/{disk}", MANAGE)
            .summary("Put a disk into the bin")
            .submits(devices::delete_disk)
            .with_arguments(&[PURGE]),
        operation("activate_disks", "POST /3/instances/{instance_name}/activate-disks", WRITE)
            .summary("Reconnect the replicas")
            .submits(devices::activate_disks),
        operation("replace_disks", "POST /3/instances/{instance_name}/replace-disks", WRITE)
            .summary("Replace replicas")
            .submits(devices::replace_disks),
    ]
}

pub(super) fn interface_routes() -> Vec<Route> {
    vec![
        operation("list_interfaces", "GET /3/instances/{instance_name}/interfaces", READ_INSTANCE)
            .summary("List interfaces")
            .answers(devices::list_interfaces),
        operation("add_interface", "POST /3/instances/{instance_name}/interfaces", MANAGE)
            .summary("Add an interface")
            .submits(devices::add_interface),
        operation(
            "get_interface",
            "GET /3/instances/{instance_name}/interfaces/{interface}",
            READ_INSTANCE,
        )
        .summary("Show an interface")
        .shows(devices::show_interface),
        operation(
            "update_interface",
            "PATCH /3/instances/{instance_name}/interfaces/{interface}",
            WRITE,
        )
        .summary("Change an interface")
        .submits(devices::update_interface),
        operation(
            "delete_interface",
            "DELETE /3/instances/{instance_name}/interfaces/{interface}",
            MANAGE,
        )
        .summary("Remove an interface")
        .submits(devices::delete_interface),
    ]
}

pub(super) fn snapshot_routes() -> Vec<Route> {
    vec![
        operation("list_snapshots", "GET /3/instances/{instance_name}/snapshots", READ_INSTANCE)
            .summary("List snapshots")
            .answers(snapshots::list),
        operation("create_snapshot", "POST /3/instances/{instance_name}/snapshots", MANAGE)
            .summary("Take a snapshot")
            .submits(snapshots::create),
        operation(
            "get_snapshot",
            "GET /3/instances/{instance_name}/snapshots/{snapshot_name}",
            READ_INSTANCE,
        )
        .summary("Show a snapshot")
        .shows(snapshots::show),
        operation(
            "revert_snapshot",
            "POST /3/instances/{instance_name}/snapshots/{snapshot_name}/revert",
            MANAGE,
        )
        .summary("Revert a stopped instance")
        .submits(snapshots::revert),
        operation(
            "delete_snapshot",
            "DELETE /3/instances/{instance_name}/snapshots/{snapshot_name}",
            MANAGE,
        )
        .summary("Remove a snapshot")
        .submits(snapshots::delete),
    ]
}

pub(super) fn replica_routes() -> Vec<Route> {
    vec![
        operation("get_replica", "GET /3/instances/{instance_name}/replica", READ_INSTANCE)
            .summary("Show the replica of local disks")
            .shows(replicas::show),
        operation("update_replica", "PATCH /3/instances/{instance_name}/replica", WRITE)
            .summary("Add or change the replica of local disks")
            .submits(replicas::update),
        operation("delete_replica", "DELETE /3/instances/{instance_name}/replica", WRITE)
            .summary("Delete the replica")
            .submits(replicas::delete),
        operation("replicate_instance", "POST /3/instances/{instance_name}/replicate", WRITE)
            .summary("Update the replica now")
            .submits(replicas::replicate),
        operation("delete_old_disks", "DELETE /3/instances/{instance_name}/old-disks", WRITE)
            .summary("Delete the disks that a failover has left")
            .submits(replicas::drop_old_disks),
    ]
}

pub(super) fn bin_routes() -> Vec<Route> {
    vec![
        operation("list_bin", "GET /3/bin", READ_SOME)
            .summary("List deleted instances and disks")
            .answers(bin::list),
        operation("get_bin_entry", "GET /3/bin/{entry_uuid}", READ_SOME)
            .summary("Show a deleted instance or disk")
            .answers(bin::show),
        operation("restore_bin_entry", "POST /3/bin/{entry_uuid}/restore", MANAGE_SOME)
            .summary("Bring it back")
            .submits(bin::restore),
        operation("purge_bin_entry", "DELETE /3/bin/{entry_uuid}", MANAGE_SOME)
            .summary("Delete it for good")
            .submits(bin::purge),
    ]
}
