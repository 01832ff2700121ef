//! The routes of API version 3.

use gantry_model::query::Resource::{Group, Instance, Network, Node};

use super::{
    Argument, ArgumentKind, Mode, Permission, REASON, Route, argument, job, route, route_with_body,
};
use crate::auth::rights::Level;
use crate::v3::content::Content;
use crate::v3::{cluster, console, events, jobs, lists, openapi, session, usage};

pub(super) const ALL: &[fn() -> Vec<Route>] = &[
    login_routes,
    cluster_routes,
    instance_routes,
    instance_action_routes,
    node_routes,
    group_routes,
    network_routes,
    job_routes,
];

const READ: Permission = Permission::Cluster(Level::Read);
const WRITE: Permission = Permission::Cluster(Level::Write);
const READ_INSTANCE: Permission = Permission::Instance(Level::Read);
const READ_SOME: Permission = Permission::SomeInstances(Level::Read);
const OPERATE: Permission = Permission::Instance(Level::Operate);

pub(super) const PLAN: Argument =
    argument("plan", ArgumentKind::Flag, "Answer with what the job would do, and submit nothing.");
const FIELDS: Argument =
    argument("fields", ArgumentKind::Text, "The fields of the answer, separated by commas.");
const PERIOD: Argument = argument("period", ArgumentKind::Text, "`hour` (the default) or `day`.");
const PAGE: &[Argument] = &[
    argument(
        "filter",
        ArgumentKind::Text,
        r#"A condition in JSON, such as `["==","status","running"]`."#,
    ),
    argument("limit", ArgumentKind::Number, "Items on a page, from 1 to 1000; the default is 100."),
    argument("after", ArgumentKind::Text, "The value of `next` on the page before."),
];
const LIST: &[Argument] = &[
    FIELDS,
    argument(
        "search",
        ArgumentKind::Text,
        "A part of a name, or a tag; for instances also a node or address.",
    ),
];

/// The tag opcodes use the field `name` for every kind of object.
pub(super) const TAG_OWNER_RENAMES: &[(&str, &str)] = &[
    ("node_name", "name"),
    ("instance_name", "name"),
    ("group_name", "name"),
    ("network_name", "name"),
];

fn login_routes() -> Vec<Route> {
    let callback_arguments =
        ["code", "state", "error", "error_description", "iss", "session_state", "scope"]
            .map(|name| argument(name, ArgumentKind::Text, "From the provider."));
    vec![
        route("GET /3/session", Permission::Nothing, "Show who is logged in", session::show),
        route_with_body(
            "POST /3/session",
            Permission::Nothing,
            "Log in, and get a cookie",
            session::open,
        ),
        route("DELETE /3/session", Permission::Nothing, "Log out", session::close)
            .returns(Content::Empty),
        route(
            "GET /3/oidc/start",
            Permission::Nothing,
            "Go to the provider",
            session::start_oidc_login,
        )
        .with_mode(Mode::SingleSignOn)
        .returns(Content::Redirect),
        route(
            "GET /3/oidc/callback",
            Permission::Nothing,
            "Come back from it",
            session::complete_oidc_login,
        )
        .with_arguments(&callback_arguments)
        .with_mode(Mode::SingleSignOn)
        .returns(Content::Redirect),
    ]
}

fn cluster_routes() -> Vec<Route> {
    let event_arguments = [
        argument(
            "after",
            ArgumentKind::Text,
            "An id to resume after, as in the header `Last-Event-ID`.",
        ),
        argument(
            "types",
            ArgumentKind::Text,
            "Only these of job, instance, node, group, network, cluster.",
        ),
    ];
    vec![
        route("GET /3/openapi.json", Permission::Login, "This document", openapi::show),
        route("GET /3/cluster", READ, "Show the cluster", cluster::show),
        job("PATCH /3/cluster", "OP_CLUSTER_SET_PARAMS", "Change the cluster"),
        route("GET /3/health", READ, "List problems, with their remedies", cluster::show_health),
        route("GET /3/os", READ, "List operating systems and images", cluster::list_os),
        route("GET /3/usage", READ, "Show how busy each node is", usage::list_node_loads),
        route("GET /3/events", READ_SOME, "Follow what happens", events::follow)
            .with_arguments(&event_arguments)
            .returns(Content::Events),
        route("GET /metrics", READ, "Get metrics for Prometheus", crate::metrics::show)
            .returns(Content::Text),
    ]
}

