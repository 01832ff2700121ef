//! The routes of API version 2, which is Ganeti's remote API.

use gantry_model::query::Resource;

use super::{Argument, ArgumentKind, Mode, Permission, REASON, Route, argument, job, route};
use crate::auth::rights::Right;
use crate::v2::{adjust, cluster, jobs, objects};

pub(super) const ALL: &[fn() -> Vec<Route>] = &[
    cluster_routes,
    node_routes,
    instance_routes,
    instance_action_routes,
    group_routes,
    network_routes,
    job_routes,
    tag_routes,
];

const LIST: Permission = Permission::Cluster(Right::List);
const READ: Permission = Permission::Cluster(Right::Read);
const WRITE: Permission = Permission::Cluster(Right::Write);

/// The tag opcodes use the field `name` for every kind of object.
const TAG_OWNER_RENAMES: &[(&str, &str)] = &[
    ("node_name", "name"),
    ("instance_name", "name"),
    ("group_name", "name"),
    ("network_name", "name"),
];

const LIST_INSTANCE: Permission = Permission::Instance(Right::List);
const OPERATE: Permission = Permission::Instance(Right::Operate);

const fn flag(name: &'static str, field: &'static str) -> Argument {
    argument(name, ArgumentKind::Flag, "").sets(field)
}

const fn text(name: &'static str) -> Argument {
    argument(name, ArgumentKind::Text, "").sets(name)
}

const BULK: Argument =
    argument("bulk", ArgumentKind::Flag, "Whole objects instead of their names.");
const FIELDS: Argument = argument("fields", ArgumentKind::Text, "Separated by commas.");
const DRY_RUN: Argument = flag("dry-run", "dry_run");
const FORCE: Argument = flag("force", "force");
const NO_REMEMBER: Argument = flag("no_remember", "no_remember");

fn cluster_routes() -> Vec<Route> {
    vec![
        route(
            "GET /",
            Permission::Login,
            "Null; browsers get the web interface",
            cluster::respond_with_null,
        ),
        route("GET /2", Permission::Login, "Null", cluster::respond_with_null),
        route("GET /version", Permission::Login, "The number 2", cluster::show_version),
        route(
            "GET /2/features",
            Permission::Login,
            "The forms of requests that work",
            cluster::list_features,
        ),
        route("GET /2/info", LIST, "The settings of the cluster", cluster::show_info),
        route("GET /2/os", LIST, "The operating systems", cluster::list_os).with_arguments(&[BULK]),
        job("PUT /2/redistribute-config", "OP_CLUSTER_REDIST_CONF", "Run the update hooks"),
        job("PUT /2/modify", "OP_CLUSTER_SET_PARAMS", "Change the cluster"),
    ]
}

fn node_routes() -> Vec<Route> {
    let storage = [text("storage_type"), text("name")];
    vec![
        route("GET /2/nodes", LIST, "List nodes", |call| objects::list(call, Resource::Node))
            .with_arguments(&[BULK]),
        route("GET /2/nodes/{node_name}", LIST, "Show a node", |call| {
            objects::show(call, Resource::Node)
        }),
        route("GET /2/nodes/{node_name}/role", LIST, "Show its role", objects::show_role),
        job("PUT /2/nodes/{node_name}/role", "OP_NODE_SET_PARAMS", "Set its role")
            .with_arguments(&[FORCE, flag("auto-promote", "auto_promote")])
            .without_body()
            .with_adjustment(adjust::set_role_flags),
        job("POST /2/nodes/{node_name}/powercycle", "OP_NODE_POWERCYCLE", "Reset it")
            .with_arguments(&[FORCE]),
        job("POST /2/nodes/{node_name}/evacuate", "OP_NODE_EVACUATE", "Empty it")
            .with_arguments(&[DRY_RUN]),
        job("POST /2/nodes/{node_name}/migrate", "OP_NODE_MIGRATE", "Migrate its instances")
            .with_arguments(&[flag("live", "live"), text("mode")]),
        job("POST /2/nodes/{node_name}/modify", "OP_NODE_SET_PARAMS", "Change it"),
        job("GET /2/nodes/{node_name}/storage", "OP_NODE_QUERY_STORAGE", "List its storage")
            .with_arguments(&[text("storage_type"), text("output_fields")])
            .without_body()
            .with_adjustment(adjust::adapt_storage_query),
        job("PUT /2/nodes/{node_name}/storage/modify", "OP_NODE_MODIFY_STORAGE", "Change a unit")
            .with_arguments(&storage)
            .with_arguments(&[flag("allocatable", "allocatable")])
            .without_body()
            .with_adjustment(adjust::adapt_storage_change),
        job("PUT /2/nodes/{node_name}/storage/repair", "OP_REPAIR_NODE_STORAGE", "Repair a unit")
            .with_arguments(&storage)
            .without_body(),
    ]
}

