//! Submits a single job and waits for it, unless `--submit` or `--plan` is given.

use gantry_client::wording::describe_change;
use gantry_model::ids::JobId;
use gantry_model::messages::{EventKind, QueryHistory};
use gantry_model::opcodes::ParameterChange;
use gantry_model::opcodes::{InstanceSetParams, NewJob, OpRequest, Operation};
use serde_json::json;

use super::plan::show_plans;
use super::progress::{JobEnd, follow};
use super::status_line::BatchPosition;
use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::options::{OpOptions, SubmitArgs};
use crate::output::escape::escape_controls;

/// Runs an opcode and returns its result; `None` if it was only submitted, planned or a dry run.
///
/// # Errors
/// As for [`run_job`].
pub async fn run_op<O: Operation>(
    ctx: &mut Context<'_>,
    op: O,
    op_options: &OpOptions,
    options: SubmitArgs,
) -> Result<Option<O::Output>, CommandError> {
    let request = ctx.request(op.into(), op_options);
    match run_one(ctx, request, options).await? {
        Some(end) => end.output::<O>(),
        None => Ok(None),
    }
}

/// Runs an opcode whose result is a list, and returns the list.
///
/// # Errors
/// As for [`run_job`].
pub async fn run_query<Row, O: Operation<Output = Vec<Row>>>(
    ctx: &mut Context<'_>,
    op: O,
    op_options: &OpOptions,
) -> Result<Vec<Row>, CommandError> {
    Ok(run_op(ctx, op, op_options, SubmitArgs::default()).await?.unwrap_or_default())
}

/// Like [`run_job`], for a job with one opcode.
///
/// # Errors
/// As for [`run_job`].
pub async fn run_one(
    ctx: &mut Context<'_>,
    request: OpRequest,
    options: SubmitArgs,
) -> Result<Option<JobEnd>, CommandError> {
    run_job(ctx, vec![request], options).await
}

/// Submits a job and follows its log until it finishes. Returns `None` with `--submit` or `--plan`.
///
/// # Errors
/// [`Failure::Rejected`] if the job is rejected, [`Failure::Job`] if it fails, and
/// [`Failure::JobCanceled`] if it is canceled.
pub async fn run_job(
    ctx: &mut Context<'_>,
    ops: Vec<OpRequest>,
    options: SubmitArgs,
) -> Result<Option<JobEnd>, CommandError> {
    if options.plan {
        show_plans(ctx, vec![NewJob { ops }]).await?;
        return Ok(None);
    }
    let client = ctx.client().await?;
    let mut answers = client.submit_with(vec![NewJob { ops }], options.ignores_drain).await?;
    let job = match answers.pop() {
        Some(answer) => answer?,
        None => {
            let text = "no answer for the job".to_owned();
            return Err(CommandError::new(CommandErrorKind::Internal, Failure::Bug(text)));
        }
    };
    if options.print_jobid {
        ctx.print_line(&job.to_string())?;
    }
    if options.submit {
        ctx.set_document(json!({"job": job, "status": "queued"}));
        ctx.warn(&format!("JobID: {job}"))?;
        return Ok(None);
    }
    let end = follow(ctx, &client, job, BatchPosition::SINGLE, false).await?;
    ctx.set_document(end.to_json());
    end.into_result().map(Some)
}

/// Runs an opcode that modifies an object, and prints the changed parameters. `object` is a
/// description such as `node node1`.
///
/// # Errors
/// As for [`run_job`].
pub async fn run_modify(
    ctx: &mut Context<'_>,
    object: &str,
    request: OpRequest,
    options: SubmitArgs,
) -> Result<(), CommandError> {
    let Some(end) = run_one(ctx, request, options).await? else { return Ok(()) };
    // The opcodes that modify nodes and groups return the same type as `InstanceSetParams`.
    let changes = end.output::<InstanceSetParams>()?.unwrap_or_default();
    if ctx.json() || changes.is_empty() {
        return Ok(());
    }
    ctx.print_line(&format!("Modified {object}"))?;
    let lines = match ctx.dialect {
        Dialect::Gantry => describe_changes_of(ctx, end.job, object).await,
        Dialect::Ganeti => {
            let made = changes.iter().filter(|change| change.pending_restart().is_none());
            made.map(|ParameterChange { name, value }| format!("{name:<5} -> {value}")).collect()
        }
    };
    for line in lines {
        ctx.print_line(&format!(" - {line}"))?;
    }
    for names in changes.iter().filter_map(ParameterChange::pending_restart) {
        let names = ctx.dialect.name_parameters(names);
        ctx.print_line(&format!("The guest needs a restart for {names}."))?;
    }
    Ok(())
}

/// How many of an object's latest events are searched for those of a job that has just ended.
const RECENT_EVENTS: u32 = 50;

/// What the history says that a job has done to `object`, in the words of `--plan`.
async fn describe_changes_of(ctx: &mut Context<'_>, job: JobId, object: &str) -> Vec<String> {
    let name = object.rsplit(' ').next().map(str::to_owned);
    let query = QueryHistory { object: name, limit: RECENT_EVENTS };
    let history = async { Ok::<_, CommandError>(ctx.client().await?.query_history(&query).await?) };
    // The job has succeeded, so the command must not fail now.
    let Ok(history) = history.await else { return vec![format!("see `gantry job show {job}`")] };
    let changes = history.events.into_iter().flat_map(|event| match event.what {
        EventKind::Change { author, changes, .. } if author.job == Some(job) => changes,
        _ => Vec::new(),
    });
    changes.flat_map(|change| describe_change(&change)).map(|line| escape_controls(&line)).collect()
}
