//! `gantry backup protect` and `unprotect`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::backups::BackupId;
use gantry_model::opcodes::BackupProtect;

use crate::repository::RepositoryArg;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// ID of a backup, as in `gantry backup catalog INSTANCE`
    #[arg(value_name = "ID")]
    backup: BackupId,
    #[command(flatten)]
    of: RepositoryArg,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(
    ctx: &mut Context<'_>,
    args: Args,
    protected: bool,
) -> Result<(), CommandError> {
    let backup = args.backup.to_string();
    let op = BackupProtect { repository: args.of.repository, backup, protected };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