fn instance_routes() -> Vec<Route> {
    vec![
        route("GET /2/instances", Permission::Login, "List instances", objects::list_instances)
            .with_arguments(&[BULK]),
        job("POST /2/instances", "OP_INSTANCE_CREATE", "Create an instance")
            .with_arguments(&[DRY_RUN])
            .with_renames(adjust::CREATE_RENAMES)
            .with_adjustment(adjust::adapt_instance_creation),
        job("POST /2/instances-multi-alloc", "OP_INSTANCE_MULTI_ALLOC", "Create several")
            .with_arguments(&[DRY_RUN])
            .with_adjustment(adjust::adapt_multi_alloc),
        route("GET /2/instances/{instance_name}", LIST_INSTANCE, "Show it", |call| {
            objects::show(call, Resource::Instance)
        }),
        job("DELETE /2/instances/{instance_name}", "OP_INSTANCE_REMOVE", "Remove it")
            .with_arguments(&[DRY_RUN]),
        job("GET /2/instances/{instance_name}/info", "OP_INSTANCE_QUERY_DATA", "Query its details")
            .requires(Permission::Instance(Right::Read))
            .with_arguments(&[flag("static", "static")])
            .without_body()
            .with_adjustment(adjust::adapt_instance_info),
        route(
            "GET /2/instances/{instance_name}/console",
            Permission::Instance(Right::Read),
            "Show the way to its console",
            objects::show_console,
        ),
        job("POST /2/instances/{instance_name}/reboot", "OP_INSTANCE_REBOOT", "Reboot it")
            .requires(OPERATE)
            .with_arguments(&[
                text("type").sets("reboot_type"),
                flag("ignore_secondaries", "ignore_secondaries"),
                DRY_RUN,
            ])
            .with_defaults(&[("reboot_type", "hard")]),
        job("PUT /2/instances/{instance_name}/startup", "OP_INSTANCE_STARTUP", "Start it")
            .requires(OPERATE)
            .with_arguments(&[FORCE, NO_REMEMBER, DRY_RUN])
            .without_body(),
        job("PUT /2/instances/{instance_name}/shutdown", "OP_INSTANCE_SHUTDOWN", "Stop it")
            .requires(OPERATE)
            .with_arguments(&[NO_REMEMBER, DRY_RUN]),
        route(
            "POST /2/instances/{instance_name}/reinstall",
            WRITE,
            "Reinstall it",
            adjust::reinstall,
        )
        .with_arguments(&[
            REASON,
            argument("os", ArgumentKind::Text, ""),
            argument("nostartup", ArgumentKind::Flag, ""),
        ]),
    ]
}

