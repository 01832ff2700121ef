//! `gantry cluster rename`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::ClusterName;
use gantry_model::opcodes::ClusterRename;

/// Rename the cluster
///
/// The master IP stays as it is; `gantry cluster modify --master-ip` changes it.
///
/// Example: gantry cluster rename berlin.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// New name
    #[arg(value_name = "NEWNAME")]
    name: ClusterName,
    /// Ignored: the command interrupts nothing, so it does not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let old_name = ctx.client().await?.query_cluster().await?.cluster.name;
    let message = format!("Cluster renamed from '{old_name}' to '{}'", args.name);
    let request = ctx.request(ClusterRename { name: args.name }, &args.job.op_options());
    match run_one(ctx, request, args.job.submit).await? {
        Some(_) if args.job.takes_effect() => ctx.print_line(&message),
        _ => Ok(()),
    }
}
