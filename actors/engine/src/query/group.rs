//! Query fields of node groups.

use std::sync::Arc;

use gantry_model::config::{DISK_PARAMETERS, Defaults, Instance, NodeGroup, NodeOverrides};
use gantry_model::params::InheritedOverrides;
use gantry_model::query::{Cell, FieldKind, TableCursor, unique_nice_key};
use serde_json::{Value, json};

use super::column::{
    Column, Columns, LiveData, Names, column, count, list, number, sorted_names, text,
};
use super::page::{Row, Rows, last_key};
use crate::state::{ClusterState, not_found_fault};

pub(super) fn rows<'a>(
    state: &'a ClusterState,
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, NodeGroup> {
    if names.is_empty() {
        let groups = state.groups.values().map(Arc::as_ref);
        let rank = |group: &'a NodeGroup| unique_nice_key(group.name.as_str());
        return Rows::sorted(groups, last_key(from).map(unique_nice_key), rank, |group| {
            group.name.to_string()
        });
    }
    Rows::by_name(names, from, |(_, name)| {
        let found = name.parse().ok().and_then(|name| state.find_group(&name).ok());
        found.map(|group| Row::Found(group.as_ref())).ok_or_else(|| not_found_fault("Group", name))
    })
}

fn primary_instances<'a>(
    state: &'a ClusterState,
    live: LiveData<'a>,
    group: &NodeGroup,
) -> impl Iterator<Item = &'a Arc<Instance>> {
    let by_node = state
        .nodes_in(group.uuid)
        .filter_map(move |node| live.instances_by_node.get(state, node.uuid));
    by_node.flat_map(|on_node| &on_node.primary)
}

fn defaults_cell(
    state: &ClusterState,
    group: &NodeGroup,
    value: impl Fn(Defaults<'_>) -> Value,
) -> Cell {
    state.defaults_in(group.uuid).map_or(Cell::NoData, |defaults| Cell::Value(value(defaults)))
}

fn node_parameters(defaults: Defaults<'_>) -> Value {
    defaults.node_parameters(&NodeOverrides::default()).to_json()
}

fn disk_parameters(defaults: Defaults<'_>) -> Value {
    let overrides = defaults.disk_overrides();
    let templates = DISK_PARAMETERS.iter().map(|(template, _)| *template);
    templates.map(|template| (template, overrides.filled_json(template))).collect()
}

fn custom_disk_parameters(group: &NodeGroup) -> Cell {
    let overrides = group.settings.diskparams.iter();
    Cell::Value(overrides.map(|(template, own)| (template, own.to_json())).collect())
}

pub(super) const COLUMNS: Columns<NodeGroup> =
    Columns { tables: &[TABLE, PARAMETERS], aliases: &[] };

const TABLE: &[Column<NodeGroup>] = &[
    column!("name", "Group", Text, "Group name", |_, _, group| text(group.name.as_str())),
    column!("alloc_policy", "AllocPolicy", Text, "Allocation policy for group", |_, _, group| {
        text(group.settings.alloc_policy.as_str())
    }),
    column!("node_cnt", "Nodes", Number, "Number of nodes", |state, _, group| {
        count(state.nodes_in(group.uuid).count())
    }),
    column!("node_list", "NodeList", Other, "List of nodes", |state, _, group| {
        sorted_names(state.nodes_in(group.uuid).map(|node| node.name.as_str()))
    }),
    column!(
        "pinst_cnt",
        "Instances",
        Number,
        "Number of primary instances",
        |state, live, group| { count(primary_instances(state, live, group).count()) }
    ),
    column!(
        "pinst_list",
        "InstanceList",
        Other,
        "List of primary instances",
        |state, live, group| {
            sorted_names(
                primary_instances(state, live, group).map(|instance| instance.name.as_str()),
            )
        }
    ),
    column!(
        "ipolicy",
        "InstancePolicy",
        Other,
        "Instance policy of the group",
        |state, _, group| {
            defaults_cell(state, group, |defaults| defaults.policy().to_ganeti_json())
        }
    ),
    column!(
        "custom_ipolicy",
        "CustomInstancePolicy",
        Other,
        "Its own policy limits",
        |_, _, group| { Cell::Value(json!(group.settings.policy)) }
    ),
    column!("ndparams", "NDParams", Other, "Node parameters", |state, _, group| {
        defaults_cell(state, group, node_parameters)
    }),
    column!(
        "custom_ndparams",
        "CustomNDParams",
        Other,
        "Its own node parameters",
        |_, _, group| { Cell::Value(group.settings.ndparams.to_json()) }
    ),
    column!("diskparams", "DiskParameters", Other, "Disk parameters", |state, _, group| {
        defaults_cell(state, group, disk_parameters)
    }),
    column!(
        "custom_diskparams",
        "CustomDiskParameters",
        Other,
        "Its own disk parameters",
        |_, _, group| custom_disk_parameters(group)
    ),
    column!("tags", "Tags", Other, "Tags", |_, _, group| list(group.tags.iter().cloned())),
    column!("ctime", "CTime", Timestamp, "Creation timestamp", |_, _, group| number(group.ctime.0)),
    column!("mtime", "MTime", Timestamp, "Modification timestamp", |_, _, group| number(
        group.mtime.0
    )),
    column!("serial_no", "SerialNo", Number, "Number of changes", |_, _, group| number(
        group.serial.0
    )),
    column!("uuid", "UUID", Text, "Group UUID", |_, _, group| text(group.uuid.to_string())),
];

const PARAMETERS: &[Column<NodeGroup>] =
    super::node::ndp!(|state, group, name| defaults_cell(state, group, |defaults| {
        node_parameters(defaults)[name].take()
    }));
