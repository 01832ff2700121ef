//! `gantry filter info`

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::json::table_document;
use gantry_framework::output::values::leaf_text;
use gantry_model::ids::{FilterUuid, JobId};
use gantry_model::query::Resource;
use serde::Deserialize;
use serde_json::Value;

/// Show job filters
///
/// Example: gantry filter info
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// UUIDs of the filters to show; the default is all
    #[arg(value_name = "FILTER")]
    uuids: Vec<String>,
}

#[derive(Deserialize)]
struct FilterDetails {
    uuid: FilterUuid,
    watermark: JobId,
    priority: u32,
    predicates: Value,
    /// The action's name, or a list of the name and its argument.
    action: Value,
    reason_trail: Value,
}

impl View for FilterDetails {
    const RESOURCE: Resource = Resource::Filter;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let table = client.query(Resource::Filter, FilterDetails::fields(), &args.uuids).await?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    for filter in FilterDetails::from_table(&table)? {
        ctx.print_line(&format!("UUID: {}", filter.uuid))?;
        ctx.print_line(&format!("  Watermark: {}", filter.watermark))?;
        ctx.print_line(&format!("  Priority: {}", filter.priority))?;
        ctx.print_line(&format!("  Predicates: {}", filter.predicates))?;
        ctx.print_line(&format!("  Action: {}", leaf_text(&filter.action)))?;
        ctx.print_line(&format!("  Reason trail: {}", filter.reason_trail))?;
    }
    Ok(())
}
