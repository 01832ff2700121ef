//! The context passed to every command: streams, global options, cluster client and machine.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_client::cross_cluster::JobOptions;
use gantry_client::{Client, ClientError};
use gantry_model::ids::{JobId, Revision};
use gantry_model::jobs::Origin;
use gantry_model::messages::USER_SOURCE;
use gantry_model::opcodes::{OpCommon, OpRequest};
use gantry_model::query::Resource;
use gantry_model::reasons::Reason;
pub use gantry_model::search_paths::DEFAULT_STATE_DIR;
use serde_json::Value;

use crate::dialect::Dialect;
use crate::error::{CommandError, CommandErrorKind};
use crate::io::Io;
use crate::machine::Machine;
use crate::options::{GlobalArgs, OpOptions};
use crate::output::info::Info;
use crate::program::Program;

/// Timeout for closing the connection to the daemon. Without a clean close, the daemon keeps the
/// connection until its idle timeout. A higher value delays the exit when the daemon is down.
pub const CLIENT_CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// Maximum length of the status line. A longer line would wrap on an 80-column terminal, and a
/// wrapped line cannot be cleared.
const STATUS_CHARS_MAX: u16 = 78;

/// Moves the cursor to the first column and clears the line (ECMA-48, EL).
const CLEAR_LINE: &str = "\r\x1b[K";

/// The environment variable that sets the state directory.
pub const STATE_DIR_VARIABLE: &str = "GANTRY_STATE_DIR";

/// The file that makes a directory the state directory of a node.
pub const NODE_FILE: &str = "node.json";

/// Connects to a cluster. Tests substitute a fake cluster for the real daemon.
pub trait Connect: Send + Sync {
    /// Connects to the daemon of `state_dir`, or to `endpoint` with the credentials in `state_dir`.
    fn connect(
        &self,
        state_dir: PathBuf,
        endpoint: Option<String>,
    ) -> BoxFuture<'_, Result<Client, ClientError>>;
}

/// Finds the daemon through the socket and the files in its state directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct StateDirConnector;

impl Connect for StateDirConnector {
    fn connect(
        &self,
        state_dir: PathBuf,
        endpoint: Option<String>,
    ) -> BoxFuture<'_, Result<Client, ClientError>> {
        Box::pin(async move { Client::discover(&state_dir, endpoint.as_deref()).await })
    }
}

/// Opens connections for a command without borrowing its [`Context`], also to other clusters.
pub struct Connector {
    connect: Arc<dyn Connect>,
    notice: Arc<dyn Fn(&str) + Send + Sync>,
    status_is_shown: Arc<AtomicBool>,
}

impl Connector {
    /// Like [`Connect::connect`]. The client tells the user when it has to wait for a master.
    ///
    /// # Errors
    /// A [`ClientError`] if no daemon can be reached.
    pub async fn connect(
        &self,
        state_dir: PathBuf,
        endpoint: Option<String>,
    ) -> Result<Client, ClientError> {
        let client = self.connect.connect(state_dir, endpoint).await?;
        let notice = Arc::clone(&self.notice);
        let status_is_shown = Arc::clone(&self.status_is_shown);
        Ok(client.with_delay_callback(Arc::new(move |error, left| {
            let clear =
                if status_is_shown.swap(false, Ordering::Relaxed) { CLEAR_LINE } else { "" };
            notice(&format!("{clear}{}", delay_notice(error, left)));
        })))
    }
}

/// Says why a request is waiting for a master, and what the user can do.
fn delay_notice(error: &ClientError, left: Duration) -> String {
    let reason = error.no_master_reason().unwrap_or_default();
    let waiting = format!("Guests keep running. Waiting up to {} s.", left.as_secs());
    if error.is_daemon_gone() {
        return format!(
            "The daemon of this node does not answer: {reason}. {waiting}\n\
             `systemctl restart gantry` starts it; without systemd, run `gantry daemon`."
        );
    }
    format!(
        "No master is reachable: {reason}. {waiting}\n\
         `gantry local list` shows the guests of this node. If the other nodes are lost for good, \
         see `gantry state recover --help`."
    )
}

/// The context passed to every command.
pub struct Context<'a> {
    /// Streams, environment and clock.
    pub io: &'a mut Io,
    /// Options that every command has.
    pub globals: GlobalArgs,
    /// Performs operations on the local machine.
    pub machine: Arc<dyn Machine>,
    connect: Arc<dyn Connect>,
    client: Option<Client>,
    /// The command's noun and verb, such as `instance` and `startup`, for the reason trail.
    noun: &'static str,
    verb: String,
    document: Option<Value>,
    /// Whether a status line is on the terminal and must be cleared before any other output.
    status_is_shown: Arc<AtomicBool>,
    /// The object names that the user typed. Used to suggest corrections for an unknown name.
    typed_names: Vec<(Resource, Vec<String>)>,
    /// Printed on Ctrl-C: what is left half done, and how to recover.
    pub hint_if_interrupted: Option<String>,
    /// The job that the command is waiting for. Its number is printed on Ctrl-C.
    pub awaited_job: Option<JobId>,
    /// The name under which the program was called.
    pub program: Program,
    /// How the command was spelled, and how it answers.
    pub dialect: Dialect,
    /// For a `show` that is made from a `list`: the name in the first column of the row to show.
    pub shown_row: Option<String>,
}

