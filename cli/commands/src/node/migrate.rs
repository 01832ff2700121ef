//! The `gantry node migrate` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{print_summary, run_with_follow_ups};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeMigrate;
use gantry_model::params::MigrationMode;

use super::evacuate::query_primary_instances;

/// Migrate all instances that run on a node
///
/// Each instance gets a job of its own, so some can move even if others cannot. Stopped instances
/// are failed over, and local disks are copied.
///
/// Example: gantry node migrate node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Pause each guest while its memory is copied
    #[arg(long, conflicts_with = "migration_mode")]
    non_live: bool,
    /// Migration mode; the default is the hypervisor's setting
    #[arg(long, value_name = "MODE", value_parser = ["live", "non-live"])]
    migration_mode: Option<String>,
    /// Target node for the instances whose disks all nodes share
    #[arg(short = 'n', long, value_name = "NODE", conflicts_with = "iallocator")]
    target_node: Option<NodeName>,
    /// Allocator that chooses the nodes: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Move instances even if this violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Fail instead of reducing a guest's memory if its target node has too little
    #[arg(long)]
    no_runtime_changes: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let node = &args.node_name;
    let names = query_primary_instances(ctx, &args.node_name).await?;
    if names.is_empty() {
        ctx.print_line(&format!("No primary instances on node {node}, exiting."))?;
    } else if !args.force && args.job.takes_effect() {
        let question = format!("Migrate instance(s) {}?", names.join(", "));
        confirm_or_abort(ctx, &question, &format!("Migrate the instances of node {node}")).await?;
    }
    let op = NodeMigrate {
        node_name: args.node_name,
        mode: if args.non_live {
            Some(MigrationMode::NonLive)
        } else {
            args.migration_mode.as_deref().and_then(MigrationMode::from_name)
        },
        live: None,
        target_node: args.target_node,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        ignore_ipolicy: args.ignore_ipolicy,
        allow_runtime_changes: !args.no_runtime_changes,
    };
    let request = ctx.request(op, &args.job.op_options());
    let outcome = run_with_follow_ups(ctx, request, args.job.submit).await;
    print_summary(ctx, &args.job, outcome, "All instances migrated successfully.", |n_failed| {
        format!("There were {n_failed} errors during the node migration.")
    })
}
