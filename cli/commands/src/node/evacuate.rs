//! The `gantry node evacuate` command.

use gantry_client::View;
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{print_summary, run_with_follow_ups};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::{NodeName, join_names};
use gantry_model::opcodes::{EvacuationMode, NodeEvacuate};
use gantry_model::query::Resource;
use serde::Deserialize;

/// Move all instances off a node
///
/// An allocator finds other nodes of the same group for them. Running instances are migrated, with
/// their disks if these are local. Nothing moves unless all of them can. Drain the node first, so
/// that it gets no new instances. --plan shows where each one would go.
///
/// If the node is offline, every instance that can start elsewhere does, and the command lists the
/// others with their newest backup.
///
/// Example: gantry node evacuate --primary-only node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Move only the instances that run on the node
    #[arg(short, long)]
    primary_only: bool,
    /// Move only the secondary replicas of disks
    #[arg(short, long, conflicts_with = "primary_only")]
    secondary_only: bool,
    /// Allocator that chooses the nodes: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Move all secondary replicas to this node; implies --secondary-only
    #[arg(short = 'n', long, value_name = "NODE")]
    #[arg(conflicts_with_all = ["primary_only", "iallocator"])]
    new_secondary: Option<NodeName>,
    /// Move instances even if this violates exclusion tags, N+1 or the policy's ratios
    #[arg(long)]
    ignore_soft_errors: bool,
    /// Remove old replicas before their copies are complete
    #[arg(long)]
    early_release: bool,
    #[command(flatten)]
    job: JobArgs,
}

/// The names of the instances that have a node as their primary or secondary node.
#[derive(Deserialize)]
struct NodeInstances {
    #[serde(rename = "pinst_list")]
    primary: Vec<String>,
    #[serde(rename = "sinst_list")]
    secondary: Vec<String>,
}

impl View for NodeInstances {
    const RESOURCE: Resource = Resource::Node;
}

/// The names of the instances that have this primary node.
pub(super) async fn query_primary_instances(
    ctx: &mut Context<'_>,
    node: &NodeName,
) -> Result<Vec<String>, CommandError> {
    query_instances_to_evacuate(ctx, node, EvacuationMode::PrimaryOnly).await
}

async fn query_instances_to_evacuate(
    ctx: &mut Context<'_>,
    node: &NodeName,
    mode: EvacuationMode,
) -> Result<Vec<String>, CommandError> {
    ctx.record_typed_names(Resource::Node, &[node.to_string()]);
    let NodeInstances { primary, secondary } =
        ctx.client().await?.get::<NodeInstances>(node.as_str()).await?;
    Ok(match mode {
        EvacuationMode::PrimaryOnly => primary,
        EvacuationMode::SecondaryOnly => secondary,
        EvacuationMode::All => [primary, secondary].concat(),
    })
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mode = if args.primary_only {
        EvacuationMode::PrimaryOnly
    } else if args.secondary_only || args.new_secondary.is_some() {
        EvacuationMode::SecondaryOnly
    } else {
        EvacuationMode::All
    };
    let node = &args.node_name;
    let names = query_instances_to_evacuate(ctx, node, mode).await?;
    if !args.force && args.job.takes_effect() && !names.is_empty() {
        let question = format!("Relocate instance(s) {} from node {node}?", names.join(", "));
        confirm_or_abort(ctx, &question, &format!("Evacuate node {node}")).await?;
    }
    let op = NodeEvacuate {
        node_name: node.clone(),
        mode,
        remote_node: args.new_secondary,
        early_release: args.early_release,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        ignore_soft_errors: args.ignore_soft_errors,
    };
    let request = ctx.request(op, &args.job.op_options());
    let outcome = run_with_follow_ups(ctx, request, args.job.submit).await;
    let has_waited = args.job.takes_effect() && !args.job.submit.submit;
    if outcome.is_ok() && has_waited && mode != EvacuationMode::SecondaryOnly {
        let remaining = query_primary_instances(ctx, node).await?;
        if !remaining.is_empty() {
            let text = format!("these instances are still on {node}: {}", join_names(remaining));
            return Err(CommandError::failure(text));
        }
    }
    print_summary(ctx, &args.job, outcome, "All instances evacuated successfully.", |n_failed| {
        format!("There were {n_failed} errors during the evacuation.")
    })
}
