//! Starts workflows and prints their progress. The workflow does not depend on this process.

use std::time::Duration;

use futures_util::FutureExt as _;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{NodeUuid, WorkflowId};
use gantry_model::messages::{JOB_WAIT_MAX, RunOnce, RunProgress, RunState};
use gantry_model::names::NodeName;
use gantry_model::workflows::{
    AbortMode, JobDefaults, LoggedJob, WorkflowEvent, WorkflowKind, WorkflowSpec, WorkflowStatus,
    WorkflowSummary,
};
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::jobs::finish_batch;
use crate::options::SubmitArgs;
use crate::target_nodes::show_output;

/// How long a node may take to return the output of a command. It may be rebooting already, and a
/// higher value would then delay the following lines.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason trail and debug level of this command, for the jobs of a workflow.
#[must_use]
pub fn job_defaults(ctx: &Context<'_>) -> JobDefaults {
    JobDefaults {
        origin: ctx.origin(),
        reason: ctx.reason(),
        priority: 0,
        debug_level: ctx.globals.debug.into(),
    }
}

/// Starts a workflow and prints its progress until it has ended or is paused.
///
/// # Errors
/// If it cannot be started, and as [`follow_workflow`] and [`check_succeeded`].
pub async fn run_workflow(
    ctx: &mut Context<'_>,
    spec: WorkflowSpec,
    defaults: JobDefaults,
) -> Result<(), CommandError> {
    let workflow = start_workflow(ctx, spec, defaults).await?;
    check_succeeded(&follow_workflow(ctx, workflow, 0).await?)
}

/// Starts a workflow and returns its number.
///
/// # Errors
/// [`Failure::Client`] if the master refuses it or does not answer.
pub async fn start_workflow(
    ctx: &mut Context<'_>,
    spec: WorkflowSpec,
    defaults: JobDefaults,
) -> Result<WorkflowId, CommandError> {
    let client = ctx.client().await?;
    ctx.hint_if_interrupted = Some(MAY_HAVE_STARTED_HINT.to_owned());
    Ok(client.start_workflow(spec, defaults).await?)
}

/// Printed on Ctrl-C while a start has not been answered.
pub const MAY_HAVE_STARTED_HINT: &str = "it may have started; see `gantry workflow list`";

/// Aborts a workflow and prints what it does until it has ended.
///
/// # Errors
/// As [`follow_workflow`], and if the workflow pauses because it cannot clean up.
pub async fn abort_workflow(
    ctx: &mut Context<'_>,
    workflow: WorkflowId,
    force: bool,
) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let log_after = client.query_workflow(workflow).await?.log_serial();
    let mode = if force { AbortMode::Forced } else { AbortMode::Orderly };
    client.abort_workflow(workflow, mode).await?;
    let summary = follow_workflow(ctx, workflow, log_after).await?;
    if summary.status == WorkflowStatus::Aborted { Ok(()) } else { check_succeeded(&summary) }
}

/// Prints the log entries after `log_after` until the workflow has ended or is paused. Adds the
/// workflow and the jobs that were shown to the document of `--json`.
///
/// # Errors
/// [`Failure::Interrupted`] after Ctrl-C, and [`Failure::Client`] if the cluster does not answer.
/// The workflow continues in both cases. A failed workflow is not an error.
pub async fn follow_workflow(
    ctx: &mut Context<'_>,
    workflow: WorkflowId,
    log_after: u64,
) -> Result<WorkflowSummary, CommandError> {
    let hint = format!(
        "workflow {workflow} continues on the master; `gantry workflow watch {workflow}` shows it \
         again, and `gantry workflow abort {workflow}` ends it"
    );
    ctx.hint_if_interrupted = Some(hint.clone());
    let document = ctx.take_document().filter(Value::is_object).unwrap_or_else(|| json!({}));
    let mut follower = Follower { workflow, log_after, document };
    follower.document["workflow"] = json!({ "id": workflow });
    // Only a command that handles Ctrl-C itself, such as hbal, still has the real future here.
    let interrupt = std::mem::replace(&mut ctx.io.interrupt, std::future::pending().boxed());
    let result = tokio::select! {
        biased;
        result = follower.follow(ctx) => match result {
            Err(error) if !is_unknown(&error) => Err(error.hint(hint)),
            other => other,
        },
        () = interrupt => {
            Err(CommandError::new(CommandErrorKind::Interrupted, Failure::Interrupted))
        }
    };
    ctx.set_document(follower.document);
    result
}

fn is_unknown(error: &CommandError) -> bool {
    error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity)
}

