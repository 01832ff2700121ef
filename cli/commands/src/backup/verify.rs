//! `gantry backup verify`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupVerify;

use crate::repository::RepositoryArg;

/// Read backups completely, and fail if one could not be restored
///
/// Example: gantry backup verify
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Full name of an instance; the default is all
    #[arg(value_name = "INSTANCE")]
    instance_name: Option<InstanceName>,
    /// Only the backup with this ID
    #[arg(long, value_name = "ID")]
    backup: Option<BackupId>,
    #[command(flatten)]
    of: RepositoryArg,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let repository = args.of.repository;
    let backup = args.backup.map(|id| id.to_string());
    let op = BackupVerify { repository, instance_name: args.instance_name, backup };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
