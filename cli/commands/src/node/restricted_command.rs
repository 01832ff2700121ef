//! The `gantry node restricted-command` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{OpOptions, PriorityArgs, SubmitArgs};
use gantry_framework::target_nodes::{NODE_SEPARATOR, NodesArgs, fail_if_any, show_output};
use gantry_model::names::{GroupName, NodeName};
use gantry_model::opcodes::{CommandOutput, RestrictedCommand};
use serde_json::json;

/// Run a program from the directory of restricted commands on nodes
///
/// The program must be in /etc/gantry/restricted-commands or /etc/ganeti/restricted-commands on
/// each node, and only root may be able to change it. It gets no arguments. Its output is stored
/// with the job.
///
/// Example: gantry node restricted-command check-raid node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the program
    #[arg(value_name = "COMMAND")]
    command: String,
    /// Node names
    #[arg(value_name = "NODE", required_unless_present = "node_group")]
    nodes: Vec<NodeName>,
    /// Only the nodes of this group
    #[arg(short = 'g', long, value_name = "GROUP")]
    node_group: Option<GroupName>,
    /// Lock the nodes, so that no other job uses them meanwhile
    #[arg(long)]
    sync: bool,
    /// Put the name of the node before each line of output
    #[arg(short = 'M', long)]
    show_machine_names: bool,
    #[command(flatten)]
    submit: SubmitArgs,
    #[command(flatten)]
    priority: PriorityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let targets = NodesArgs { nodes: args.nodes, node_group: args.node_group }.resolve(ctx).await?;
    let nodes: Vec<NodeName> = targets.into_iter().map(|node| node.name).collect();
    let op =
        RestrictedCommand { nodes: nodes.clone(), command: args.command, use_locking: args.sync };
    let options = OpOptions { priority: args.priority.priority.number(), ..OpOptions::default() };
    let end = run_one(ctx, ctx.request(op, &options), args.submit).await?;
    let outputs = match &end {
        Some(end) => end.output::<RestrictedCommand>()?.unwrap_or_default(),
        None => Vec::new(),
    };
    let mut failed = Vec::new();
    let mut documents = Vec::new();
    for (node, CommandOutput { has_succeeded, output }) in nodes.iter().zip(outputs) {
        documents.push(json!({ "node": node, "succeeded": has_succeeded, "output": output }));
        if !has_succeeded {
            failed.push(node);
        }
        if !ctx.json() {
            ctx.print_line(NODE_SEPARATOR)?;
            show_output(ctx, node, &output, args.show_machine_names)?;
        }
    }
    if let Some(end) = &end {
        ctx.set_document(json!({ "job": end.job, "nodes": documents }));
    }
    fail_if_any(&failed, "the command failed on")
}
