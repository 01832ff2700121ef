//! `gantry filter info` (C44)

use gantry_model::query::Resource;

use super::list::DEFAULT_FIELDS;
use crate::context::Context;
use crate::error::CommandError;
use crate::output::json::table_document;
use crate::records::records;

/// Show job filters
///
/// Example: gantry filter info
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// UUIDs of the filters to show; the default is all
    #[arg(value_name = "FILTER")]
    uuids: Vec<String>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let table = ctx.client().await?.query(Resource::Filter, &DEFAULT_FIELDS, &args.uuids).await?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    for filter in records(&table) {
        ctx.say(&format!("UUID: {}", filter.text("uuid")))?;
        let titles = ["Watermark", "Priority", "Predicates", "Action", "Reason trail"];
        for (title, field) in titles.iter().zip(&DEFAULT_FIELDS[1..]) {
            ctx.say(&format!("  {title}: {}", filter.text(field)))?;
        }
    }
    Ok(())
}
