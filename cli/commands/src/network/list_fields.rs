//! The `gantry network list-fields` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::list_fields;
use gantry_framework::options::FieldsArgs;
use gantry_model::query::Resource;

/// List the fields available for networks
///
/// Example: gantry network list-fields name network
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: FieldsArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    list_fields(ctx, Resource::Network, &args.wanted).await
}
