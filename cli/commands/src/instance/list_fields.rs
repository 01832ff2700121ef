//! The `gantry instance list-fields` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::list_fields;
use gantry_framework::options::FieldsArgs;
use gantry_model::query::Resource;

/// List the fields available for instances
///
/// Example: gantry instance list-fields name status
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: FieldsArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    list_fields(ctx, Resource::Instance, &args.wanted).await
}