fn instance_routes() -> Vec<Route> {
    vec![
        route("GET /3/instances", READ_SOME, "List instances", |call| {
            lists::list_page(call, Instance)
        })
        .with_arguments(LIST)
        .with_arguments(PAGE)
        .returns(Content::Rows(Instance)),
        job("POST /3/instances", "OP_INSTANCE_CREATE", "Create an instance"),
        route("GET /3/instances/{instance_name}", READ_INSTANCE, "Show an instance", |call| {
            lists::show(call, Instance)
        })
        .with_arguments(&[FIELDS])
        .returns(Content::Row(Instance)),
        job("PATCH /3/instances/{instance_name}", "OP_INSTANCE_SET_PARAMS", "Change it"),
        job(
            "DELETE /3/instances/{instance_name}",
            "OP_INSTANCE_REMOVE",
            "Remove it with its disks",
        ),
        route(
            "GET /3/instances/{instance_name}/usage",
            READ_INSTANCE,
            "Show what it has used",
            usage::show_instance_history,
        )
        .with_arguments(&[PERIOD]),
        route(
            "GET /3/instances/{instance_name}/serial",
            OPERATE,
            "Use its serial console",
            console::open_serial,
        )
        .returns(Content::WebSocket),
        route(
            "GET /3/instances/{instance_name}/display",
            OPERATE,
            "Use its VNC display",
            console::open_display,
        )
        .returns(Content::WebSocket),
    ]
}

fn instance_action_routes() -> Vec<Route> {
    let tags = |route: Route| {
        route.with_constants(&[("kind", "instance")]).with_renames(TAG_OWNER_RENAMES)
    };
    vec![
        job("POST /3/instances/{instance_name}/start", "OP_INSTANCE_STARTUP", "Start it")
            .requires(OPERATE),
        job("POST /3/instances/{instance_name}/stop", "OP_INSTANCE_SHUTDOWN", "Stop it")
            .requires(OPERATE),
        job("POST /3/instances/{instance_name}/reboot", "OP_INSTANCE_REBOOT", "Reboot it")
            .requires(OPERATE)
            .with_defaults(&[("reboot_type", "hard")]),
        job("POST /3/instances/{instance_name}/migrate", "OP_INSTANCE_MIGRATE", "Migrate it"),
        job("POST /3/instances/{instance_name}/failover", "OP_INSTANCE_FAILOVER", "Fail it over"),
        job("POST /3/instances/{instance_name}/move", "OP_INSTANCE_MOVE", "Copy it to a node"),
        job("POST /3/instances/{instance_name}/clone", "OP_INSTANCE_CLONE", "Clone it"),
        job("POST /3/instances/{instance_name}/rename", "OP_INSTANCE_RENAME", "Rename it"),
        job("POST /3/instances/{instance_name}/reinstall", "OP_INSTANCE_REINSTALL", "Reinstall it"),
        job("POST /3/instances/{instance_name}/grow-disk", "OP_INSTANCE_GROW_DISK", "Grow a disk"),
        job(
            "POST /3/instances/{instance_name}/replace-disks",
            "OP_INSTANCE_REPLACE_DISKS",
            "Replace replicas",
        ),
        job(
            "POST /3/instances/{instance_name}/snapshots",
            "OP_INSTANCE_TAKE_SNAPSHOT",
            "Take a snapshot",
        ),
        tags(job("POST /3/instances/{instance_name}/add-tags", "OP_TAGS_SET", "Add tags")),
        tags(job("POST /3/instances/{instance_name}/remove-tags", "OP_TAGS_DEL", "Remove tags")),
    ]
}