impl<'a> Context<'a> {
    pub fn new(
        io: &'a mut Io,
        globals: GlobalArgs,
        machine: Arc<dyn Machine>,
        connect: Arc<dyn Connect>,
        noun: &'static str,
        verb: String,
    ) -> Self {
        Self {
            io,
            globals,
            machine,
            connect,
            client: None,
            noun,
            verb,
            document: None,
            status_is_shown: Arc::default(),
            typed_names: Vec::new(),
            hint_if_interrupted: None,
            awaited_job: None,
            program: Program::Gantry,
            dialect: Dialect::Ganeti,
            shown_row: None,
        }
    }

    /// The state directory from `--state-dir`, else from the environment, else that of the user's
    /// own cluster if `gantry launch` has created one, else the default.
    #[must_use]
    pub fn state_dir(&self) -> PathBuf {
        let is_used = |dir: &PathBuf| dir.read_dir().is_ok_and(|mut files| files.next().is_some());
        let own = || self.user_state_dir().filter(is_used);
        self.explicit_state_dir().or_else(own).unwrap_or_else(|| DEFAULT_STATE_DIR.into())
    }

    /// The state directory that the user has named, in an option or in the environment.
    #[must_use]
    pub fn explicit_state_dir(&self) -> Option<PathBuf> {
        let from_env = || self.io.var(STATE_DIR_VARIABLE).map(PathBuf::from);
        self.globals.state_dir.clone().or_else(from_env)
    }

    /// Where a user without root has a cluster. `None` for root, who may have kept another user's
    /// `HOME`, and must not run that user's daemon.
    #[must_use]
    pub fn user_state_dir(&self) -> Option<PathBuf> {
        let base = self.io.xdg_dir("XDG_STATE_HOME", ".local/state")?;
        (!self.machine.is_root()).then(|| base.join("gantry"))
    }

