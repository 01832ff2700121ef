//! The `gantry instance list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::listing::{Listing, list};
use gantry_framework::options::{FilterArgs, ListArgs, UnitsArgs};
use gantry_framework::parse::filter::{RowKey, parse_row_selection};
use gantry_model::query::{Filter, Resource};

const DEFAULT_FIELDS: [&str; 6] = ["name", "hypervisor", "os", "pnode", "status", "oper_ram"];

/// List instances and their states
///
/// By default, the fields are name, hypervisor, os, pnode, status and oper_ram. `gantry instance
/// list-fields` shows all fields.
///
/// Example: gantry instance list -o name,disk_usage 'status == "running" and be/vcpus > 2'
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to list: names, patterns such as web*, or one filter
    #[arg(value_name = "INSTANCE")]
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
    list_matching(ctx, args, None).await
}

pub(super) async fn list_matching(
    ctx: &mut Context<'_>,
    args: Args,
    extra_filter: Option<Filter>,
) -> Result<(), CommandError> {
    args.at.apply(ctx).await?;
    let selection = parse_row_selection(&args.names, args.filter.force_filter, RowKey::Name)?;
    let listing = Listing::new(Resource::Instance, selection, &DEFAULT_FIELDS, &args.list);
    list(ctx, Listing { units: args.units, extra_filter, ..listing }).await
}
