//! `gantry filter list-fields`

use gantry_model::query::Resource;

use crate::context::Context;
use crate::error::CommandError;
use crate::listing::list_fields;
use crate::options::FieldsArgs;

/// List the fields available for job filters
///
/// Example: gantry filter list-fields uuid watermark
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: FieldsArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    list_fields(ctx, Resource::Filter, &args.wanted).await
}
