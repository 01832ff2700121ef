//! What every command is given: streams, global options, the cluster, the machine.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_client::{Client, ClientError};
use gantry_model::ids::Revision;
use gantry_model::messages::USER_SOURCE;
use gantry_model::opcodes::{OpCommon, OpRequest};
use gantry_model::query::Resource;
use gantry_model::reasons::Reason;
pub use gantry_model::search_paths::DEFAULT_STATE_DIR;
use serde_json::Value;

use crate::error::CommandError;
use crate::io::Io;
use crate::machine::Machine;
use crate::options::{GlobalArgs, OpOptions};

/// How long a goodbye to the daemon may take. Without it the daemon holds the connection until it
/// is silent for long; higher delays the end of commands when the daemon is gone.
pub const GOODBYE_GRACE: Duration = Duration::from_millis(200);

/// Most characters of a status. More would wrap on a terminal of 80 columns, and what has wrapped
/// cannot be taken back.
const STATUS_CHARS_MAX: usize = 78;

/// Back to the first column, and clears the line from there (ECMA-48, EL).
const CLEAR_LINE: &str = "\r\x1b[K";

/// The variable that names the state directory.
pub const STATE_DIR_VARIABLE: &str = "GANTRY_STATE_DIR";

/// How to reach a cluster. Real commands find the daemon of a state directory; tests bring a
/// cluster of their own.
pub trait Connect: Send + Sync {
    /// Connects to the daemon of a state directory, or with its credentials to another node.
    fn connect(
        &self,
        state_dir: PathBuf,
        endpoint: Option<String>,
    ) -> BoxFuture<'_, Result<Client, ClientError>>;
}

/// Finds the daemon by its socket and the files in its state directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct ByStateDir;

impl Connect for ByStateDir {
    fn connect(
        &self,
        state_dir: PathBuf,
        endpoint: Option<String>,
    ) -> BoxFuture<'_, Result<Client, ClientError>> {
        Box::pin(async move { Client::discover(&state_dir, endpoint.as_deref()).await })
    }
}

/// A second cluster, or the first one while a command talks to the second.
pub struct Destination {
    state_dir: Option<PathBuf>,
    endpoint: Option<String>,
    client: Option<Client>,
}

impl Destination {
    pub fn new(state_dir: PathBuf, endpoint: Option<String>) -> Self {
        Self { state_dir: Some(state_dir), endpoint, client: None }
    }

    pub async fn close(self) {
        if let Some(client) = self.client {
            client.close(GOODBYE_GRACE).await;
        }
    }
}

/// What every command is given.
pub struct Context<'a> {
    /// Its surroundings.
    pub io: &'a mut Io,
    /// Options that every command has.
    pub globals: GlobalArgs,
    /// What acts on this machine.
    pub machine: Arc<dyn Machine>,
    connect: Arc<dyn Connect>,
    client: Option<Client>,
    /// Such as `instance` and `startup`; for the reason trail.
    noun: &'static str,
    verb: String,
    document: Option<Value>,
    /// Whether a status stands on the terminal, to be taken away before something else is written.
    status_is_shown: bool,
    /// Names that the user typed, to be compared with those that exist when one does not.
    typed: Option<(Resource, Vec<String>)>,
    /// What Ctrl-C would leave half done, and what to do then.
    pub hint_if_interrupted: Option<String>,
}

impl<'a> Context<'a> {
    pub fn new(
        io: &'a mut Io,
        globals: GlobalArgs,
        machine: Arc<dyn Machine>,
        connect: Arc<dyn Connect>,
        (noun, verb): (&'static str, String),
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
            status_is_shown: false,
            typed: None,
            hint_if_interrupted: None,
        }
    }

    /// The state directory: option, environment, default.
    #[must_use]
    pub fn state_dir(&self) -> PathBuf {
        let from_env = || self.io.var(STATE_DIR_VARIABLE).map(PathBuf::from);
        let given = self.globals.state_dir.clone().or_else(from_env);
        given.unwrap_or_else(|| DEFAULT_STATE_DIR.into())
    }

