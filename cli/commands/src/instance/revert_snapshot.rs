//! The `gantry instance revert-snapshot` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceRevertSnapshot;

use super::snapshot::parse_snapshot_name;

/// Give the disks of a stopped instance the content of a snapshot
///
/// What was written since is lost. The disks keep their size, and all snapshots stay. If the
/// snapshot has memory, the instance is suspended afterwards, so that a start continues the guest.
///
/// Example: gantry instance revert-snapshot --force web1 before-upgrade
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the snapshot
    #[arg(value_name = "SNAPSHOT", value_parser = parse_snapshot_name)]
    snapshot_name: String,
    /// Ignore the snapshot's memory, so that the instance boots
    #[arg(long)]
    without_memory: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, snapshot_name, without_memory, force, job } = args;
    if !force && job.takes_effect() {
        let question = format!(
            "Instance {instance_name} will lose all that it has written since snapshot \
             {snapshot_name}. Continue?"
        );
        confirm_or_abort(ctx, &question, &format!("Revert instance {instance_name}")).await?;
    }
    let message = format!("Instance {instance_name} was reverted to snapshot {snapshot_name}");
    let op = InstanceRevertSnapshot { instance_name, snapshot_name, without_memory };
    let request = ctx.request(op, &job.op_options());
    let takes_effect = job.takes_effect();
    let end = run_one(ctx, request, job.submit).await?;
    if end.is_some() && takes_effect { ctx.print_line(&message) } else { Ok(()) }
}
