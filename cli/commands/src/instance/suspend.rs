//! The `gantry instance suspend` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::InstanceSuspend;

use super::many::submit_for_each;
use super::selection::InstanceSelectionArgs;

/// Save the memory of KVM instances to disk, and stop them
///
/// The memory is kept on the instance's node, and survives its reboot. `gantry instance startup`
/// continues the guest where it was. Until then, its disks, interfaces and node cannot change.
///
/// Example: gantry instance suspend web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    instances: InstanceSelectionArgs,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    submit_for_each(ctx, "suspend", &args.instances, args.job, |target| {
        Ok(InstanceSuspend { instance_name: target.name.clone() }.into())
    })
    .await
}
