//! The `gantry node powercycle` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_op;
use gantry_framework::options::JobArgs;
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodePowercycle;
use gantry_model::query::Resource;

/// Reset the machine of a node at once
///
/// This is the last resort for a node whose daemon still answers, but whose disks or shell hang.
/// Nothing is shut down: its guests lose what they have not written. If the daemon does not answer,
/// use `gantry node power cycle`.
///
/// Example: gantry node powercycle node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Do not ask for confirmation, and reset the node even if it is the master
    #[arg(short, long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { node_name, force, yes, job } = args;
    ctx.record_typed_names(Resource::Node, &[node_name.to_string()]);
    if !yes && !force && job.takes_effect() {
        let question = format!("Are you sure you want to hard powercycle node {node_name}?");
        let confirmation =
            confirm_or_abort(ctx, &question, &format!("Reset node {node_name}")).await;
        confirmation.map_err(|error| CommandError {
            hints: vec!["use --yes to skip the question".into()],
            ..error
        })?;
    }
    let message =
        run_op(ctx, NodePowercycle { node_name, force }, &job.op_options(), job.submit).await?;
    if let Some(message) = message {
        ctx.warn(&message)?;
    }
    Ok(())
}
