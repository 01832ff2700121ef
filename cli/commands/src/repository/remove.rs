//! The `gantry repository remove` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::RepositoryRemove;

/// Make the cluster forget a repository and its key; the backups stay
///
/// Example: gantry repository remove -f nas
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the repository
    #[arg(value_name = "NAME")]
    name: RepositoryName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.force && args.job.takes_effect() {
        let name = &args.name;
        let question =
            format!("Only your key file can open repository {name} afterwards. Continue?");
        confirm_or_abort(ctx, &question, "Remove the repository").await?;
    }
    let request = ctx.request(RepositoryRemove { name: args.name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
