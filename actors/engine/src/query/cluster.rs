//! Query fields of the cluster. The table has one row and is only used by programs.

use gantry_model::messages::ClusterInfo;
use gantry_model::query::{Cell, FieldKind, TableCursor};
use serde_json::json;

use super::column::{Column, Columns, Names, column, flag, list, number, text};
use super::page::{Row, Rows};
use crate::state::does_not_exist_fault;

pub(super) fn rows<'a>(
    cluster: Option<&'a ClusterInfo>,
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, ClusterInfo> {
    if names.is_empty() {
        return Rows::from_slice(cluster.map(std::slice::from_ref).unwrap_or_default(), from);
    }
    Rows::by_name(names, from, move |(_, name)| {
        let found = cluster.filter(|info| info.cluster.name.as_str() == name);
        found.map(Row::Found).ok_or_else(|| does_not_exist_fault("cluster", name))
    })
}

pub(super) const COLUMNS: Columns<ClusterInfo> = Columns { tables: &[TABLE], aliases: &[] };

const TABLE: &[Column<ClusterInfo>] = &[
    column!("name", "Name", Text, "Cluster name", |_, _, info| text(info.cluster.name.as_str())),
    column!("cluster_name", "Name", Text, "Cluster name", |_, _, info| {
        text(info.cluster.name.as_str())
    }),
    column!("master_node", "Master", Text, "Master node name", |_, _, info| {
        text(info.master.name.as_str())
    }),
    column!("volume_group_name", "VgName", Text, "LVM volume group name", |_, _, info| {
        Cell::Value(json!(info.cluster.settings.vg_name))
    }),
    column!(
        "drain_flag",
        "QueueDrained",
        Bool,
        "Flag whether job queue is drained",
        |_, _, info| { flag(info.cluster.settings.queue_drained) }
    ),
    column!(
        "watcher_pause",
        "WatcherPause",
        Timestamp,
        "Until when watcher is paused",
        |_, _, info| {
            let pause = info.cluster.settings.watcher_pause;
            pause.map_or(Cell::Unavailable, |pause| number(pause.until().0))
        }
    ),
    column!("architecture", "ArchInfo", Other, "Architecture information", |_, _, info| {
        let (bits, machine) = info.ganeti_architecture();
        list([format!("{bits}bit"), machine.to_owned()])
    }),
    column!("software_version", "SoftwareVersion", Text, "Software version", |_, _, info| {
        text(info.software_version.as_str())
    }),
    column!("protocol_version", "ProtocolVersion", Number, "RPC protocol version", |_, _, info| {
        number(info.versions.protocol)
    }),
    column!(
        "config_version",
        "ConfigVersion",
        Number,
        "Configuration format version",
        |_, _, info| number(info.versions.configuration)
    ),
    column!(
        "os_api_version",
        "OsApiVersion",
        Number,
        "API version for OS template scripts",
        |_, _, info| number(info.versions.os_api)
    ),
    column!(
        "export_version",
        "ExportVersion",
        Number,
        "Import/export file format version",
        |_, _, info| number(info.versions.export)
    ),
    column!("vcs_version", "VCSVersion", Text, "VCS version", |_, _, info| text(
        info.vcs_version()
    )),
    column!("tags", "Tags", Other, "Tags", |_, _, info| list(info.cluster.tags.iter().cloned())),
    column!("ctime", "CTime", Timestamp, "Creation timestamp", |_, _, info| {
        number(info.cluster.ctime.0)
    }),
    column!("mtime", "MTime", Timestamp, "Modification timestamp", |_, _, info| {
        number(info.cluster.mtime.0)
    }),
];
