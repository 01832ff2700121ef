//! `gantry backup remove`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupRemove;

/// Remove the export of an instance from all nodes
///
/// As in Ganeti, it does not ask for confirmation. It needs the full name, so that it cannot remove
/// another export than you mean.
///
/// Example: gantry backup remove web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the export, as in `gantry backup list`
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request =
        ctx.request(BackupRemove { instance_name: args.instance_name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
