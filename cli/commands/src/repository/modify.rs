//! `gantry repository modify`

use gantry_model::names::RepositoryName;

use super::settings::Settings;
use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_one;
use crate::options::JobArgs;

/// Change the schedule, the retention or the credentials of a repository
///
/// `gantry backup catalog INSTANCE` then shows which backups the next prune removes.
///
/// Example: gantry repository modify --keep-daily 7 --keep-monthly 12 nas
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the repository
    #[arg(value_name = "NAME")]
    name: RepositoryName,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.settings == Settings::default() {
        return Err(CommandError::argument("give at least one setting to change"));
    }
    let request = ctx.request(args.settings.opcode(args.name)?, &args.job.op());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
