//! Runs a command on several instances: asks for confirmation, then submits one job per instance.

use gantry_framework::confirm::confirm_multiple;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_many;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::OpCode;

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

pub(super) async fn submit_all(
    ctx: &mut Context<'_>,
    selected: &SelectedInstances,
    ops: Vec<OpCode>,
    job: JobArgs,
) -> Result<(), CommandError> {
    let names = selected.targets.iter().map(|target| target.name.to_string());
    let requests = names.zip(ops).map(|(name, op)| (name, ctx.request(op, &job.op_options())));
    let requests = requests.collect();
    run_many(ctx, requests, job.submit, selected.is_multiple).await
}
