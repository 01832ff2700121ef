//! `gantry bin restore`

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_with_follow_ups;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;

/// Bring a deleted instance or disk back
///
/// An instance gets its data, identity and addresses back, and starts if it was running. A disk
/// returns to its instance.
///
/// Example: gantry bin restore web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of an instance, or an id from `gantry bin list`
    #[arg(value_name = "NAME|ID")]
    entry: String,
    /// New name, if another instance has got the old one
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<InstanceName>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let bin = ctx.client().await?.query_bin().await?;
    let op = super::find(&bin, &args.entry)?.restoration(args.new_name);
    let op =
        op.map_err(|fault| CommandError::new(CommandErrorKind::Failed, Failure::Rejected(fault)))?;
    let request = ctx.request(op, &args.job.op_options());
    run_with_follow_ups(ctx, request, args.job.submit).await
}
