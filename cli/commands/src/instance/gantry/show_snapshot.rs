//! The `gantry snapshot show` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::facts::{fact, print_facts};
use gantry_framework::output::time::format_time;
use gantry_model::config::{CaptureMode, SnapshotState};
use gantry_model::names::InstanceName;
use serde_json::json;

/// Show when and how a snapshot was taken
///
/// Example: gantry snapshot show web1 before-upgrade
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Snapshot name
    #[arg(value_name = "SNAPSHOT")]
    name: String,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let instance = ctx.client().await?.get_instance(args.instance_name.as_str()).await?;
    let owner = &instance.name;
    let Some(snapshot) = instance.snapshots.iter().find(|other| other.name == args.name) else {
        let error = CommandError::argument(format!("{owner} has no snapshot {}", args.name));
        return Err(error.hint(format!("`gnt-instance list-snapshots {owner}` lists them")));
    };
    if ctx.json() {
        ctx.set_document(json!(snapshot));
        return Ok(());
    }
    let state = match snapshot.state {
        SnapshotState::Ready => "ready",
        SnapshotState::Incomplete => "incomplete, so it can only be deleted",
        SnapshotState::Reverting => "partly restored, so the instance cannot start",
        SnapshotState::Unavailable => "unavailable, because the primary node has no copy of it",
    };
    let guest = snapshot.capture.map_or("", |capture| match capture {
        _ if snapshot.memory_on.is_some() => "was running, and its memory is saved",
        CaptureMode::Stopped => "was stopped",
        CaptureMode::Frozen => "had frozen its file systems",
        CaptureMode::Running => "was running, so the disks are as after a power failure",
    });
    let facts = [
        fact("Name", &snapshot.name),
        fact("Instance", owner),
        fact("State", state),
        fact("Taken", format_time(snapshot.ctime, &(ctx.io.time_zone)())),
        fact("Scheduled", if snapshot.is_scheduled { "yes" } else { "" }),
        fact("Disks", snapshot.disks.len()),
        fact("Guest", guest),
    ];
    print_facts(ctx, 0, &facts)
}
