//! The `gantry job` commands, also available as `gnt-job`.

mod archive;
mod autoarchive;
mod cancel;
mod change_priority;
mod info;
mod list;
mod list_fields;
mod selection;
pub(crate) mod show;
pub(crate) mod undo;
mod wait;
mod watch;

use gantry_client::ClientError;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{BatchPosition, JobEnd, follow, is_success, job_error_message};
use gantry_framework::parse::ParseError;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;

/// Commands on jobs.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum JobCommand {
    List(list::Args),
    ListFields(list_fields::Args),
    Archive(archive::Args),
    Autoarchive(autoarchive::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    Watch(watch::Args),
    Wait(wait::Args),
    Cancel(cancel::Args),
    ChangePriority(change_priority::Args),
}

impl JobCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, args).await,
            Self::Archive(args) => archive::run(ctx, args).await,
            Self::Autoarchive(args) => autoarchive::run(ctx, &args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Watch(args) => watch::run(ctx, &args).await,
            Self::Wait(args) => wait::run(ctx, &args).await,
            Self::Cancel(args) => cancel::run(ctx, &args).await,
            Self::ChangePriority(args) => change_priority::run(ctx, &args).await,
        }
    }
}

/// Parses a job number for clap.
fn parse_job_id(text: &str) -> Result<JobId, ParseError> {
    text.parse().map_err(|_| ParseError::new("job", text, "the number of a job"))
}

/// Whether the request failed because the job does not exist.
fn is_unknown(error: &ClientError) -> bool {
    error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity)
}

/// Follows an existing job until it ends, and prints the error if it fails.
async fn follow_to_end(ctx: &mut Context<'_>, job: JobId, quiet: bool) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let is_unknown = |fault: &Fault| fault.code == FaultCode::UnknownEntity;
    match follow(ctx, &client, job, BatchPosition::SINGLE, quiet).await {
        Ok(end) => report_end(ctx, end),
        Err(error) if error.fault().is_some_and(is_unknown) => {
            // This is Ganeti's message. Ganeti stores each job in a file.
            let text = "Error checking job status: Can't load job file";
            ctx.warn(&format!("Job {job} failed: {text}"))?;
            Err(job_failed_error())
        }
        Err(error) => Err(error),
    }
}

fn job_failed_error() -> CommandError {
    let failure = Failure::SomeJobs { n_failed: 1, n_jobs: 1, unknown: None };
    CommandError::new(CommandErrorKind::Failed, failure)
}

fn report_end(ctx: &mut Context<'_>, end: JobEnd) -> Result<(), CommandError> {
    ctx.set_document(end.to_json());
    if is_success(&end) {
        return Ok(());
    }
    let job = end.job;
    ctx.warn(&format!("Job {job} failed: {}", job_error_message(end, ctx.dialect)))?;
    Err(job_failed_error())
}
