//! `gantry backup list-fields`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::show_fields;
use gantry_framework::options::FieldsArgs;
use gantry_model::messages::Fields;

/// List the fields available for exports
///
/// Example: gantry backup list-fields
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: FieldsArgs,
}

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    show_fields(ctx, Fields::of_exports(&args.wanted.fields), &args.wanted.headers)
}
