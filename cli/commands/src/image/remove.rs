//! The `gantry image remove` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::ImageName;
use gantry_model::opcodes::ImageRemove;

/// Remove an image from all nodes
///
/// Instances that were installed from it keep working, but need another OS for a reinstall.
///
/// Example: gantry image remove -f debian-12
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the image, as in `gantry image list`
    #[arg(value_name = "NAME")]
    image_name: ImageName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.force && args.job.takes_effect() {
        let question =
            format!("This will remove image {} from all nodes. Continue?", args.image_name);
        confirm_or_abort(ctx, &question, "Remove the image").await?;
    }
    let request = ctx.request(ImageRemove { image_name: args.image_name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
