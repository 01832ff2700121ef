//! The `gantry workflow pause` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::WorkflowId;
use serde_json::json;

use super::parse_workflow_id;

/// Keep a workflow from taking further steps
///
/// Jobs and commands that have begun still run to their end. Nodes that are out of service stay so.
///
/// Example: gantry workflow pause 3
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Workflow number
    #[arg(value_name = "WORKFLOW", value_parser = parse_workflow_id)]
    workflow: WorkflowId,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let id = args.workflow;
    let client = ctx.client().await?;
    client.pause_workflow(id).await?;
    ctx.set_document(json!({ "workflow": client.query_workflow(id).await?.summary() }));
    ctx.print_line(&format!("Workflow {id} is paused; `gantry workflow resume {id}` continues it."))
}
