//! The `gantry workflow watch` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::workflows::{check_succeeded, follow_workflow};
use gantry_model::ids::WorkflowId;

use super::parse_workflow_id;

/// Print the log of a workflow until it ends or is paused
///
/// The exit code is 0 if the workflow succeeded. Ctrl-C ends only this command.
///
/// Example: gantry workflow watch 3
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Workflow number
    #[arg(value_name = "WORKFLOW", value_parser = parse_workflow_id)]
    workflow: WorkflowId,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    check_succeeded(&follow_workflow(ctx, args.workflow, 0).await?)
}
