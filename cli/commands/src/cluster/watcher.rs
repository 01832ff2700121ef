//! `gantry cluster watcher`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::time::format_log_time;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::units::{Millis, Timestamp};
use serde_json::json;

/// The action argument of `gantry cluster watcher`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum WatcherAction {
    /// Start no instance for some time.
    Pause,
    /// Start instances again.
    Continue,
    /// Say which of them.
    Info,
}

/// Pause or resume the automatic restart of instances
///
/// The master restarts instances that should be running but are not, for example after a guest has
/// crashed, or after a power failure. If an instance does not stay up, the master tries five times,
/// with increasing pauses. `gantry job list` shows these jobs.
///
/// Example: gantry cluster watcher pause 2h
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to do
    #[arg(value_name = "pause|continue|info", hide_possible_values = true)]
    wanted: WatcherAction,
    /// Length of the pause, for example 90, 5m, 6h, 1d or 1w
    #[arg(value_name = "TIME", value_parser = parse_duration)]
    time: Option<Millis>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let reject = |text: &str| Err(CommandError::argument(text));
    match (args.wanted, args.time) {
        (WatcherAction::Pause, None) => return reject("pause needs a time, such as 2h"),
        (WatcherAction::Continue | WatcherAction::Info, Some(_)) => {
            return reject("only pause takes a time");
        }
        _ => {}
    }
    let client = ctx.client().await?;
    let until = match args.wanted {
        WatcherAction::Pause | WatcherAction::Continue => client.pause_watcher(args.time).await?,
        WatcherAction::Info => {
            let pause = client.query_cluster().await?.cluster.settings.watcher_pause;
            pause.and_then(|pause| pause.in_force_until((ctx.io.now)()))
        }
    };
    ctx.set_document(json!({ "paused_until": until.map(Timestamp::seconds) }));
    let zone = (ctx.io.time_zone)();
    match (until, args.wanted) {
        (Some(until), _) => {
            let until = format_log_time(until, &zone);
            ctx.print_line(&format!("The watcher is paused until {until}."))
        }
        (None, WatcherAction::Continue) => ctx.print_line("The watcher is no longer paused."),
        (None, _) => ctx.print_line("The watcher is not paused."),
    }
}
