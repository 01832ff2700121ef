//! `gantry bin purge`

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_many;
use gantry_framework::options::JobArgs;
use gantry_model::names::join_names;

use super::{describe, find};

/// Delete instances or disks in the bin for good
///
/// Example: gantry bin purge --yes web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Names of instances, or ids from `gantry bin list`
    #[arg(value_name = "NAME|ID", required_unless_present = "all")]
    entries: Vec<String>,
    /// Purge everything
    #[arg(long, conflicts_with = "entries")]
    all: bool,
    /// Forget them even if their data cannot be removed, as on a dead node
    #[arg(long)]
    ignore_failures: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let bin = ctx.client().await?.query_bin().await?;
    let mut selected = Vec::from_iter(bin.iter().filter(|_| args.all));
    for key in &args.entries {
        selected.push(find(&bin, key)?);
    }
    if selected.is_empty() {
        return ctx.print_message("The bin is empty.");
    }
    if args.job.takes_effect() {
        let names = join_names(selected.iter().map(|entry| describe(entry)));
        let question = format!("All data of {names} will be lost.\nContinue?");
        confirm_or_abort(ctx, &question, "Purge them").await?;
    }
    let options = args.job.op_options();
    let requests = selected
        .into_iter()
        .map(|entry| (describe(entry), ctx.request(entry.purge(args.ignore_failures), &options)));
    let requests = requests.collect();
    run_many(ctx, requests, args.job.submit, false).await
}
