//! `gantry project list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_model::accounts::{Project, QuotaKind, Resources};
use gantry_model::names::ProjectName;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the projects, with what they use and may use
///
/// Example: gantry project list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

struct Row {
    name: ProjectName,
    project: Project,
    usage: Resources,
}

impl Row {
    fn used(&self, kind: QuotaKind) -> Cell {
        Cell::Value(json!(self.usage.get(kind)))
    }

    fn limit(&self, kind: QuotaKind) -> Cell {
        self.project.quota.get(&kind).map_or(Cell::Unavailable, |limit| Cell::Value(json!(limit)))
    }
}

const COLUMNS: &[Column<Row>] = &[
    column!("name", "Project", Text, |row| Cell::Value(json!(row.name))),
    column!("instances", "Instances", Number, |row| row.used(QuotaKind::Instances)),
    column!("max_instances", "MaxInstances", Number, |row| row.limit(QuotaKind::Instances)),
    column!("vcpus", "VCPUs", Number, |row| row.used(QuotaKind::Vcpus)),
    column!("max_vcpus", "MaxVCPUs", Number, |row| row.limit(QuotaKind::Vcpus)),
    column!("memory", "Memory", Unit, |row| row.used(QuotaKind::Memory)),
    column!("max_memory", "MaxMemory", Unit, |row| row.limit(QuotaKind::Memory)),
    column!("disk", "Disk", Unit, |row| row.used(QuotaKind::Disk)),
    column!("max_disk", "MaxDisk", Unit, |row| row.limit(QuotaKind::Disk)),
    column!("snapshots", "Snapshots", Number, |row| row.used(QuotaKind::Snapshots)),
    column!("max_snapshots", "MaxSnapshots", Number, |row| row.limit(QuotaKind::Snapshots)),
    column!("pci_devices", "PciDevices", Number, |row| row.used(QuotaKind::PciDevices)),
    column!("max_pci_devices", "MaxPciDevices", Number, |row| row.limit(QuotaKind::PciDevices)),
    column!("networks", "Networks", Other, |row| Cell::Value(json!(row.project.networks))),
    column!("images", "Images", Other, |row| Cell::Value(json!(row.project.images))),
    column!("disk_template", "Template", Text, |row| {
        row.project.disk_template.map_or(Cell::Unavailable, |template| Cell::Value(json!(template)))
    }),
    column!("members", "Members", Other, |row| {
        let members = row.project.members.iter();
        Cell::Value(members.map(|(user, role)| format!("{user}={}", role.as_str())).collect())
    }),
    column!("description", "Description", Text, |row| Cell::Value(json!(row.project.description))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let projects = client.query_accounts(None).await?.projects.clone();
    let usage = client.query_project_usage(projects.keys().cloned().collect()).await?;
    let rows = projects.into_iter().zip(usage.into_values());
    let rows = Vec::from_iter(rows.map(|((name, project), usage)| Row { name, project, usage }));
    show_rows(ctx, COLUMNS, &rows, &args.list)
}
