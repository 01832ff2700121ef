//! The `gantry node list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::listing::{Listing, list};
use gantry_framework::options::{FilterArgs, ListArgs, UnitsArgs};
use gantry_framework::parse::filter::{RowKey, parse_row_selection};
use gantry_model::query::Resource;

const DEFAULT_FIELDS: [&str; 8] =
    ["name", "dtotal", "dfree", "mtotal", "mnode", "mfree", "pinst_cnt", "sinst_cnt"];

/// List nodes and their resources
///
/// By default, the fields are name, dtotal, dfree, mtotal, mnode, mfree, pinst_cnt and sinst_cnt.
/// `gantry node list-fields` shows all fields.
///
/// Example: gantry node list -o name,role,pinst_cnt
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to list: names, patterns such as web*, or one filter
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    units: UnitsArgs,
    #[command(flatten)]
    at: AtArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply(ctx).await?;
    let selection = parse_row_selection(&args.names, args.filter.force_filter, RowKey::Name)?;
    let listing = Listing::new(Resource::Node, selection, &DEFAULT_FIELDS, &args.list);
    list(ctx, Listing { units: args.units, ..listing }).await
}
