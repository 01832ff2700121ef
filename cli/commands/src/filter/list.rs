//! `gantry filter list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::{Listing, list};
use gantry_framework::options::ListArgs;
use gantry_framework::parse::filter::RowSelection;
use gantry_model::query::Resource;

pub(super) const DEFAULT_FIELDS: [&str; 6] =
    ["uuid", "watermark", "priority", "predicates", "action", "reason_trail"];

/// List job filters in the order in which they are tried
///
/// By default, the fields are uuid, watermark, priority, predicates, action and reason_trail.
/// `gantry filter list-fields` shows all fields.
///
/// Example: gantry filter list -o uuid,action
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// UUIDs of the filters to list; the default is all
    #[arg(value_name = "FILTER")]
    names: Vec<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let selection = RowSelection::Names(args.names);
    let listing = Listing::new(Resource::Filter, selection, &DEFAULT_FIELDS, &args.list);
    list(ctx, listing).await
}