fn node_routes() -> Vec<Route> {
    vec![
        route("GET /3/nodes", READ, "List nodes", |call| lists::list_page(call, Node))
            .with_arguments(LIST)
            .with_arguments(PAGE)
            .returns(Content::Rows(Node)),
        route("GET /3/nodes/{node_name}", READ, "Show a node", |call| lists::show(call, Node))
            .with_arguments(&[FIELDS])
            .returns(Content::Row(Node)),
        job("PATCH /3/nodes/{node_name}", "OP_NODE_SET_PARAMS", "Change it"),
        job("POST /3/nodes/{node_name}/evacuate", "OP_NODE_EVACUATE", "Move its instances away"),
        route(
            "GET /3/nodes/{node_name}/usage",
            READ,
            "Show what it has used",
            usage::show_node_history,
        )
        .with_arguments(&[PERIOD]),
    ]
}

fn group_routes() -> Vec<Route> {
    vec![
        route("GET /3/groups", READ, "List node groups", |call| lists::list_page(call, Group))
            .with_arguments(LIST)
            .with_arguments(PAGE)
            .returns(Content::Rows(Group)),
        job("POST /3/groups", "OP_GROUP_ADD", "Create a node group"),
        route("GET /3/groups/{group_name}", READ, "Show a node group", |call| {
            lists::show(call, Group)
        })
        .with_arguments(&[FIELDS])
        .returns(Content::Row(Group)),
        job("PATCH /3/groups/{group_name}", "OP_GROUP_SET_PARAMS", "Change it"),
        job("DELETE /3/groups/{group_name}", "OP_GROUP_REMOVE", "Remove it"),
        job("POST /3/groups/{group_name}/assign-nodes", "OP_GROUP_ASSIGN_NODES", "Add nodes to it"),
        route("GET /3/groups/{group_name}/balance", READ, "Propose moves", cluster::balance),
    ]
}

fn network_routes() -> Vec<Route> {
    vec![
        route("GET /3/networks", READ, "List networks", |call| lists::list_page(call, Network))
            .with_arguments(LIST)
            .with_arguments(PAGE)
            .returns(Content::Rows(Network)),
        job("POST /3/networks", "OP_NETWORK_ADD", "Create a network"),
        route("GET /3/networks/{network_name}", READ, "Show a network", |call| {
            lists::show(call, Network)
        })
        .with_arguments(&[FIELDS])
        .returns(Content::Row(Network)),
        job("PATCH /3/networks/{network_name}", "OP_NETWORK_SET_PARAMS", "Change it"),
        job("DELETE /3/networks/{network_name}", "OP_NETWORK_REMOVE", "Remove it"),
        job("POST /3/networks/{network_name}/connect", "OP_NETWORK_CONNECT", "Connect a group"),
        job("POST /3/networks/{network_name}/disconnect", "OP_NETWORK_DISCONNECT", "Disconnect it"),
    ]
}

fn job_routes() -> Vec<Route> {
    vec![
        route("GET /3/jobs", Permission::Login, "List jobs, newest first", jobs::list_page)
            .with_arguments(PAGE),
        route_with_body("POST /3/jobs", WRITE, "Submit a job of any opcodes", jobs::submit)
            .with_arguments(&[REASON, PLAN])
            .returns(Content::Submitted),
        route("GET /3/jobs/{job_id}", Permission::Login, "Show a job", jobs::show),
        route("DELETE /3/jobs/{job_id}", WRITE, "Cancel it", jobs::cancel),
        route(
            "GET /3/jobs/{job_id}/events",
            Permission::Login,
            "Follow it to its end",
            jobs::follow,
        )
        .returns(Content::Events),
    ]
}
