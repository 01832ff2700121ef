//! The `gantry instance list-snapshots` command.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::CommandError;
use gantry_framework::options::HeaderArgs;
use gantry_framework::output::table::{Column, format_plain_table, format_table};
use gantry_framework::output::time::format_time;
use gantry_model::config::Snapshot;
use gantry_model::names::InstanceName;
use gantry_model::query::Resource;
use gantry_model::units::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

/// List the snapshots of instances
///
/// The column Guest says whether it was stopped, frozen by its agent, or running. It says "saved"
/// if the snapshot has the guest's memory.
///
/// Example: gantry instance list-snapshots web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance names; the default is all
    #[arg(value_name = "INSTANCE")]
    instance_names: Vec<InstanceName>,
    #[command(flatten)]
    headers: HeaderArgs,
}

#[derive(Deserialize)]
struct InstanceSnapshots {
    name: InstanceName,
    #[serde(rename = "snapshot.details")]
    snapshots: Vec<Snapshot>,
}

impl View for InstanceSnapshots {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let names: Vec<_> = args.instance_names.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Instance, &names);
    let instances: Vec<InstanceSnapshots> = ctx.client().await?.list(&names).await?;
    let mut documents = Vec::new();
    for instance in &instances {
        for snapshot in &instance.snapshots {
            let mut document = json!(snapshot);
            document["instance"] = json!(instance.name);
            documents.push(document);
        }
    }
    if ctx.json() {
        ctx.set_document(documents.into());
        return Ok(());
    }
    let zone = (ctx.io.time_zone)();
    let row = |snapshot: &Value| {
        let text = |key: &str| snapshot[key].as_str().unwrap_or("-").to_owned();
        let time = format_time(Timestamp(snapshot["ctime"].as_u64().unwrap_or_default()), &zone);
        let n_disks = snapshot["disks"].as_array().map_or(0, Vec::len).to_string();
        let has_memory = !snapshot["memory_on"].is_null();
        let guest = if has_memory { "saved".to_owned() } else { text("capture") };
        vec![text("instance"), text("name"), time, n_disks, guest, text("state")]
    };
    let mut columns = ["Instance", "Snapshot", "Time", "Disks", "Guest", "State"].map(Column::left);
    columns[3].align_right = true;
    let headers = !args.headers.no_headers;
    let separator = args.headers.separator.as_deref();
    let rows: Vec<_> = documents.iter().map(row).collect();
    let lines = match ctx.dialect {
        Dialect::Gantry => format_plain_table(&columns, &rows, headers, separator),
        Dialect::Ganeti => format_table(&columns, &rows, headers, separator),
    };
    for line in &lines {
        ctx.print_line(line)?;
    }
    Ok(())
}
