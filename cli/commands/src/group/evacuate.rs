//! `gantry group evacuate`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{print_summary, run_with_follow_ups};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupEvacuate;

/// Move all instances of a group to other groups
///
/// Running instances are migrated. Nothing moves unless all of them can. --plan shows where each
/// one would go.
///
/// Example: gantry group evacuate --to rack2 default
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    group_name: GroupName,
    /// Group that they may go to; can be repeated, and the default is all other groups
    #[arg(long, value_name = "GROUP")]
    to: Vec<GroupName>,
    /// Allocator that chooses the nodes: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Move one instance at a time
    #[arg(long)]
    sequential: bool,
    /// Restart the instances on their new nodes instead of migrating them
    #[arg(long)]
    force_failover: bool,
    /// Remove old replicas before their copies are complete
    #[arg(long)]
    early_release: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = GroupEvacuate {
        group_name: args.group_name,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        target_groups: args.to,
        early_release: args.early_release,
        sequential: args.sequential,
        force_failover: args.force_failover,
    };
    let request = ctx.request(op, &args.job.op_options());
    let outcome = run_with_follow_ups(ctx, request, args.job.submit).await;
    print_summary(ctx, &args.job, outcome, "All instances evacuated successfully.", |n_failed| {
        format!("There were {n_failed} errors during the evacuation.")
    })
}
