//! `gantry backup copy`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::BackupCopy;

/// Copy backups to a second repository now
///
/// The target gets the backups that it lacks and that its own rules would keep. Only new blocks are
/// sent. `gantry repository modify --copy-of` and --schedule repeat this regularly.
///
/// Example: gantry backup copy --from nas offsite
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Repository that gets the copies
    #[arg(value_name = "REPOSITORY")]
    repository: RepositoryName,
    /// Repository to copy from; the default is the target's --copy-of
    #[arg(long, value_name = "NAME")]
    from: Option<RepositoryName>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = BackupCopy { repository: args.repository, source: args.from };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
