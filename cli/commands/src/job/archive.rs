//! The `gantry job archive` command.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_model::ids::JobId;
use serde_json::json;

use super::parse_job_id;

/// Archive jobs that have ended
///
/// Archived jobs no longer appear in the list, but `gantry job info` still shows them.
///
/// Example: gantry job archive 7 8
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Job numbers
    #[arg(value_name = "JOB", required = true, value_parser = parse_job_id)]
    jobs: Vec<JobId>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let answers = client.archive(args.jobs.clone()).await?;
    let mut archived = Vec::new();
    let mut n_failed = 0;
    for (job, answer) in args.jobs.iter().zip(answers) {
        match answer {
            Ok(()) => archived.push(*job),
            Err(fault) => {
                n_failed += 1;
                // Print Ganeti's message, which scripts may match, and the reason on its own line.
                ctx.warn(&format!("Failed to archive job with ID '{job}'"))?;
                ctx.warn(&format!("Hint: {}", fault.one_line()))?;
            }
        }
    }
    ctx.set_document(json!({ "archived": archived }));
    if n_failed == 0 {
        return Ok(());
    }
    let failure = Failure::SomeJobs { n_failed, n_jobs: args.jobs.len(), unknown: None };
    Err(CommandError::new(CommandErrorKind::Failed, failure))
}
