//! `gantry debug locks`

use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::{Listing, list};
use gantry_framework::options::ListArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::filter::RowSelection;
use gantry_model::query::Resource;
use gantry_model::units::Millis;

const DEFAULT_FIELDS: [&str; 4] = ["name", "mode", "owner", "pending"];

/// List locks that are held or waited for
///
/// Example: gantry debug locks -o name,owner
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
    /// Repeat the list at this interval; 0 lists the locks once
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    interval: Option<Millis>,
}

/// The shortest allowed `--interval`. A shorter one would only load the lock actor to produce
/// output that nobody can read.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    loop {
        let listing = Listing::new(
            Resource::Lock,
            RowSelection::Names(Vec::new()),
            &DEFAULT_FIELDS,
            &args.list,
        );
        list(ctx, listing).await?;
        match args.interval {
            // `--json` prints a single document, so it never repeats.
            Some(interval) if interval.0 > 0 && !ctx.json() => {
                tokio::time::sleep(Duration::from(interval).max(INTERVAL_MIN)).await;
                ctx.print_line("")?;
            }
            _ => return Ok(()),
        }
    }
}
