//! `gantry undo`

use gantry_client::wording::{describe_change, opcode_title};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{follow_submitted, run_job};
use gantry_framework::options::JobArgs;
use gantry_model::ids::JobId;
use gantry_model::jobs::plan::JobPlan;
use gantry_model::opcodes::NewJob;

/// Reverse what a job has changed in the configuration
///
/// It is refused if data would be lost, or if a later job has changed the same field. What the job
/// has created goes to the bin, and what it has deleted comes back from there. `gantry history`
/// shows the numbers of the jobs.
///
/// Example: gantry undo 42
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of the job
    #[arg(value_name = "JOB")]
    id: JobId,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let options = args.job.op_options();
    let ops = client.plan_undo(args.id).await?.ops;
    let ops = Vec::from_iter(ops.into_iter().map(|op| ctx.request(op, &options)));
    if args.job.takes_effect() {
        // This also finds what would stop the job halfway.
        let plan = client.plan(NewJob { ops: ops.clone() }).await?;
        let question = format!("To undo job {}:\n{}Continue?", args.id, describe(&plan));
        confirm_or_abort(ctx, &question, "Undo the job").await?;
    }
    match run_job(ctx, ops, args.job.submit).await? {
        Some(end) if args.job.takes_effect() => {
            follow_submitted(ctx, &end).await?;
            ctx.print_message(&format!("Job {} has undone job {}.", end.job, args.id))
        }
        _ => Ok(()),
    }
}

fn describe(plan: &JobPlan) -> String {
    let mut text = String::new();
    for op in &plan.ops {
        text.push_str(&format!("  {}\n", opcode_title(&op.summary)));
        for line in op.changes.iter().flat_map(describe_change).chain(op.notes.iter().cloned()) {
            text.push_str(&format!("    {line}\n"));
        }
    }
    text
}
