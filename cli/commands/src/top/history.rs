//! The `gantry history` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::event_lines;
use gantry_model::messages::{EVENTS_MAX, EventBatch, QueryHistory};
use serde_json::json;

/// Show who has changed what, and what has happened to guests
///
/// Each change has a revision. With --at REVISION, the commands list and info show the cluster as
/// it was before that change. Changes are kept for 30 days, and the last 100,000 for longer.
///
/// Example: gantry history -n 50 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of an instance, node, group or network, or `cluster`; the default is everything
    #[arg(value_name = "NAME")]
    object: Option<String>,
    /// Number of events to show, the latest ones
    #[arg(short = 'n', long, value_name = "NUMBER", default_value = "20",
        value_parser = clap::value_parser!(u32).range(1..=EVENTS_MAX as i64))]
    limit: u32,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { object, limit } = args;
    let EventBatch { events, is_truncated, .. } =
        ctx.client().await?.query_history(&QueryHistory { object, limit }).await?;
    if ctx.json() {
        ctx.set_document(json!({ "events": events, "is_cut": is_truncated }));
        return Ok(());
    }
    if is_truncated {
        ctx.warn(
            "Note: older events were lost in an import, or the master is still copying them.",
        )?;
    }
    if events.is_empty() {
        return ctx.warn("The history has no such events.");
    }
    let zone = (ctx.io.time_zone)();
    for event in &events {
        for line in event_lines(event, &zone, ctx.dialect) {
            ctx.print_line(&line)?;
        }
    }
    Ok(())
}