fn instance_action_routes() -> Vec<Route> {
    vec![
        job(
            "POST /2/instances/{instance_name}/replace-disks",
            "OP_INSTANCE_REPLACE_DISKS",
            "Replace replicas",
        )
        .with_arguments(&[text("mode"), text("disks"), text("remote_node"), text("iallocator")])
        .with_adjustment(adjust::adapt_disk_list),
        job(
            "PUT /2/instances/{instance_name}/activate-disks",
            "OP_INSTANCE_ACTIVATE_DISKS",
            "Activate its disks",
        )
        .with_arguments(&[flag("ignore_size", "ignore_size")])
        .without_body(),
        job(
            "PUT /2/instances/{instance_name}/deactivate-disks",
            "OP_INSTANCE_DEACTIVATE_DISKS",
            "Deactivate its disks",
        )
        .with_arguments(&[FORCE])
        .without_body(),
        job(
            "POST /2/instances/{instance_name}/recreate-disks",
            "OP_INSTANCE_RECREATE_DISKS",
            "Create lost disks again",
        ),
        job(
            "POST /2/instances/{instance_name}/disk/{disk}/grow",
            "OP_INSTANCE_GROW_DISK",
            "Grow a disk",
        ),
        route(
            "PUT /2/instances/{instance_name}/prepare-export",
            WRITE,
            "Prepare an export",
            adjust::prepare_export,
        )
        .with_arguments(&[REASON, argument("mode", ArgumentKind::Text, "")]),
        job("PUT /2/instances/{instance_name}/export", "OP_BACKUP_EXPORT", "Export it")
            .with_renames(&[("destination", "target_node")]),
        job("DELETE /2/instances/{instance_name}/export", "OP_BACKUP_REMOVE", "Remove its export"),
        job("PUT /2/instances/{instance_name}/migrate", "OP_INSTANCE_MIGRATE", "Migrate it"),
        job("PUT /2/instances/{instance_name}/failover", "OP_INSTANCE_FAILOVER", "Fail it over"),
        job("PUT /2/instances/{instance_name}/rename", "OP_INSTANCE_RENAME", "Rename it"),
        job("PUT /2/instances/{instance_name}/modify", "OP_INSTANCE_SET_PARAMS", "Change it")
            .with_renames(&[("custom_beparams", "beparams"), ("custom_hvparams", "hvparams")])
            .with_adjustment(adjust::adapt_usb_devices),
    ]
}

fn group_routes() -> Vec<Route> {
    let renames = &[
        ("custom_ndparams", "ndparams"),
        ("custom_ipolicy", "ipolicy"),
        ("custom_diskparams", "diskparams"),
    ];
    vec![
        route("GET /2/groups", LIST, "List groups", |call| objects::list(call, Resource::Group))
            .with_arguments(&[BULK]),
        job("POST /2/groups", "OP_GROUP_ADD", "Create a group")
            .with_arguments(&[DRY_RUN])
            .with_renames(&[("name", "group_name")]),
        route("GET /2/groups/{group_name}", LIST, "Show it", |call| {
            objects::show(call, Resource::Group)
        }),
        job("DELETE /2/groups/{group_name}", "OP_GROUP_REMOVE", "Remove it")
            .with_arguments(&[DRY_RUN])
            .without_body(),
        job("PUT /2/groups/{group_name}/modify", "OP_GROUP_SET_PARAMS", "Change it")
            .with_renames(renames),
        job("PUT /2/groups/{group_name}/rename", "OP_GROUP_RENAME", "Rename it")
            .with_arguments(&[DRY_RUN]),
        job("PUT /2/groups/{group_name}/assign-nodes", "OP_GROUP_ASSIGN_NODES", "Add nodes to it")
            .with_arguments(&[DRY_RUN, FORCE]),
    ]
}

