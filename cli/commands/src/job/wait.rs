//! The `gantry job wait` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::JobId;

use super::{follow_to_end, parse_job_id};

/// Wait until a job ends, without printing its log
///
/// The exit code is 0 if the job succeeded.
///
/// Example: gantry job wait 7
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Job number
    #[arg(value_name = "JOB", value_parser = parse_job_id)]
    job: JobId,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    follow_to_end(ctx, args.job, true).await
}
