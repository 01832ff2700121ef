//! Runs a command on several instances: asks for confirmation, then submits one job per instance.

use gantry_framework::confirm::confirm_multiple;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_many;
use gantry_framework::options::JobArgs;
use gantry_model::config::StartOrder;
use gantry_model::opcodes::{OpCode, OpRequest, OrderDirection, OrderedRequest, in_start_order};

use super::selection::{InstanceSelectionArgs, SelectedInstances, Target};

/// Submits one job per selected instance. `verb` appears in the confirmation prompt.
pub(crate) async fn submit_for_each(
    ctx: &mut Context<'_>,
    verb: &str,
    instances: &InstanceSelectionArgs,
    job: JobArgs,
    op: impl Fn(&Target) -> Result<OpCode, CommandError>,
) -> Result<(), CommandError> {
    let selected = instances.select(ctx).await?;
    if selected.targets.is_empty() && selected.is_all {
        return ctx.print_line(&format!("Cluster is empty, no instances to {verb}"));
    }
    // Build the opcodes first, so that invalid options are reported before the prompt.
    let ops = selected.targets.iter().map(op).collect::<Result<Vec<_>, _>>()?;
    if selected.is_multiple && !instances.force_multiple && job.takes_effect() {
        confirm_all(ctx, verb, &selected, "").await?;
    }
    submit_all(ctx, &selected, ops, job).await
}

/// Lists the instances and asks for confirmation. `extra` is printed with the prompt.
pub(super) async fn confirm_all(
    ctx: &mut Context<'_>,
    verb: &str,
    selected: &SelectedInstances,
    extra: &str,
) -> Result<(), CommandError> {
    let names: Vec<String> =
        selected.targets.iter().map(|target| target.name.to_string()).collect();
    if confirm_multiple(ctx, verb, "instances", &names, extra).await? {
        return Ok(());
    }
    let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
    Err(declined.hint("use --force-multiple to skip the question"))
}

/// Submits `ops`, one for each selected instance. Starts and stops follow the start order.
pub(super) async fn submit_all(
    ctx: &mut Context<'_>,
    selected: &SelectedInstances,
    ops: Vec<impl Into<OpRequest>>,
    job: JobArgs,
) -> Result<(), CommandError> {
    let ops: Vec<OpRequest> = ops.into_iter().map(Into::into).collect();
    let direction = match ops.first().map(|first| &first.op).filter(|_| job.takes_effect()) {
        Some(OpCode::InstanceStartup(_)) => Some(OrderDirection::Start),
        Some(OpCode::InstanceShutdown(_) | OpCode::InstanceSuspend(_)) => {
            Some(OrderDirection::Stop)
        }
        _ => None,
    };
    let mut requests = Vec::new();
    for (target, op) in selected.targets.iter().zip(ops) {
        let delay_s = target.start_delay.unwrap_or_default();
        requests.push(OrderedRequest {
            label: target.name.to_string(),
            start: StartOrder { order: target.start_order, delay_s },
            request: ctx.request(op, &job.op_options()),
        });
    }
    let requests: Vec<(String, OpRequest)> = match direction {
        Some(direction) => in_start_order(requests, direction),
        None => requests.into_iter().map(|job| (job.label, job.request)).collect(),
    };
    run_many(ctx, requests, job.submit, selected.is_multiple).await
}
