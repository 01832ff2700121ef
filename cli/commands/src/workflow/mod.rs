//! The `gantry workflow` commands.

mod abort;
mod info;
mod list;
mod pause;
mod resume;
mod watch;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::ParseError;
use gantry_model::ids::WorkflowId;

/// Commands on workflows.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum WorkflowCommand {
    List(list::Args),
    Info(info::Args),
    Watch(watch::Args),
    Pause(pause::Args),
    Resume(resume::Args),
    Abort(abort::Args),
}

impl WorkflowCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::List(args) => list::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Watch(args) => watch::run(ctx, args).await,
            Self::Pause(args) => pause::run(ctx, args).await,
            Self::Resume(args) => resume::run(ctx, args).await,
            Self::Abort(args) => abort::run(ctx, args).await,
        }
    }
}

/// Parses a workflow number for clap.
fn parse_workflow_id(text: &str) -> Result<WorkflowId, ParseError> {
    text.parse().map_err(|_| ParseError::new("workflow", text, "the number of a workflow"))
}
