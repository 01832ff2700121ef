//! `gantry debug test-osparams`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_model::opcodes::TestOsParams;
use gantry_model::params::PrivateParams;

use crate::os::parameters::parse_os_parameters;

/// Run a job with secret OS parameters, to check that they are not shown
///
/// The job logs their names. Their values must appear neither in `gantry job info` nor in any log.
///
/// Example: gantry debug test-osparams --os-parameters-secret password=swordfish
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The parameters
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument)]
    os_parameters_secret: KeyValuesArgument,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let secret = PrivateParams::from_iter(parse_os_parameters(Some(&args.os_parameters_secret))?);
    let request =
        ctx.request(TestOsParams { osparams_secret: secret.into() }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
