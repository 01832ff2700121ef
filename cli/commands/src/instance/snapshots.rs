//! `gantry instance snapshot`, `list-snapshots`, `revert-snapshot` and `remove-snapshot`

use gantry_model::names::InstanceName;
use gantry_model::objects::check_snapshot_name;
use gantry_model::opcodes::{InstanceRemoveSnapshot, InstanceRevertSnapshot, InstanceTakeSnapshot};
use gantry_model::query::Resource;
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use crate::confirm::ask;
use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_one;
use crate::options::{HeaderArgs, JobArgs};
use crate::output::table::{Column, format_table};
use crate::output::time::format_time;
use crate::records::records;

fn name_argument(text: &str) -> Result<String, String> {
    check_snapshot_name(text).map(|()| text.to_owned())
}

/// Take a snapshot of all disks of an instance
///
/// The disks must be of template thin, rbd, file or sharedfile. A running guest pauses for a
/// moment; with use_guest_agent, its agent freezes the file systems first.
///
/// Example: gantry instance snapshot web1 before-upgrade
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TakeArgs {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the snapshot; the default is snap1, snap2 and so on
    #[arg(value_name = "SNAPSHOT", value_parser = name_argument)]
    snapshot_name: Option<String>,
    #[command(flatten)]
    job: JobArgs,
}

/// List the snapshots of instances
///
/// The column Guest says whether it was stopped, frozen by its agent, or running.
///
/// Example: gantry instance list-snapshots web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Instance names; the default is all
    #[arg(value_name = "INSTANCE")]
    instance_names: Vec<InstanceName>,
    #[command(flatten)]
    headers: HeaderArgs,
}

/// Give the disks of a stopped instance the content of a snapshot
///
/// What was written since is lost. The disks keep their size, and all snapshots stay.
///
/// Example: gantry instance revert-snapshot --force web1 before-upgrade
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RevertArgs {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the snapshot
    #[arg(value_name = "SNAPSHOT", value_parser = name_argument)]
    snapshot_name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

/// Remove a snapshot of an instance
///
/// Example: gantry instance remove-snapshot --force web1 before-upgrade
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the snapshot
    #[arg(value_name = "SNAPSHOT", value_parser = name_argument)]
    snapshot_name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Forget the snapshot even if its storage cannot be reached, or a revert to it is unfinished
    #[arg(long)]
    ignore_failures: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn take(ctx: &mut Context<'_>, args: TakeArgs) -> Result<(), CommandError> {
    let TakeArgs { instance_name, snapshot_name, job } = args;
    let request = ctx.request(InstanceTakeSnapshot { instance_name, snapshot_name }, &job.op());
    let end = run_one(ctx, request, job.submit).await?;
    match end.as_ref().and_then(|end| end.results.first()?.as_str()) {
        Some(name) => ctx.say(&format!("Snapshot {name} was taken")),
        None => Ok(()),
    }
}

pub(crate) async fn list(ctx: &mut Context<'_>, args: ListArgs) -> Result<(), CommandError> {
    let names: Vec<_> = args.instance_names.iter().map(ToString::to_string).collect();
    ctx.typed(Resource::Instance, &names);
    let fields = ["name", "snapshot.details"];
    let table = ctx.client().await?.query(Resource::Instance, &fields, &names).await?;
    let mut all = Vec::new();
    for instance in records(&table) {
        for mut snapshot in instance.items("snapshot.details").iter().cloned() {
            snapshot["instance"] = json!(instance.text("name"));
            all.push(snapshot);
        }
    }
    if ctx.json() {
        ctx.set_document(all.into());
        return Ok(());
    }
    let zone = (ctx.io.time_zone)();
    let row = |it: &Value| {
        let text = |key: &str| it[key].as_str().unwrap_or("-").to_owned();
        let time = format_time(Timestamp(it["ctime"].as_u64().unwrap_or_default()), &zone);
        let n_disks = it["disks"].as_array().map_or(0, Vec::len).to_string();
        vec![text("instance"), text("name"), time, n_disks, text("capture"), text("state")]
    };
    let mut columns = ["Instance", "Snapshot", "Time", "Disks", "Guest", "State"].map(Column::left);
    columns[3].align_right = true;
    let (headers, separator) = (!args.headers.no_headers, args.headers.separator.as_deref());
    let rows: Vec<_> = all.iter().map(row).collect();
    format_table(&columns, &rows, headers, separator).iter().try_for_each(|line| ctx.say(line))
}

pub(crate) async fn revert(ctx: &mut Context<'_>, args: RevertArgs) -> Result<(), CommandError> {
    let RevertArgs { instance_name, snapshot_name, force, job } = args;
    if !force && job.takes_effect() {
        let question = format!(
            "Instance {instance_name} will lose all that it has written since snapshot \
             {snapshot_name}. Continue?"
        );
        ask(ctx, &question, &format!("Revert instance {instance_name}")).await?;
    }
    let request = ctx.request(InstanceRevertSnapshot { instance_name, snapshot_name }, &job.op());
    run_one(ctx, request, job.submit).await.map(drop)
}

pub(crate) async fn remove(ctx: &mut Context<'_>, args: RemoveArgs) -> Result<(), CommandError> {
    let RemoveArgs { instance_name, snapshot_name, force, ignore_failures, job } = args;
    if !force && job.takes_effect() {
        let question = format!(
            "Snapshot {snapshot_name} of instance {instance_name} will be removed. Continue?"
        );
        ask(ctx, &question, &format!("Remove snapshot {snapshot_name}")).await?;
    }
    let op = InstanceRemoveSnapshot { instance_name, snapshot_name, ignore_failures };
    let request = ctx.request(op, &job.op());
    run_one(ctx, request, job.submit).await.map(drop)
}
