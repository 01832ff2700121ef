//! `gantry backup prune`

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::BackupPrune;

use crate::repository::RepositoryArg;

/// Remove the backups that have expired, and free their space
///
/// `gantry repository modify` sets the rules, and `gantry backup catalog INSTANCE` shows their
/// effect. --plan lists what would be removed. New backups wait meanwhile.
///
/// Example: gantry backup prune -f
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    of: RepositoryArg,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.force && args.job.takes_effect() {
        confirm_or_abort(
            ctx,
            "This will remove all expired backups. Continue?",
            "Prune the repository",
        )
        .await?;
    }
    let op = BackupPrune {
        repository: args.of.repository,
        instance_name: None,
        backups: Vec::new(),
        scheduled: false,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
