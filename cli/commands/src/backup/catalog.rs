//! `gantry backup catalog`

use std::collections::BTreeMap;

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, column, show_rows_with_defaults_and_units};
use gantry_framework::options::{ListArgs, OpOptions, UnitsArgs};
use gantry_model::config::backups::BackupInfo;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupCatalog;
use gantry_model::query::{Cell, FieldKind, Resource};
use gantry_model::units::Timestamp;
use serde::Deserialize;
use serde_json::json;

use crate::repository::RepositoryArg;

/// List the latest backup of each instance, or all backups of one
///
/// The next prune removes those that have expired.
///
/// Example: gantry backup catalog web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Full name of an instance, which need not exist any more
    #[arg(value_name = "INSTANCE")]
    instance_name: Option<InstanceName>,
    #[command(flatten)]
    of: RepositoryArg,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    units: UnitsArgs,
}

/// The warning about instances without a backup lists at most this many names.
const LISTED_NAMES_MAX: usize = 10;

fn size_cell(bytes: u64) -> Cell {
    Cell::Value(json!(bytes.div_ceil(1 << 20)))
}

const COLUMNS: &[Column<BackupInfo>] = &[
    column!("instance", "Instance", Text, |backup| {
        Cell::Value(json!(backup.instance.as_ref().map_or("?", |name| name.as_str())))
    }),
    column!("project", "Project", Text, |backup| {
        Cell::Value(json!(backup.project.as_ref().map_or("-", |name| name.as_str())))
    }),
    column!("id", "ID", Text, |backup| Cell::Value(json!(backup.id.to_string()))),
    column!("time", "Time", Timestamp, |backup| Cell::Value(json!(backup.id.0))),
    column!("guest", "Guest", Text, |backup| {
        Cell::Value(backup.capture.map_or(json!("unreadable"), |capture| json!(capture)))
    }),
    column!("size", "Size", Unit, |backup| size_cell(backup.disk_bytes)),
    column!("read", "Read", Unit, |backup| size_cell(backup.read_bytes)),
    column!("sent", "Sent", Unit, |backup| size_cell(backup.sent_bytes)),
    column!("expired", "Expired", Bool, |backup| Cell::Value(json!(backup.is_expired))),
    column!("damaged", "Damaged", Bool, |backup| Cell::Value(json!(backup.is_damaged))),
    column!("protected", "Protected", Bool, |backup| Cell::Value(json!(backup.is_protected))),
    column!("count", "Backups", Number, |backup| Cell::Value(json!(backup.n_backups))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let is_overview = args.instance_name.is_none();
    let last_column = if is_overview { "count" } else { "expired" };
    let op = BackupCatalog {
        repository: args.of.repository,
        instance_name: args.instance_name,
        backup: None,
    };
    let rows = run_query(ctx, op, &OpOptions::default()).await?;
    let default_fields = [
        "instance",
        "id",
        "time",
        "guest",
        "size",
        "read",
        "sent",
        "damaged",
        "protected",
        last_column,
    ];
    show_rows_with_defaults_and_units(
        ctx,
        COLUMNS,
        &default_fields,
        &rows,
        &args.list,
        args.units,
    )?;
    if is_overview { warn_of_missing(ctx, &rows).await } else { Ok(()) }
}

#[derive(Deserialize)]
struct InstanceAge {
    name: InstanceName,
    ctime: Timestamp,
}

impl View for InstanceAge {
    const RESOURCE: Resource = Resource::Instance;
}

/// Warns about instances without a backup. Otherwise backups that always fail would go unnoticed.
async fn warn_of_missing(ctx: &mut Context<'_>, rows: &[BackupInfo]) -> Result<(), CommandError> {
    let backup_times: BTreeMap<_, _> = rows
        .iter()
        .filter_map(|backup| Some((backup.instance.as_ref()?.as_str(), backup.id.0)))
        .collect();
    let instances: Vec<InstanceAge> = ctx.client().await?.list(&[]).await?;
    // A backup older than the instance belongs to an earlier instance with the same name.
    let missing: Vec<&str> = instances
        .iter()
        .filter(|instance| {
            backup_times.get(instance.name.as_str()).copied() < Some(instance.ctime.0)
        })
        .map(|instance| instance.name.as_str())
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let ellipsis = if missing.len() > LISTED_NAMES_MAX { ", ..." } else { "" };
    let names = missing[..missing.len().min(LISTED_NAMES_MAX)].join(", ");
    ctx.warn(&format!("{} instance(s) have no backup here: {names}{ellipsis}", missing.len()))
}
