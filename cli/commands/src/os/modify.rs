//! `gantry os modify` (C130)

use gantry_model::opcodes::{ClusterSetParams, PARAMETER_DEFAULT};
use gantry_model::os::ListChange;

use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_one;
use crate::options::{Choice, JobArgs};
use crate::parse::arguments::{KeyValuesArgument, key_values_argument};
use crate::parse::keyval::KeyValue;
use crate::plain_params::text_of;

/// Hide or blacklist an OS, or change the defaults of its parameters
///
/// The OS need not be installed yet.
///
/// Example: gantry os modify -O filesystem=ext4 debootstrap
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The OS, or one of its variants as OS+VARIANT
    #[arg(value_name = "OS")]
    os: String,
    /// Defaults of its parameters; the value `default` removes one
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...", value_parser = key_values_argument)]
    os_parameters: Option<KeyValuesArgument>,
    /// Leave it out of `gantry os list`
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    hidden: Option<Choice>,
    /// Refuse it for new instances
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    blacklisted: Option<Choice>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let change = |choice| match choice {
        Choice::Yes => vec![(ListChange::Add, args.os.clone())],
        Choice::No => vec![(ListChange::Remove, args.os.clone())],
    };
    let parameter = |(name, value): &(String, KeyValue)| match value {
        KeyValue::Removed => Ok((name.clone(), PARAMETER_DEFAULT.to_owned())),
        value => text_of(name, value).map(|text| (name.clone(), text)),
    };
    let parameters = args.os_parameters.as_ref().map(|it| it.0.iter().map(parameter).collect());
    let op = ClusterSetParams {
        hidden_os: args.hidden.map(change),
        blacklisted_os: args.blacklisted.map(change),
        osparams: Option::<Result<_, _>>::transpose(parameters)?
            .map(|all| [(args.os.clone(), all)].into()),
        ..ClusterSetParams::default()
    };
    if op == ClusterSetParams::default() {
        return Err(CommandError::argument("give -O, --hidden or --blacklisted"));
    }
    let request = ctx.request(op, &args.job.op());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
