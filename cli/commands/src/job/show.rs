//! The `gantry job show` command, which only `gantry`'s dialect has.

use std::time::Duration;

use gantry_client::wording::job_title;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::error::text::rejection_text;
use gantry_framework::jobs::progress::{find_blocker, print_log_line};
use gantry_framework::output::facts::{Fact, fact, print_facts};
use gantry_framework::output::time::format_time;
use gantry_model::jobs::JobRecord;
use gantry_model::opcodes::JobStatus;

use super::info;

/// Show what jobs have done, and why they have failed
///
/// Example: gantry job show 7
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Show the input, the result and the times of each operation instead
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    info: info::Args,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { full, info } = args;
    if full || ctx.json() {
        return info::run(ctx, info).await;
    }
    let client = ctx.client().await?;
    for (nth, job) in client.query_jobs(info.jobs).await?.iter().enumerate() {
        let mut facts = describe(ctx, job);
        if !job.status().is_final() {
            let mut blocker = find_blocker(&client.query_locks().await?, job.id);
            if blocker.is_none() && job.status() == JobStatus::Queued {
                let change = client.watch(job.id).next(Duration::ZERO).await?;
                blocker =
                    change.and_then(|change| change.waits_for).map(|reason| reason.to_string());
            }
            facts.extend(blocker.map(|blocker| fact("Waiting for", blocker)));
        }
        print_facts(ctx, nth, &facts)?;
        let log = Vec::from_iter(job.ops.iter().flat_map(|op| &op.log));
        if !log.is_empty() {
            ctx.print_line("")?;
        }
        log.into_iter().try_for_each(|line| print_log_line(ctx, line))?;
    }
    Ok(())
}

fn describe(ctx: &Context<'_>, job: &JobRecord) -> Vec<Fact> {
    let seconds = job.end.map(|end| end.micros_since(job.received) as f64 / 1e6);
    let mut facts = vec![
        fact("Job", job.id),
        fact("Task", job_title(job.ops.iter().map(|op| op.input.op.summary()))),
        fact("Status", job.status()),
        fact("User", job.origin().user().unwrap_or_default()),
        fact("Submitted", format_time(job.received, &(ctx.io.time_zone)())),
        fact("Took", seconds.map(|seconds| format!("{seconds:.1} s")).unwrap_or_default()),
    ];
    // The operations after the one that has failed only repeat that.
    let fault = job.ops.iter().find_map(|op| op.fault.as_ref());
    let error = fault.map(|fault| ctx.dialect.reword(&rejection_text(fault, ctx.dialect)));
    facts.extend(
        error
            .iter()
            .flat_map(|text| text.lines())
            .enumerate()
            .map(|(nth, line)| fact(if nth == 0 { "Error" } else { "" }, line.trim_start())),
    );
    facts
}
