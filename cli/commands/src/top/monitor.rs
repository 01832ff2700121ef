//! `gantry monitor`: prints cluster events as they happen.

use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::event_lines;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::messages::{Event, EventKind};
use gantry_model::units::Millis;
use serde_json::json;
use tokio::time::Instant;

/// Interval between polls. Polling is cheap, because the master answers from memory if nothing has
/// happened. A longer interval makes the display feel slow.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A kind of event that `--type` selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    /// Jobs that are submitted or end.
    Job,
    /// Changes of the configuration.
    Change,
    /// Guests that start, stop or die.
    Guest,
}

/// Show what happens in the cluster, and who causes it
///
/// The command runs until you press Ctrl-C, and continues after a change of master. With --json it
/// prints one object per line.
///
/// Example: gantry monitor --type change,guest --for 30
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Kinds of events to show; the default is all
    #[arg(long = "type", value_name = "KIND,...", value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Stop after this time, for example 90, 5m or 2h
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    time: Option<Millis>,
}

fn event_kind(event: &Event) -> Kind {
    match event.what {
        EventKind::Job { .. } => Kind::Job,
        EventKind::Change { .. } => Kind::Change,
        EventKind::Guest { .. } => Kind::Guest,
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let mut cursor = client.poll_events(None).await?.cursor;
    // With --json, each event is printed as its own line, so no document is printed at the end.
    let as_json = std::mem::take(&mut ctx.globals.json);
    let started = Instant::now();
    let zone = (ctx.io.time_zone)();
    while args.time.is_none_or(|time| started.elapsed() < Duration::from(time)) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let batch = client.poll_events(Some(cursor)).await?;
        if batch.is_truncated {
            ctx.warn("Note: too much has happened at once; older events are left out.")?;
        }
        let is_selected =
            |event: &&Event| args.kinds.is_empty() || args.kinds.contains(&event_kind(event));
        for event in batch.events.iter().filter(is_selected) {
            let lines = if as_json {
                vec![json!(event).to_string()]
            } else {
                event_lines(event, &zone, ctx.dialect)
            };
            for line in &lines {
                ctx.print_line(line)?;
            }
        }
        cursor = batch.cursor;
    }
    Ok(())
}
