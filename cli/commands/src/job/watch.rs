//! The `gantry job watch` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::JobId;

use super::{follow_to_end, parse_job_id};

/// Print the log of a job until it ends
///
/// The exit code is 0 if the job succeeded.
///
/// Example: gantry job watch 7
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Job number
    #[arg(value_name = "JOB", value_parser = parse_job_id)]
    job: JobId,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let title = format!("Output from job {} follows", args.job);
    ctx.print_line(&title)?;
    ctx.print_line(&"-".repeat(title.len()))?;
    follow_to_end(ctx, args.job, false).await
}