fn network_routes() -> Vec<Route> {
    vec![
        route("GET /2/networks", LIST, "List networks", |call| {
            objects::list(call, Resource::Network)
        })
        .with_arguments(&[BULK]),
        job("POST /2/networks", "OP_NETWORK_ADD", "Create a network")
            .with_arguments(&[DRY_RUN])
            .with_renames(&[("name", "network_name")]),
        route("GET /2/networks/{network_name}", LIST, "Show it", |call| {
            objects::show(call, Resource::Network)
        }),
        job("DELETE /2/networks/{network_name}", "OP_NETWORK_REMOVE", "Remove it")
            .with_arguments(&[DRY_RUN]),
        job("PUT /2/networks/{network_name}/connect", "OP_NETWORK_CONNECT", "Connect a group")
            .with_arguments(&[DRY_RUN]),
        job("PUT /2/networks/{network_name}/disconnect", "OP_NETWORK_DISCONNECT", "Disconnect it")
            .with_arguments(&[DRY_RUN]),
        job("PUT /2/networks/{network_name}/rename", "OP_NETWORK_RENAME", "Rename it")
            .with_arguments(&[DRY_RUN]),
        job("PUT /2/networks/{network_name}/modify", "OP_NETWORK_SET_PARAMS", "Change it"),
    ]
}

fn job_routes() -> Vec<Route> {
    vec![
        route("GET /2/jobs", LIST, "List jobs", |call| objects::list(call, Resource::Job))
            .with_arguments(&[BULK]),
        route("GET /2/jobs/{job_id}", Permission::Login, "Show a job", jobs::show),
        route("DELETE /2/jobs/{job_id}", WRITE, "Cancel it", jobs::cancel),
        route(
            "GET /2/jobs/{job_id}/wait",
            Permission::Login,
            "Wait for a change of it",
            jobs::wait,
        )
        .with_mode(Mode::LongPoll),
        route("GET /2/filters", LIST, "List job filters", |call| {
            objects::list(call, Resource::Filter)
        })
        .with_arguments(&[BULK]),
        route("POST /2/filters", WRITE, "Add a filter", jobs::set_filter),
        route("GET /2/filters/{uuid}", LIST, "Show it", |call| {
            objects::show(call, Resource::Filter)
        }),
        route("PUT /2/filters/{uuid}", WRITE, "Replace it", jobs::set_filter),
        route("DELETE /2/filters/{uuid}", WRITE, "Remove it", jobs::remove_filter),
        route("GET /2/query/{resource}", READ, "Query a table", cluster::query)
            .with_arguments(&[FIELDS]),
        route("PUT /2/query/{resource}", READ, "Query it with a filter", cluster::query)
            .with_arguments(&[FIELDS]),
        route("GET /2/query/{resource}/fields", LIST, "List its fields", cluster::list_fields)
            .with_arguments(&[FIELDS]),
    ]
}

fn tag_routes() -> Vec<Route> {
    macro_rules! tags {
        ($path:literal, $kind:literal, $resource:ident, $permission:expr) => {{
            let change = |request, op_id, summary| {
                job(request, op_id, summary)
                    .with_arguments(&[
                        argument("tag", ArgumentKind::Texts, "").sets("tags"),
                        DRY_RUN,
                    ])
                    .with_constants(&[("kind", $kind)])
                    .with_renames(TAG_OWNER_RENAMES)
                    .without_body()
                    .with_adjustment(adjust::allow_no_tags)
            };
            [
                route(concat!("GET ", $path), $permission, "List its tags", |call| {
                    objects::list_tags(call, Resource::$resource)
                }),
                change(concat!("PUT ", $path), "OP_TAGS_SET", "Add tags"),
                change(concat!("DELETE ", $path), "OP_TAGS_DEL", "Remove tags"),
            ]
        }};
    }
    let routes = [
        tags!("/2/tags", "cluster", Cluster, LIST),
        tags!("/2/nodes/{node_name}/tags", "node", Node, LIST),
        tags!("/2/instances/{instance_name}/tags", "instance", Instance, LIST_INSTANCE),
        tags!("/2/groups/{group_name}/tags", "nodegroup", Group, LIST),
        tags!("/2/networks/{network_name}/tags", "network", Network, LIST),
    ];
    routes.into_iter().flatten().collect()
}
