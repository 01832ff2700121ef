//! A command's streams, environment and clock, bundled so that tests can replace them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_model::units::Timestamp;
use jiff::tz::TimeZone;
use tokio::io::AsyncRead;

use crate::terminal::{RealTerminal, Terminal};

/// Streams, environment, clock and terminal of one command.
pub struct Io {
    /// Receives results.
    pub stdout: Box<dyn Write + Send>,
    /// Receives errors, prompts and progress.
    pub stderr: Box<dyn Write + Send>,
    /// Supplies answers to prompts, and console input.
    pub stdin: Box<dyn AsyncRead + Send + Unpin>,
    /// Whether the user can be prompted.
    pub stdin_is_terminal: bool,
    pub stdout_is_terminal: bool,
    pub stderr_is_terminal: bool,
    /// The environment variables.
    pub env: BTreeMap<OsString, OsString>,
    /// The path of this executable, if known.
    pub program: Option<PathBuf>,
    /// The process ID, for the command log.
    pub pid: u32,
    /// Returns the current time.
    pub now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// The local time zone.
    pub time_zone: fn() -> TimeZone,
    /// The terminal attached to stdin.
    pub terminal: Arc<dyn Terminal>,
    /// Completes when the user presses Ctrl-C.
    pub interrupt: BoxFuture<'static, ()>,
    /// Writes a line to stderr from a callback, while the waiting command has borrowed the streams.
    pub notice: Arc<dyn Fn(&str) + Send + Sync>,
    /// Starts logging at the given `--debug` level.
    pub start_logging: Arc<dyn Fn(u8) + Send + Sync>,
}

impl Io {
    /// The real streams and environment of this process. `start_logging` is called at most once.
    #[must_use]
    pub fn real(start_logging: Arc<dyn Fn(u8) + Send + Sync>) -> Self {
        Self {
            stdout: Box::new(std::io::stdout()),
            stderr: Box::new(std::io::stderr()),
            stdin: Box::new(tokio::io::stdin()),
            stdin_is_terminal: std::io::stdin().is_terminal(),
            stdout_is_terminal: std::io::stdout().is_terminal(),
            stderr_is_terminal: std::io::stderr().is_terminal(),
            env: std::env::vars_os().collect(),
            program: std::env::current_exe().ok(),
            pid: std::process::id(),
            now: Arc::new(real_now),
            time_zone: local_zone,
            terminal: Arc::new(RealTerminal),
            interrupt: tokio::signal::ctrl_c()
                .then(|caught| async move {
                    // Without a handler, Ctrl-C ends the process as it always does.
                    if caught.is_err() {
                        std::future::pending::<()>().await;
                    }
                })
                .boxed(),
            notice: Arc::new(|line| drop(writeln!(std::io::stderr(), "{line}"))),
            start_logging,
        }
    }

    /// Returns an environment variable. An empty value counts as unset.
    #[must_use]
    pub fn var(&self, name: &str) -> Option<&OsString> {
        self.env.get(&OsString::from(name)).filter(|value| !value.is_empty())
    }

    /// Returns a base directory of the XDG specification: the absolute path in `variable`, or else
    /// `default` in the home directory.
    #[must_use]
    pub fn xdg_dir(&self, variable: &str, default: &str) -> Option<PathBuf> {
        let absolute = |name| self.var(name).map(PathBuf::from).filter(|path| path.is_absolute());
        absolute(variable).or_else(|| Some(absolute("HOME")?.join(default)))
    }

    /// Whether errors may be coloured (<https://no-color.org>).
    #[must_use]
    pub fn stderr_is_coloured(&self) -> bool {
        self.stderr_is_terminal && self.var("NO_COLOR").is_none()
    }
}

/// Reads `/etc/localtime` directly unless `TZ` is set. `TimeZone::system` also searches hundreds of
/// files for the zone's name, which takes longer than most commands.
fn local_zone() -> TimeZone {
    static ZONE: OnceLock<TimeZone> = OnceLock::new();
    let rules = || TimeZone::tzif("local", &std::fs::read("/etc/localtime").ok()?).ok();
    let find = || match std::env::var_os("TZ") {
        Some(_) => TimeZone::system(),
        None => rules().unwrap_or_else(TimeZone::system),
    };
    ZONE.get_or_init(find).clone()
}

/// Reads the system clock. This is the only place where commands do so.
fn real_now() -> Timestamp {
    let micros = jiff::Timestamp::now().as_microsecond();
    Timestamp(u64::try_from(micros).unwrap_or_default())
}
