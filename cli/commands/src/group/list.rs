//! `gantry group list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::listing::{Listing, list};
use gantry_framework::options::{FilterArgs, ListArgs};
use gantry_framework::parse::filter::{RowKey, parse_row_selection};
use gantry_model::query::Resource;

const DEFAULT_FIELDS: [&str; 5] = ["name", "node_cnt", "pinst_cnt", "alloc_policy", "ndparams"];

/// List node groups
///
/// By default, the fields are name, node_cnt, pinst_cnt, alloc_policy and ndparams.
/// `gantry group list-fields` shows all fields.
///
/// Example: gantry group list -o name,node_list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to list: names, patterns such as web*, or one filter
    #[arg(value_name = "GROUP")]
    names: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    at: AtArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply(ctx).await?;
    let selection = parse_row_selection(&args.names, args.filter.force_filter, RowKey::Name)?;
    let listing = Listing::new(Resource::Group, selection, &DEFAULT_FIELDS, &args.list);
    list(ctx, listing).await
}
