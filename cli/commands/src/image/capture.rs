//! `gantry image capture`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::{ImageName, InstanceName};
use gantry_model::opcodes::ImageCapture;

/// Make a template: an image of the first disk of a stopped instance
///
/// New instances get everything on that disk, including its passwords and keys. In a cloud guest,
/// run `cloud-init clean --machine-id` first.
///
/// Example: gantry image capture web1 webserver
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The instance
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the new image
    #[arg(value_name = "NAME")]
    image_name: ImageName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = ImageCapture { image_name: args.image_name, instance_name: args.instance_name };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
