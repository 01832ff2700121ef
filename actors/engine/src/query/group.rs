//! Query fields of node groups.

use std::sync::Arc;

use gantry_model::config::{DISK_PARAMETERS, Defaults, Instance, NodeGroup, NodeOverrides};
use gantry_model::params::InheritedOverrides;
use gantry_model::query::{Cell, FieldKind, TablePlace};
use serde_json::{Value, json};

use super::nice_sort::nice_rank;
use super::page::{Row, Rows, last_of};
use super::table::{Column, Columns, Live, Names, column, count, list, number, sorted_names, text};
use crate::state::{ClusterState, not_found};

pub(super) fn rows<'a>(
    state: &'a ClusterState,
    names: Names<'a>,
    from: Option<&'a TablePlace>,
) -> Rows<'a, NodeGroup> {
    if names.is_empty() {
        let all = state.groups.values().map(Arc::as_ref);
        let rank = |group: &'a NodeGroup| nice_rank(group.name.as_str());
        return Rows::sorted(all, last_of(from).map(nice_rank), rank, |g| g.name.to_string());
    }
    Rows::named(names, from, |(_, name)| {
        let found = name.parse().ok().and_then(|name| state.find_group(&name).ok());
        found.map(|group| Row::There(group.as_ref())).ok_or_else(|| not_found("Group", name))
    })
}

fn instances<'a>(
    state: &'a ClusterState,
    live: Live<'a>,
    group: &NodeGroup,
) -> impl Iterator<Item = &'a Arc<Instance>> {
    let homes = state.nodes_in(group.uuid).filter_map(move |node| live.homes.of(state, node.uuid));
    homes.flat_map(|home| &home.primary)
}

fn inherited(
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
    column!("name", "Group", Text, "Group name", |_, _, g| text(g.name.as_str())),
    column!("alloc_policy", "AllocPolicy", Text, "Allocation policy for group", |_, _, g| {
        text(g.settings.alloc_policy.as_str())
    }),
    column!("node_cnt", "Nodes", Number, "Number of nodes", |s, _, g| {
        count(s.nodes_in(g.uuid).count())
    }),
    column!("node_list", "NodeList", Other, "List of nodes", |s, _, g| {
        sorted_names(s.nodes_in(g.uuid).map(|node| node.name.as_str()))
    }),
    column!("pinst_cnt", "Instances", Number, "Number of primary instances", |s, l, g| {
        count(instances(s, l, g).count())
    }),
    column!("pinst_list", "InstanceList", Other, "List of primary instances", |s, l, g| {
        sorted_names(instances(s, l, g).map(|instance| instance.name.as_str()))
    }),
    column!("ipolicy", "InstancePolicy", Other, "Instance policy of the group", |s, _, g| {
        inherited(s, g, |defaults| defaults.policy().in_ganeti())
    }),
    column!("custom_ipolicy", "CustomInstancePolicy", Other, "Its own policy limits", |_, _, g| {
        Cell::Value(json!(g.settings.policy))
    }),
    column!("ndparams", "NDParams", Other, "Node parameters", |s, _, g| {
        inherited(s, g, node_parameters)
    }),
    column!("custom_ndparams", "CustomNDParams", Other, "Its own node parameters", |_, _, g| {
        Cell::Value(g.settings.ndparams.to_json())
    }),
    column!("diskparams", "DiskParameters", Other, "Disk parameters", |s, _, g| {
        inherited(s, g, disk_parameters)
    }),
    column!(
        "custom_diskparams",
        "CustomDiskParameters",
        Other,
        "Its own disk parameters",
        |_, _, g| custom_disk_parameters(g)
    ),
    column!("tags", "Tags", Other, "Tags", |_, _, g| list(g.tags.iter().cloned())),
    column!("ctime", "CTime", Timestamp, "Creation timestamp", |_, _, g| number(g.ctime.0)),
    column!("mtime", "MTime", Timestamp, "Modification timestamp", |_, _, g| number(g.mtime.0)),
    column!("serial_no", "SerialNo", Number, "Number of changes", |_, _, g| number(g.serial.0)),
    column!("uuid", "UUID", Text, "Group UUID", |_, _, g| text(g.uuid.to_string())),
];

const PARAMETERS: &[Column<NodeGroup>] =
    super::node::ndp!(|s, g, name| inherited(s, g, |all| node_parameters(all)[name].take()));
