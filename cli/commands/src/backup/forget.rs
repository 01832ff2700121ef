//! `gantry backup forget`

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupPrune;

use crate::repository::RepositoryArg;

/// Remove certain backups, and free their space
///
/// The other backups stay complete, even those that were made incrementally.
///
/// Example: gantry backup forget -f --instance web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// IDs of backups, as in `gantry backup catalog INSTANCE`
    #[arg(value_name = "ID", required_unless_present = "instance", conflicts_with = "instance")]
    backups: Vec<BackupId>,
    /// Remove all backups of the instance with this full name
    #[arg(long, value_name = "INSTANCE")]
    instance: Option<InstanceName>,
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
        let selection = match &args.instance {
            Some(name) => format!("all backups of instance {name}"),
            None => format!("{} backup(s)", args.backups.len()),
        };
        confirm_or_abort(
            ctx,
            &format!("This will remove {selection}. Continue?"),
            "Remove the backups",
        )
        .await?;
    }
    let backups = args.backups.iter().map(ToString::to_string).collect();
    let op = BackupPrune {
        repository: args.of.repository,
        instance_name: args.instance,
        backups,
        scheduled: false,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
