//! `gantry local daemon-util`, `daemon-util` (C242)
//!
//! Deliberately absent: `start-master`, `stop-master` and `reload-ssh-keys`. The master is no
//! process of its own, and Gantry does not use ssh.

use std::time::Duration;

use serde_json::json;

use crate::context::Context;
use crate::error::CommandError;

/// The systemd unit, which stands for all of Ganeti's daemons.
const UNIT: &str = "gantry";
const NAMES: [&str; 8] = [
    UNIT,
    "ganeti-noded",
    "ganeti-confd",
    "ganeti-wconfd",
    "ganeti-luxid",
    "ganeti-kvmd",
    "ganeti-metad",
    "ganeti-mond",
];

/// Longer than systemd waits for the unit.
const SYSTEMCTL: Duration = Duration::from_secs(600);

/// Start, stop or check the daemon through systemd, for scripts from Ganeti
///
/// Gantry has one daemon, so the name of any of Ganeti's daemons means that one. Guests keep
/// running when it stops.
///
/// Example: gantry local daemon-util check ganeti-noded
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to do
    #[arg(value_name = "ACTION")]
    action: Action,
    /// The daemon
    #[arg(value_name = "DAEMON", value_parser = NAMES, hide_possible_values = true)]
    daemon: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Action {
    /// Exit with 1 unless it is running
    Check,
    /// Start it unless it is running; also start-all and check-and-start
    #[value(aliases = ["start-all", "check-and-start"])]
    Start,
    /// Stop it; also stop-all
    #[value(alias = "stop-all")]
    Stop,
    /// Print its name; also list-stop-daemons
    #[value(alias = "list-stop-daemons")]
    ListStartDaemons,
    /// Exit with 0 if the name is a daemon's
    IsDaemonName,
    /// Do nothing, because it logs to the journal; also rotate-all-logs
    #[value(alias = "rotate-all-logs")]
    RotateLogs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.set_document(json!({ "unit": UNIT }));
    let verb = match args.action {
        Action::Check => "is-active",
        Action::Start => "start",
        Action::Stop => "stop",
        Action::ListStartDaemons => return ctx.say(UNIT),
        Action::IsDaemonName if args.daemon.is_none() => {
            return Err(CommandError::argument("is-daemon-name needs a name"));
        }
        Action::IsDaemonName | Action::RotateLogs => return Ok(()),
    };
    let words = ["/bin/systemctl", verb, UNIT].map(str::to_owned).to_vec();
    Ok(ctx.machine.clone().run_program(words, SYSTEMCTL).await.map(drop)?)
}
