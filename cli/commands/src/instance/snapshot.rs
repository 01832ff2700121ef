//! The `gantry instance snapshot` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_op;
use gantry_framework::options::JobArgs;
use gantry_model::config::{InvalidSnapshotName, check_snapshot_name};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceTakeSnapshot;

pub(super) fn parse_snapshot_name(text: &str) -> Result<String, InvalidSnapshotName> {
    check_snapshot_name(text).map(|()| text.to_owned())
}

/// Take a snapshot of all disks of an instance
///
/// The disks must be of template plain, drbd, thin, zfs, rbd, file or sharedfile. A running guest
/// pauses for a moment; with use_guest_agent, its agent freezes the file systems first.
///
/// Example: gantry instance snapshot web1 before-upgrade
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the snapshot; the default is snap1, snap2 and so on
    #[arg(value_name = "SNAPSHOT", value_parser = parse_snapshot_name)]
    snapshot_name: Option<String>,
    /// Also save the memory of a running or suspended KVM guest; it pauses until that is written
    #[arg(long)]
    with_memory: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, snapshot_name, with_memory, job } = args;
    let op = InstanceTakeSnapshot { instance_name, snapshot_name, scheduled: false, with_memory };
    match run_op(ctx, op, &job.op_options(), job.submit).await? {
        Some(name) => ctx.print_line(&format!("Snapshot {name} was taken")),
        None => Ok(()),
    }
}
