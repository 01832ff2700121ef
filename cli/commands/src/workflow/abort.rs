//! The `gantry workflow abort` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::workflows::abort_workflow;
use gantry_model::ids::WorkflowId;

use super::parse_workflow_id;

/// End a workflow early, and show in which state it leaves the nodes
///
/// The workflow first waits for the jobs and commands that it has begun. A maintenance then brings
/// the guests back. Nothing else is undone.
///
/// Example: gantry workflow abort 3
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Workflow number
    #[arg(value_name = "WORKFLOW", value_parser = parse_workflow_id)]
    workflow: WorkflowId,
    /// Wait for as little as possible, and end it even if it cannot clean up
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    abort_workflow(ctx, args.workflow, args.force).await
}
