//! The `gantry instance delete` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::InstanceName;

use crate::instance::many::{confirm_all, submit_all};
use crate::instance::remove;
use crate::instance::selection::InstanceSelectionArgs;

/// Delete instances and their disks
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
    if others.is_empty() {
        return remove::run(ctx, first).await;
    }
    let names = [&first.instance_name].into_iter().chain(&others).map(ToString::to_string);
    let selection = InstanceSelectionArgs::new(names.collect(), false, false, false);
    let selected = selection.select(ctx).await?;
    if !first.force && first.job.takes_effect() {
        confirm_all(ctx, "deletion", &selected, "All data on their disks will be lost.\n").await?;
    }
    let ops = selected.targets.iter().map(|target| first.to_opcode(target.name.clone()).into());
    submit_all(ctx, &selected, ops.collect(), first.job).await
}