    /// Returns the cluster client, and connects on the first call.
    ///
    /// # Errors
    /// [`Failure::Client`](crate::error::Failure::Client) if no daemon can be reached.
    pub async fn client(&mut self) -> Result<Client, CommandError> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let endpoint = self.globals.endpoint.clone();
        let connector = self.connector();
        let is_users_own = endpoint.is_none() && self.user_state_dir() == Some(self.state_dir());
        let connected = connector.connect(self.state_dir(), endpoint).await;
        let client = connected.map_err(|error| {
            let mut error = CommandError::from(error);
            if is_users_own && error.kind == CommandErrorKind::Failed {
                error.hints = vec!["`gantry ssh` and `gantry launch` start your daemon".to_owned()];
            }
            error
        })?;
        let daemon = client.describe();
        let trace = client.trace();
        tracing::debug!(%trace, %daemon, noun = self.noun, verb = self.verb, "connected");
        Ok(self.client.insert(client).clone())
    }

    /// Returns a connector for further connections, which the caller has to close.
    #[must_use]
    pub fn connector(&self) -> Connector {
        Connector {
            connect: Arc::clone(&self.connect),
            notice: Arc::clone(&self.io.notice),
            status_is_shown: Arc::clone(&self.status_is_shown),
        }
    }

    /// Makes all further queries show the configuration as it was before change `revision`.
    ///
    /// # Errors
    /// As for [`Self::client`].
    pub async fn rewind_to(&mut self, revision: Revision) -> Result<Client, CommandError> {
        let client = self.client().await?.at(Some(revision));
        Ok(self.client.insert(client).clone())
    }

    /// The command's name as Ganeti prints it in messages, such as `gnt-instance add`.
    #[must_use]
    pub fn command_name(&self) -> String {
        let Self { noun, verb, .. } = self;
        if verb == noun { format!("gantry {verb}") } else { format!("gnt-{noun} {verb}") }
    }

    /// The client, if the command has connected.
    pub fn connected_client(&self) -> Option<Client> {
        self.client.clone()
    }

    /// Records the names that the user typed, for "did you mean" suggestions.
    pub fn record_typed_names(&mut self, resource: Resource, names: &[String]) {
        // Ganeti's commands only correct the names that they have looked up last.
        let dialect = self.dialect;
        self.typed_names.retain(|(other, _)| dialect == Dialect::Gantry && *other != resource);
        self.typed_names.push((resource, names.to_vec()));
    }

    /// The names to suggest corrections for. None for `remove` commands, because a user who
    /// follows a suggestion in a hurry would remove the wrong object.
    pub fn typed_names(&self) -> Vec<(Resource, Vec<String>)> {
        if self.verb == "remove" { Vec::new() } else { self.typed_names.clone() }
    }

    /// The instance names that the user has typed.
    pub(crate) fn typed_instances(&self) -> Vec<String> {
        let typed = self.typed_names.iter().filter(|(resource, _)| *resource == Resource::Instance);
        typed.flat_map(|(_, names)| names.clone()).collect()
    }

    /// The reason trail for opcodes: the `--reason` text, the command, and the user.
    #[must_use]
    pub fn reason(&self) -> Vec<Reason> {
        let now = (self.io.now)();
        let mut trail = Vec::new();
        trail.extend(self.globals.reason.as_ref().map(|text| Reason::new("gnt:user", text, now)));
        trail.push(Reason::new(format!("gnt:client:gnt-{}", self.noun), &self.verb, now));
        trail.extend(self.origin().user().map(|user| Reason::new(USER_SOURCE, user, now)));
        trail
    }

    /// The origin of this command's jobs: the user who runs it, if the environment names one.
    #[must_use]
    pub fn origin(&self) -> Origin {
        let user = self.io.var("SUDO_USER").or(self.io.var("USER"));
        Origin::from_user(user.map(|user| user.to_string_lossy().into_owned()).as_deref())
    }

    /// The settings for the jobs that the client library submits for this command.
    #[must_use]
    pub fn job_options(&self) -> JobOptions {
        JobOptions {
            origin: self.origin(),
            reason: self.reason(),
            debug_level: self.globals.debug.into(),
        }
    }

    /// Builds an opcode request with the given options and the reason trail. Preconditions stay.
    #[must_use]
    pub fn request(&self, op: impl Into<OpRequest>, options: &OpOptions) -> OpRequest {
        let OpRequest { op, common: OpCommon { expected, .. } } = op.into();
        let common = OpCommon {
            expected,
            dry_run: options.dry_run,
            priority: options.priority,
            origin: self.origin(),
            reason: self.reason(),
            debug_level: self.globals.debug.into(),
            ..OpCommon::default()
        };
        OpRequest { op, common }
    }

    /// Whether `--json` was given.
    #[must_use]
    pub fn json(&self) -> bool {
        self.globals.json
    }

    /// Sets the result for `--json`, which is printed once when the command ends.
    pub fn set_document(&mut self, document: Value) {
        self.document = Some(document);
    }

    pub fn take_document(&mut self) -> Option<Value> {
        self.document.take()
    }

    /// Prints a line to stdout. With `--json` it goes to stderr, so that stdout stays valid JSON.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn print_line(&mut self, line: &str) -> Result<(), CommandError> {
        if self.json() {
            return self.print_to_stderr(line);
        }
        self.clear_status()?;
        writeln!(self.io.stdout, "{line}")?;
        self.io.stdout.flush()?;
        Ok(())
    }

    /// Writes `text` to stdout unchanged, even with `--json`.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn print(&mut self, text: &str) -> Result<(), CommandError> {
        self.clear_status()?;
        self.io.stdout.write_all(text.as_bytes())?;
        self.io.stdout.flush()?;
        Ok(())
    }

    /// Like [`Self::print_line`], for a message that may name commands.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn print_message(&mut self, message: &str) -> Result<(), CommandError> {
        self.print_line(&self.dialect.reword(message))
    }

    /// Prints the details of an object.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn print_info(&mut self, info: Info) -> Result<(), CommandError> {
        match self.dialect {
            Dialect::Gantry => self.print(&info.into_plain_words().to_text()),
            Dialect::Ganeti => self.print(&info.to_text()),
        }
    }

    /// Prints a message to stderr, with the commands that it names in the user's dialect.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn warn(&mut self, message: &str) -> Result<(), CommandError> {
        self.print_to_stderr(&self.dialect.reword(message))
    }

    fn print_to_stderr(&mut self, line: &str) -> Result<(), CommandError> {
        self.clear_status()?;
        writeln!(self.io.stderr, "{line}")?;
        Ok(())
    }

    /// How many characters fit in the status line. The last column stays empty, because some
    /// terminals wrap as soon as it is written.
    pub(crate) fn status_width(&self) -> u16 {
        match self.io.terminal.columns() {
            Some(columns) => columns.saturating_sub(1).min(STATUS_CHARS_MAX),
            None => STATUS_CHARS_MAX,
        }
    }

    /// Shows a status line on stderr, replacing the previous one. Any other output clears it first.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn show_status(&mut self, text: &str) -> Result<(), CommandError> {
        let text: String = text.chars().take(usize::from(self.status_width())).collect();
        write!(self.io.stderr, "{CLEAR_LINE}{text}")?;
        self.io.stderr.flush()?;
        self.status_is_shown.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Clears the status line, if one is shown.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn clear_status(&mut self) -> Result<(), CommandError> {
        if self.status_is_shown.swap(false, Ordering::Relaxed) {
            write!(self.io.stderr, "{CLEAR_LINE}")?;
            self.io.stderr.flush()?;
        }
        Ok(())
    }

    /// Writes a prompt to stderr without a newline.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn prompt(&mut self, text: &str) -> Result<(), CommandError> {
        self.clear_status()?;
        write!(self.io.stderr, "{text}")?;
        self.io.stderr.flush()?;
        Ok(())
    }
}
