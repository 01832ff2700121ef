//! The `gantry image copy` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::ImageName;
use gantry_model::opcodes::ImageCopy;

/// Copy an image to all nodes that lack it
///
/// An automatic failover does not wait for a copy of the ISO in a guest's drive. `gantry image add`
/// copies an ISO to all nodes, so this is for nodes that were down or have joined since.
///
/// Example: gantry image copy debian-13-netinst
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the image, as in `gantry image list`
    #[arg(value_name = "NAME")]
    image_name: ImageName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = ctx.request(ImageCopy { image_name: args.image_name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
