//! The `gantry instance delete` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::spelling::abbreviations;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::OpRequest;

use crate::instance::many::{confirm_all, submit_all};
use crate::instance::remove;
use crate::instance::selection::InstanceSelectionArgs;
use crate::instance::selection::SelectedInstances;

/// Delete instances and their disks
///
/// With --yes, names cannot be shortened.
///
/// Example: gantry instance delete web1
///
/// Example: gantry instance delete test1 test2 --yes
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    #[command(flatten)]
    first: remove::Args,
    /// More instances
    #[arg(value_name = "INSTANCE")]
    others: Vec<InstanceName>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { first, others } = args;
    let typed = [&first.instance_name].into_iter().chain(&others).map(ToString::to_string);
    let typed: Vec<String> = typed.collect();
    let selected =
        InstanceSelectionArgs::new(typed.clone(), false, false, false).select(ctx).await?;
    if first.job.takes_effect() && (first.force || ctx.globals.yes) {
        refuse_abbreviations(&typed, &selected)?;
    }
    if others.is_empty() {
        return remove::run(ctx, first).await;
    }
    let ops = selected.targets.iter().map(|target| first.to_opcode(ctx, target.name.clone()));
    let mut ops: Vec<OpRequest> = ops.map(Into::into).collect();
    if !first.force && first.job.takes_effect() {
        let keeps_data = crate::recycle_bin::keeps_data(ctx, first.use_bin(ctx)).await?;
        let effect = if keeps_data {
            ops.iter_mut().for_each(OpRequest::require_bin);
            "They will go to the bin.\n"
        } else {
            "All data on their disks will be lost.\n"
        };
        confirm_all(ctx, "deletion", &selected, effect).await?;
    }
    submit_all(ctx, &selected, ops, first.job).await
}

/// A script that deletes `web` a second time would otherwise delete `web.prod`.
fn refuse_abbreviations(
    typed: &[String],
    selected: &SelectedInstances,
) -> Result<(), CommandError> {
    let is_typed = |name: &str| typed.iter().any(|typed| typed.eq_ignore_ascii_case(name));
    let is_abbreviated = |name: &&str| !is_typed(name) && abbreviations(name).any(is_typed);
    match selected.targets.iter().map(|target| target.name.as_str()).find(is_abbreviated) {
        Some(name) => Err(CommandError::argument(format!(
            "a deletion without a question needs the full name, {name}"
        ))),
        None => Ok(()),
    }
}
