//! The `gantry daemon` command.

use std::net::SocketAddr;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::DaemonArgs;
use gantry_framework::parse::address::parse_socket_address;

/// Run the daemon of this node in the foreground
///
/// The state directory must have been created by `gantry cluster init` or `gantry join`. SIGTERM
/// and Ctrl-C end the daemon; guests keep running.
///
/// On this machine, root, the daemon's own user and the members of the groups below need no
/// certificate. The socket is socket/gantry.sock in the state directory; FORCE_LUXI_SOCKET is
/// ignored.
///
/// Example: gantry daemon --state-dir /var/lib/gantry
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Listen on this address only
    ///
    /// By default, the daemon listens on all addresses of the machine, on the port of the node's
    /// address in the cluster. This lets the master answer on the master IP too.
    #[arg(long, value_name = "IP:PORT", value_parser = parse_socket_address)]
    listen: Option<SocketAddr>,
    /// Serve metrics for Prometheus under /metrics at this address
    ///
    /// There is no authentication: anyone who reaches the address sees the names of nodes and
    /// instances. Under systemd, set the variable with `systemctl edit gantry`.
    #[arg(long, value_name = "IP:PORT", env = "GANTRY_METRICS")]
    #[arg(value_parser = parse_socket_address)]
    metrics: Option<SocketAddr>,
    /// Group whose members have full access from this machine
    #[arg(long, value_name = "GROUP", default_value = "gantry-admin")]
    admin_group: String,
    /// Group whose members have read-only access from this machine
    #[arg(long, value_name = "GROUP", default_value = "gantry-rdonly")]
    reader_group: String,
    /// Group whose members also have access to the serial consoles of guests
    #[arg(long, value_name = "GROUP", default_value = "gantry-console")]
    console_group: String,
    /// Format of the log
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    /// Lowest level of log messages; the default is info
    ///
    /// The environment variable GANTRY_LOG takes precedence, and can set the level of each
    /// component.
    #[arg(long, value_enum, value_name = "LEVEL")]
    log_level: Option<LogLevel>,
}

/// The output format of the daemon's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum LogFormat {
    /// Lines of text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The minimum severity of the messages that the daemon logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum LogLevel {
    /// An administrator must act.
    Error,
    /// The daemon has handled a problem.
    Warn,
    /// Something has changed.
    Info,
    /// Details of the daemon's work.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let args = DaemonArgs {
        state_dir: ctx.state_dir(),
        listen: args.listen,
        metrics: args.metrics,
        admin_group: args.admin_group,
        reader_group: args.reader_group,
        console_group: args.console_group,
        debug: ctx.globals.debug,
        log_json: args.log_format == LogFormat::Json,
        log_level: args.log_level.map(LogLevel::as_str),
    };
    let machine = ctx.machine.clone();
    Ok(machine.run_daemon(args).await?)
}