    /// The cluster; connected at the first call.
    ///
    /// # Errors
    /// When no daemon can be reached.
    pub async fn client(&mut self) -> Result<Client, CommandError> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let endpoint = self.globals.endpoint.clone();
        let client = self.connect.connect(self.state_dir(), endpoint).await?;
        let notice = Arc::clone(&self.io.notice);
        let client = client.telling(Arc::new(move |why, left| {
            let left = left.as_secs();
            notice(&format!(
                "No master is reachable: {why}. Guests keep running. Waiting up to {left} s.\n\
                 `gantry local list` shows the guests of this node. If the other nodes are lost \
                 for good, see `gantry state recover --help`."
            ));
        }));
        let daemon = client.describe();
        let trace = client.trace();
        tracing::debug!(%trace, %daemon, noun = self.noun, verb = self.verb, "connected");
        Ok(self.client.insert(client).clone())
    }

    /// The next request makes a new connection: the daemon may have been restarted.
    pub fn forget_connection(&mut self) {
        self.client = None;
    }

    /// Talks to the other cluster until it is called again.
    pub fn swap_cluster(&mut self, other: &mut Destination) {
        std::mem::swap(&mut self.globals.state_dir, &mut other.state_dir);
        std::mem::swap(&mut self.globals.endpoint, &mut other.endpoint);
        std::mem::swap(&mut self.client, &mut other.client);
    }

    /// A client of another cluster.
    ///
    /// # Errors
    /// When it cannot be reached.
    pub async fn client_of(&mut self, other: &mut Destination) -> Result<Client, CommandError> {
        self.swap_cluster(other);
        let client = self.client().await;
        self.swap_cluster(other);
        client
    }

    /// From now on the cluster is shown as it was before this change.
    ///
    /// # Errors
    /// When no daemon can be reached.
    pub async fn look_back(&mut self, revision: Revision) -> Result<Client, CommandError> {
        let client = self.client().await?.at(Some(revision));
        Ok(self.client.insert(client).clone())
    }

    /// Noun and verb as Ganeti writes them in front of what a command says: `gnt-instance add`.
    #[must_use]
    pub fn command_name(&self) -> String {
        let Self { noun, verb, .. } = self;
        if verb == noun { format!("gantry {verb}") } else { format!("gnt-{noun} {verb}") }
    }

    /// The connection, if one was made.
    pub fn open_client(&self) -> Option<Client> {
        self.client.clone()
    }

    /// Remembers names that the user typed.
    pub fn typed(&mut self, resource: Resource, names: &[String]) {
        self.typed = Some((resource, names.to_vec()));
    }

    /// For suggestions. None where something is removed: whoever follows one in a hurry removes
    /// something else.
    pub fn typed_names(&self) -> Option<(Resource, Vec<String>)> {
        self.typed.clone().filter(|_| self.verb != "remove")
    }

    /// Who asks and why (O96, Q42).
    #[must_use]
    pub fn reason(&self) -> Vec<Reason> {
        let at_ns = (self.io.now)().0.saturating_mul(1000);
        let mut reason = Vec::new();
        if let Some(text) = &self.globals.reason {
            reason.push(Reason { source: "gnt:user".into(), text: text.clone(), at_ns });
        }
        let source = format!("gnt:client:gnt-{}", self.noun);
        reason.push(Reason { source, text: self.verb.clone(), at_ns });
        if let Some(user) = self.io.var("SUDO_USER").or(self.io.var("USER")) {
            let text = user.to_string_lossy().into_owned();
            reason.push(Reason { source: USER_SOURCE.into(), text, at_ns });
        }
        reason
    }

    /// An opcode with what its options say, and who asked for it.
    #[must_use]
    pub fn request(&self, op: impl Into<OpRequest>, options: &OpOptions) -> OpRequest {
        let common = OpCommon {
            dry_run: options.dry_run,
            priority: options.priority,
            reason: self.reason(),
            debug_level: self.globals.debug.into(),
            ..OpCommon::default()
        };
        OpRequest { common, ..op.into() }
    }

    /// Whether a document is wanted in place of text.
    #[must_use]
    pub fn json(&self) -> bool {
        self.globals.json
    }

    /// The result as a document. It is printed at the end, once.
    pub fn set_document(&mut self, document: Value) {
        self.document = Some(document);
    }

    pub fn take_document(&mut self) -> Option<Value> {
        self.document.take()
    }

    /// A line of the result; with `--json` it goes to stderr, because stdout is one document.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn say(&mut self, line: &str) -> Result<(), CommandError> {
        if self.json() {
            return self.warn(line);
        }
        self.clear_status()?;
        writeln!(self.io.stdout, "{line}")?;
        self.io.stdout.flush()?;
        Ok(())
    }

    /// Lines of the result, written as they are.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn print(&mut self, text: &str) -> Result<(), CommandError> {
        self.clear_status()?;
        self.io.stdout.write_all(text.as_bytes())?;
        self.io.stdout.flush()?;
        Ok(())
    }

    /// A line beside the result.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn warn(&mut self, line: &str) -> Result<(), CommandError> {
        self.clear_status()?;
        writeln!(self.io.stderr, "{line}")?;
        Ok(())
    }

    /// Shows what goes on, on a terminal's last line, in place of what was shown there before. It
    /// is gone before anything else is written.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn show_status(&mut self, text: &str) -> Result<(), CommandError> {
        let text: String = text.chars().take(STATUS_CHARS_MAX).collect();
        write!(self.io.stderr, "{CLEAR_LINE}{text}")?;
        self.io.stderr.flush()?;
        self.status_is_shown = true;
        Ok(())
    }

    /// Takes the status away.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn clear_status(&mut self) -> Result<(), CommandError> {
        if std::mem::take(&mut self.status_is_shown) {
            write!(self.io.stderr, "{CLEAR_LINE}")?;
            self.io.stderr.flush()?;
        }
        Ok(())
    }

    /// A question, without a line feed.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn prompt(&mut self, text: &str) -> Result<(), CommandError> {
        self.clear_status()?;
        write!(self.io.stderr, "{text}")?;
        self.io.stderr.flush()?;
        Ok(())
    }
}
