//! The `gantry node failover` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{print_summary, run_many};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceFailover, SHUTDOWN_TIMEOUT};
use serde_json::json;

use super::evacuate::query_primary_instances;

/// Stop all instances of a node and start them on other nodes
///
/// If the node has failed, mark it offline first. Unlike in Ganeti, the command fails if one of
/// the failovers does.
///
/// Example: gantry node failover node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Fail over even if the target's copy of the disks is outdated
    #[arg(long)]
    ignore_consistency: bool,
    /// Allocator that chooses the nodes: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let node = &args.node_name;
    let names = query_primary_instances(ctx, &args.node_name).await?;
    if names.is_empty() {
        ctx.set_document(json!({ "jobs": [] }));
        return ctx.warn(&format!("No primary instances on node {node}, exiting."));
    }
    if !args.force && args.job.takes_effect() {
        let question = format!("Fail over instance(s) {}?", names.join(", "));
        confirm_or_abort(ctx, &question, &format!("Fail over the instances of node {node}"))
            .await?;
    }
    let request = |instance_name: InstanceName| {
        let name = instance_name.to_string();
        let op = InstanceFailover {
            instance_name,
            shutdown_timeout: SHUTDOWN_TIMEOUT,
            ignore_consistency: args.ignore_consistency,
            unattended: false,
            target_node: None,
            iallocator: args.iallocator.clone().and_then(Allocator::into_name),
            ignore_ipolicy: false,
        };
        (name, ctx.request(op, &args.job.op_options()))
    };
    let requests = names.iter().filter_map(|name| name.parse().ok()).map(request).collect();
    let outcome = run_many(ctx, requests, args.job.submit, true).await;
    let total = names.len();
    let success = format!("All {total} instance(s) failed over successfully.");
    print_summary(ctx, &args.job, outcome, &success, |n_failed| {
        format!(
            "There were errors during the failover:\n{n_failed} error(s) out of {total} \
             instance(s)."
        )
    })
}
