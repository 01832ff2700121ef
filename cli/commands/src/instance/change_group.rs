//! The `gantry instance change-group` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{print_summary, run_with_follow_ups};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::{GroupName, InstanceName};
use gantry_model::opcodes::InstanceChangeGroup;

/// Move an instance to another node group
///
/// A running instance is migrated. All nodes must share its disks, and the new group must be
/// connected to its networks.
///
/// Example: gantry instance change-group --to rack2 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Group that it may go to; can be repeated, and the default is all other groups
    #[arg(long, value_name = "GROUP")]
    to: Vec<GroupName>,
    /// Allocator that chooses the node: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Remove old replicas before their copies are complete
    #[arg(long)]
    early_release: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let name = args.instance_name.clone();
    let op = InstanceChangeGroup {
        instance_name: args.instance_name,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        target_groups: args.to,
        early_release: args.early_release,
    };
    let request = ctx.request(op, &args.job.op_options());
    let outcome = run_with_follow_ups(ctx, request, args.job.submit).await;
    print_summary(
        ctx,
        &args.job,
        outcome,
        &format!("Instance '{name}' changed group successfully."),
        |n_failed| {
            format!("There were {n_failed} errors while changing group of instance '{name}'.")
        },
    )
}
