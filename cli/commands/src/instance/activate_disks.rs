//! The `gantry instance activate-disks` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_op;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{ActivatedDisk, InstanceActivateDisks};

/// Make the disks of an instance usable on its primary node
///
/// Prints NODE:DISK:PATH for each disk. Unmount them and run deactivate-disks before you start the
/// instance. For a running instance, this restarts the replication after a reboot of the secondary
/// node.
///
/// Example: gantry instance activate-disks web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Wait until the replicas are in sync
    #[arg(long)]
    wait_for_sync: bool,
    /// Use the primary node's copy even if it is outdated and the secondary node is lost
    ///
    /// The writes that it has missed are lost. Without this option, the refusal says since when.
    #[arg(long)]
    ignore_consistency: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Ignored: an activation never changes the size of a disk
    #[arg(long)]
    ignore_size: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, wait_for_sync, ignore_consistency, force, job, .. } = args;
    if ignore_consistency && !force && job.takes_effect() {
        let question = format!(
            "Instance {instance_name} loses the writes that only its secondary node has. Continue?"
        );
        confirm_or_abort(
            ctx,
            &question,
            &format!("Use the outdated disks of instance {instance_name}"),
        )
        .await?;
    }
    let op = InstanceActivateDisks { instance_name, wait_for_sync, ignore_consistency };
    let disks = run_op(ctx, op, &job.op_options(), job.submit).await?.filter(|_| !ctx.json());
    for ActivatedDisk { node, disk, device } in disks.unwrap_or_default() {
        ctx.print_line(&format!("{node}:{disk}:{}", device.as_deref().unwrap_or("None")))?;
    }
    Ok(())
}
