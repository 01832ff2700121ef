//! The `gantry os modify` command.

use std::collections::BTreeMap;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::inherited_params::value_text;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Choice, JobArgs};
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::keyval::{KeyValue, KeyValues, parse_named_key_values};
use gantry_framework::parse::params::parse_hypervisor_changes;
use gantry_model::config::os::ListChange;
use gantry_model::opcodes::{ClusterSetParams, PARAMETER_DEFAULT};

use super::hidden_parameters::parse_private_changes;

/// Hide or blacklist an OS, or change the defaults of its parameters
///
/// The OS need not be installed yet.
///
/// Example: gantry os modify -O filesystem=ext4 debootstrap
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The OS, or one of its variants as OS+VARIANT; image:NAME, or image: for all images
    #[arg(value_name = "OS")]
    os: String,
    /// Defaults of hypervisor parameters for its instances; the value `default` removes one
    #[arg(short = 'H', long, value_name = "HV:KEY=VALUE,...",
        value_parser = parse_named_key_values)]
    hypervisor_parameters: Vec<(String, KeyValues)>,
    /// Defaults of its parameters; the value `default` removes one
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    os_parameters: Option<KeyValuesArgument>,
    /// The same for parameters that are never displayed
    #[arg(long, value_name = "KEY=VALUE,...")]
    os_parameters_private: Option<String>,
    #[command(flatten)]
    cloud_init: crate::image::CloudInitArgs,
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
        value => value_text(name, value).map(|text| (name.clone(), text)),
    };
    let given = args.os_parameters.iter().flat_map(|pairs| &pairs.0);
    let mut parameters: BTreeMap<_, _> = given.map(parameter).collect::<Result<_, _>>()?;
    args.cloud_init.add_to(&mut parameters)?;
    let mut hvparams = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (kind, pairs) in &args.hypervisor_parameters {
        hvparams.entry(kind.clone()).or_default().extend(parse_hypervisor_changes(pairs)?);
    }
    let private = parse_private_changes(args.os_parameters_private.as_deref())?;
    let op = ClusterSetParams {
        osparams_private_cluster: (private.names().count() > 0)
            .then(|| [(args.os.clone(), private)].into()),
        os_hvp: (!hvparams.is_empty()).then(|| [(args.os.clone(), hvparams)].into()),
        hidden_os: args.hidden.map(change),
        blacklisted_os: args.blacklisted.map(change),
        osparams: (args.os_parameters.is_some() || !parameters.is_empty())
            .then(|| [(args.os.clone(), parameters)].into()),
        ..ClusterSetParams::default()
    };
    if op == ClusterSetParams::default() {
        return Err(CommandError::argument(
            "give -H, -O, --os-parameters-private, --hidden or --blacklisted",
        ));
    }
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