/// Converts a workflow that has not succeeded into an error that says what to do next.
///
/// # Errors
/// Unless the workflow has succeeded.
pub fn check_succeeded(summary: &WorkflowSummary) -> Result<(), CommandError> {
    if summary.status == WorkflowStatus::Succeeded {
        return Ok(());
    }
    let text = match &summary.problem {
        Some(problem) => problem.text.clone(),
        None => format!("workflow {} was {}", summary.id, summary.status.as_str()),
    };
    Err(CommandError { hints: next_steps(summary), ..CommandError::failure(text) })
}

/// What the user can do about a workflow that is paused or has failed.
#[must_use]
pub fn next_steps(summary: &WorkflowSummary) -> Vec<String> {
    let mut hints =
        summary.problem.as_ref().map(|problem| problem.hints.clone()).unwrap_or_default();
    if summary.status == WorkflowStatus::Paused {
        let id = summary.id;
        hints.push(format!(
            "workflow {id} is paused; continue with `gantry workflow resume {id}`, or give up with \
             `gantry workflow abort {id}`"
        ));
    }
    hints
}

struct Follower {
    workflow: WorkflowId,
    /// The serial of the last log entry that was printed.
    log_after: u64,
    document: Value,
}

impl Follower {
    async fn follow(&mut self, ctx: &mut Context<'_>) -> Result<WorkflowSummary, CommandError> {
        let mut watch = ctx.client().await?.watch_workflow(self.workflow, self.log_after);
        loop {
            // This is what --json prints if Ctrl-C ends the command.
            ctx.set_document(self.document.clone());
            let update = watch.next(JOB_WAIT_MAX).await?;
            self.document["workflow"] = json!(update.summary);
            for entry in update.log {
                if entry.serial > self.log_after + 1 {
                    ctx.warn("Note: some earlier lines are no longer in the workflow's log.")?;
                }
                self.log_after = entry.serial;
                self.show(ctx, update.summary.kind, entry.event).await?;
            }
            if !update.summary.status.is_active() {
                return Ok(update.summary);
            }
        }
    }

    async fn show(
        &mut self,
        ctx: &mut Context<'_>,
        kind: WorkflowKind,
        event: WorkflowEvent,
    ) -> Result<(), CommandError> {
        match event {
            WorkflowEvent::Message(text) => ctx.print_message(&text),
            WorkflowEvent::Warning(text) => ctx.warn(&text),
            WorkflowEvent::Jobs(jobs) if shows_jobs(kind) => self.follow_jobs(ctx, jobs).await,
            WorkflowEvent::Jobs(_) => Ok(()),
            WorkflowEvent::CommandEnded { node, name, run } => {
                show_command_output(ctx, node, &name, &RunOnce { run, shell: None }).await
            }
        }
    }

    async fn follow_jobs(
        &mut self,
        ctx: &mut Context<'_>,
        jobs: Vec<LoggedJob>,
    ) -> Result<(), CommandError> {
        let named = jobs.into_iter().map(|job| (job.subject, Ok(job.id))).collect();
        match finish_batch(ctx, named, SubmitArgs::default(), true).await {
            Ok(()) => {}
            // The failures have been printed, and the workflow decides what they mean.
            Err(error) if matches!(*error.error, Failure::SomeJobs { .. }) => {}
            Err(error) => return Err(error),
        }
        let batch = ctx.take_document().unwrap_or_default();
        let mut all = self.document["jobs"].as_array().cloned().unwrap_or_default();
        all.extend(batch["jobs"].as_array().cloned().unwrap_or_default());
        self.document["jobs"] = Value::Array(all);
        Ok(())
    }
}

/// Fetches the output of a command from its node, which gives it only to administrators.
async fn show_command_output(
    ctx: &mut Context<'_>,
    node: NodeUuid,
    name: &NodeName,
    query: &RunOnce,
) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    match tokio::time::timeout(OUTPUT_TIMEOUT, client.run_once(node, query)).await {
        Ok(Ok(RunProgress { state: RunState::Ended(result), .. })) => {
            show_output(ctx, name, &result.output, true)
        }
        _ => ctx.warn(&format!(
            "{name}: the output cannot be fetched; it is in runs/{} in that node's state directory",
            query.run
        )),
    }
}

/// Whether the logs of the jobs are printed. The other workflows report their own progress.
fn shows_jobs(kind: WorkflowKind) -> bool {
    !matches!(kind, WorkflowKind::Maintenance | WorkflowKind::Upgrade | WorkflowKind::Repair)
}
