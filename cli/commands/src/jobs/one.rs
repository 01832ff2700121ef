//! One job: submit it, and wait for it unless asked not to.

use gantry_model::messages::NewJob;
use gantry_model::opcodes::{NEEDS_RESTART, OpRequest};
use serde_json::{Value, json};

use super::plan::show_plans;
use super::progress::{JobEnd, follow};
use super::status_line::Place;
use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::options::SubmitArgs;

/// Runs an opcode whose result is a list, and returns its rows.
///
/// # Errors
/// When the job is refused or fails.
pub(crate) async fn run_query(
    ctx: &mut Context<'_>,
    request: OpRequest,
) -> Result<Vec<Value>, CommandError> {
    let end = run_one(ctx, request, SubmitArgs::default()).await?;
    Ok(match end.and_then(|mut end| end.results.pop()) {
        Some(Value::Array(rows)) => rows,
        _ => Vec::new(),
    })
}

/// Submits a job of one opcode and follows it. `None` when it was only submitted.
///
/// # Errors
/// When the job is refused or fails.
pub(crate) async fn run_one(
    ctx: &mut Context<'_>,
    request: OpRequest,
    options: SubmitArgs,
) -> Result<Option<JobEnd>, CommandError> {
    run_job(ctx, vec![request], options).await
}

/// The same with several opcodes, one after the other.
///
/// # Errors
/// The same.
pub(crate) async fn run_job(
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
        ctx.say(&job.to_string())?;
    }
    if options.submit {
        ctx.set_document(json!({"job": job, "status": "queued"}));
        ctx.warn(&format!("JobID: {job}"))?;
        return Ok(None);
    }
    let end = follow(ctx, &client, (job, Place::ALONE), false).await?;
    ctx.set_document(end.document());
    end.into_result().map(Some)
}

/// Runs an opcode that answers with pairs of name and value, and lists them. `what` is its object,
/// such as `node node1`.
///
/// # Errors
/// As [`run_one`].
pub(crate) async fn run_modify(
    ctx: &mut Context<'_>,
    what: &str,
    request: OpRequest,
    options: SubmitArgs,
) -> Result<(), CommandError> {
    let Some(end) = run_one(ctx, request, options).await? else { return Ok(()) };
    let changes = end.results.first().and_then(Value::as_array).cloned().unwrap_or_default();
    if ctx.json() || changes.is_empty() {
        return Ok(());
    }
    ctx.say(&format!("Modified {what}"))?;
    for change in changes {
        if let (Some(param), Some(value)) = (change[0].as_str(), change[1].as_str()) {
            ctx.say(&match param {
                NEEDS_RESTART => format!("The guest needs a restart for {value}."),
                _ => format!(" - {param:<5} -> {value}"),
            })?;
        }
    }
    Ok(())
}
