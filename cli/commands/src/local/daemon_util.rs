//! The `gantry local daemon-util` command, also available as `daemon-util`.
//!
//! Ganeti's `start-master`, `stop-master` and `reload-ssh-keys` are not supported: the master is
//! not a separate process, and Gantry does not use ssh.

use std::time::Duration;

use clap::builder::PossibleValuesParser;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

/// The daemon's systemd unit. It replaces all Ganeti daemons except those in [`GATEWAY_NAMES`].
const DAEMON_UNIT: &str = "gantry";
const GATEWAY_UNIT: &str = "gantry-gateway";
const GATEWAY_NAMES: [&str; 4] = [GATEWAY_UNIT, "ganeti-rapi", "ganeti-confd", "ganeti-mond"];
const DAEMON_NAMES: [&str; 6] =
    [DAEMON_UNIT, "ganeti-noded", "ganeti-wconfd", "ganeti-luxid", "ganeti-kvmd", "ganeti-metad"];

/// The timeout for `systemctl`. It is longer than systemd's own timeouts for the unit.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(600);

/// Start, stop or check the daemon through systemd, for scripts from Ganeti
///
/// ganeti-rapi, ganeti-confd and ganeti-mond mean the gateway. Ganeti's other names mean Gantry's
/// one daemon. Guests keep running when it stops.
///
/// Example: gantry local daemon-util check ganeti-noded
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to do
    #[arg(value_name = "ACTION")]
    action: Action,
    /// The daemon
    #[arg(
        value_name = "DAEMON", hide_possible_values = true,
        value_parser = PossibleValuesParser::new(DAEMON_NAMES.into_iter().chain(GATEWAY_NAMES))
    )]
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
    let is_gateway = args.daemon.as_deref().is_some_and(|name| GATEWAY_NAMES.contains(&name));
    let unit = if is_gateway { GATEWAY_UNIT } else { DAEMON_UNIT };
    ctx.set_document(json!({ "unit": unit }));
    let verb = match args.action {
        Action::Check => "is-active",
        Action::Start => "start",
        Action::Stop => "stop",
        Action::ListStartDaemons => return ctx.print_line(DAEMON_UNIT),
        Action::IsDaemonName if args.daemon.is_none() => {
            return Err(CommandError::argument("is-daemon-name needs a name"));
        }
        Action::IsDaemonName | Action::RotateLogs => return Ok(()),
    };
    let words = ["/bin/systemctl", verb, unit].map(str::to_owned).to_vec();
    Ok(ctx.machine.clone().run_program(words, SYSTEMCTL_TIMEOUT).await.map(drop)?)
}
