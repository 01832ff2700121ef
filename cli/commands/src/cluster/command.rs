//! `gantry cluster command`

use futures_util::StreamExt as _;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::target_nodes::{
    NODE_SEPARATOR, NodesArgs, fail_if_any, failure_reason, show_output,
};
use gantry_model::messages::RunShell;
use gantry_model::units::Millis;
use serde_json::json;

/// Run a shell command on all nodes
///
/// The daemon of each node runs it with /bin/sh, without input; no ssh is needed. The master comes
/// last. As in Ganeti, the exit code does not depend on those of the command; it is 1 only if the
/// result on some node is unknown. Ctrl-C does not stop a command that has started.
///
/// Example: gantry cluster command -M 'uname -r'
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The command; all that follows its first word belongs to it
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    words: Vec<String>,
    #[command(flatten)]
    nodes: NodesArgs,
    /// Put the name of the node before each line of output
    #[arg(short = 'M', long)]
    show_machine_names: bool,
    /// Show only the nodes where the command fails
    #[arg(long)]
    failure_only: bool,
    /// Number of nodes that run the command at the same time
    #[arg(long, value_name = "NUMBER", default_value = "1",
        value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: u8,
    /// Kill the command if it runs for longer on a node
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    timeout: Millis,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let nodes = args.nodes.resolve(ctx).await?;
    let client = ctx.client().await?;
    let request = RunShell { command: args.words.join(" "), timeout: args.timeout };
    let runs: Vec<_> = nodes.iter().map(|node| client.run_shell(node.uuid, &request)).collect();
    let mut results = futures_util::stream::iter(runs).buffered(args.parallel.into());
    let mut documents = Vec::new();
    let mut unknown = Vec::new();
    for node in nodes.iter().map(|node| &node.name) {
        match results.next().await {
            Some(Ok(result)) if args.failure_only && result.status == 0 => {}
            Some(Ok(result)) if ctx.json() => {
                documents.push(
                    json!({ "node": node, "status": result.status, "output": result.output }),
                );
            }
            Some(Ok(result)) => {
                ctx.print_line(NODE_SEPARATOR)?;
                show_output(ctx, node, &result.output, args.show_machine_names)?;
                ctx.print_line(&format!("return code = {}", result.status))?;
            }
            Some(Err(error)) => {
                ctx.warn(&format!("{node}: {}", failure_reason(&error)))?;
                documents.push(json!({ "node": node, "error": failure_reason(&error) }));
                unknown.push(node);
            }
            None => break,
        }
    }
    ctx.set_document(json!({ "nodes": documents }));
    fail_if_any(&unknown, "the command has no result on")
}
