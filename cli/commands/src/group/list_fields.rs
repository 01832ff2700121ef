//! `gantry group list-fields`

use gantry_model::query::Resource;

use crate::context::Context;
use crate::error::CommandError;
use crate::listing::list_fields;
use crate::options::FieldsArgs;

/// List the fields available for node groups
///
/// Example: gantry group list-fields name node_cnt
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: FieldsArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    list_fields(ctx, Resource::Group, &args.wanted).await
}
