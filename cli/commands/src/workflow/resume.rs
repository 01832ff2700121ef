//! The `gantry workflow resume` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::workflows::{check_succeeded, follow_workflow};
use gantry_model::ids::WorkflowId;
use serde_json::json;

use super::parse_workflow_id;

/// Continue a paused workflow, and watch it
///
/// If a failure has paused it, the step that failed is repeated.
///
/// Example: gantry workflow resume 3
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Workflow number
    #[arg(value_name = "WORKFLOW", value_parser = parse_workflow_id)]
    workflow: WorkflowId,
    /// Do not watch it
    #[arg(long)]
    detach: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let id = args.workflow;
    let client = ctx.client().await?;
    let log_after = client.query_workflow(id).await?.log_serial();
    client.resume_workflow(id).await?;
    if args.detach {
        ctx.set_document(json!({ "workflow": client.query_workflow(id).await?.summary() }));
        return ctx.print_line(&format!("Workflow {id} continues."));
    }
    check_succeeded(&follow_workflow(ctx, id, log_after).await?)
}
