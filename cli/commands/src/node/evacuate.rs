//! `gantry node evacuate` (C107)

use gantry_model::names::NodeName;
use gantry_model::opcodes::{EvacuationMode, NodeEvacuate};
use gantry_model::query::Resource;

use crate::confirm::ask;
use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_with_follow_ups;
use crate::options::{Allocator, JobArgs, allocator_argument};
use crate::records::{Record, leaf, records};

/// Move all instances off a node
///
/// An allocator finds other nodes of the same group for them. Running instances are migrated; if
/// the node is offline, they are restarted elsewhere. Nothing moves unless all of them can. Drain
/// the node first, so that it gets no new instances. --plan shows where each one would go.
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
    #[arg(short = 'I', long, value_name = "NAME", value_parser = allocator_argument)]
    iallocator: Option<Allocator>,
    /// Move all secondary replicas to this node; implies --secondary-only
    #[arg(short = 'n', long, value_name = "NODE")]
    #[arg(conflicts_with_all = ["primary_only", "iallocator"])]
    new_secondary: Option<NodeName>,
    /// Move instances even if this exceeds the ratios of the instance policy
    #[arg(long)]
    ignore_soft_errors: bool,
    /// Remove old replicas before their copies are complete
    #[arg(long)]
    early_release: bool,
    #[command(flatten)]
    job: JobArgs,
}

/// The names of the instances that have this primary node.
pub(super) async fn primary_instances(
    ctx: &mut Context<'_>,
    node: &NodeName,
) -> Result<Vec<String>, CommandError> {
    instances_in(ctx, node, &["pinst_list"]).await
}

async fn instances_in(
    ctx: &mut Context<'_>,
    node: &NodeName,
    fields: &[&str],
) -> Result<Vec<String>, CommandError> {
    let names = [node.to_string()];
    ctx.typed(Resource::Node, &names);
    let table = ctx.client().await?.query(Resource::Node, fields, &names).await?;
    let of_node = |node: Record<'_>| -> Vec<String> {
        fields.iter().flat_map(|field| node.items(field)).map(leaf).collect()
    };
    Ok(records(&table).flat_map(of_node).collect())
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let (mode, fields): (_, &[&str]) = match args {
        Args { primary_only: true, .. } => (EvacuationMode::PrimaryOnly, &["pinst_list"]),
        Args { secondary_only: true, .. } | Args { new_secondary: Some(_), .. } => {
            (EvacuationMode::SecondaryOnly, &["sinst_list"])
        }
        _ => (EvacuationMode::All, &["pinst_list", "sinst_list"]),
    };
    let (node, names) = (&args.node_name, instances_in(ctx, &args.node_name, fields).await?);
    if !args.force && args.job.takes_effect() && !names.is_empty() {
        let question = format!("Relocate instance(s) {} from node {node}?", names.join(", "));
        ask(ctx, &question, &format!("Evacuate node {node}")).await?;
    }
    let op = NodeEvacuate {
        node_name: args.node_name,
        mode,
        remote_node: args.new_secondary,
        early_release: args.early_release,
        iallocator: args.iallocator.and_then(Allocator::named),
        ignore_soft_errors: args.ignore_soft_errors,
    };
    let request = ctx.request(op, &args.job.op());
    run_with_follow_ups(ctx, request, args.job.submit).await
}
