//! The error type of all commands.
//!
//! An error has a kind, which selects the exit code ([`crate::exit_code`]), a cause, which selects
//! the message ([`crate::error::text`]), and hints on what to do next. All conversions from library
//! errors are in this module.

mod plain;
pub mod text;

use gantry_client::ClientError;
use gantry_client::cross_cluster::JobError;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::messages::SubmitJobs;
use gantry_model::params::ParamError;
use gantry_wire::{AskError, Message as _, NotDelivered};

use crate::machine::{HOOKS_HINT, MachineError, MachineErrorKind};
use crate::parse::ParseError;
use crate::parse::disk::DisksError;
use crate::parse::filter::RowSelectionError;
use crate::parse::nic::NicsError;
use crate::parse::params::ParamsError;
use crate::spelling::find_nearest;

/// The category of an error, which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandErrorKind {
    /// The operation failed or was rejected.
    Failed,
    /// The command line is invalid.
    Usage,
    /// The subcommand is missing or unknown.
    NoSubcommand,
    /// The cluster differs from a manifest.
    Drift,
    /// The state on disk is damaged.
    CorruptConfiguration,
    /// This host is not part of a cluster.
    NotACluster,
    /// No master is available.
    NotMaster,
    /// A node could not be set up.
    NodeSetup,
    /// The user declined a confirmation, or there was no terminal to ask on.
    Declined,
    /// An option that confirms the operation is missing.
    ConfirmationNeeded,
    /// A query named a field that does not exist.
    UnknownField,
    /// The reader of the output has closed the pipe.
    BrokenPipe,
    /// Ctrl-C.
    Interrupted,
    /// A bug in this program.
    Internal,
}

/// The cause of a [`CommandError`].
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A request to the cluster failed.
    #[error("request failed")]
    Client(#[source] ClientError),
    /// The master rejected a job or request.
    #[error("job refused")]
    Rejected(#[source] Fault),
    /// A job failed.
    #[error("job {job} failed")]
    Job {
        job: JobId,
        #[source]
        fault: Fault,
    },
    /// A job was canceled.
    #[error("job {job} was canceled")]
    JobCanceled {
        job: JobId,
        /// Why the cluster canceled the job, or the state that it left behind.
        explanation: Option<String>,
    },
    /// Some jobs of a batch failed. Each failure has already been printed.
    #[error("{n_failed} of {n_jobs} jobs failed")]
    SomeJobs {
        n_failed: usize,
        n_jobs: usize,
        /// An `UnknownEntity` fault from one of the jobs, used for name suggestions.
        unknown: Option<Fault>,
    },
    /// The selection is empty because a named object does not exist.
    #[error("nothing selected")]
    NothingSelected(#[source] Fault),
    /// An option value is malformed.
    #[error("invalid argument")]
    Parse(#[source] ParseError),
    /// Hypervisor or backend parameters are invalid.
    #[error("invalid parameters")]
    Params(#[source] ParamsError),
    /// The disk options are invalid.
    #[error("invalid disks")]
    Disks(#[source] DisksError),
    /// The names or the filter of a list command are invalid.
    #[error("invalid filter")]
    RowSelection(#[source] RowSelectionError),
    /// The NIC options are invalid.
    #[error("invalid network interfaces")]
    Nics(#[source] NicsError),
    /// The options are invalid for another reason.
    #[error("{0}")]
    Argument(String),
    /// An operation on the local machine failed.
    #[error("machine failed")]
    Machine(#[source] MachineError),
    /// Reading from stdin or writing to stdout or stderr failed.
    #[error("cannot {action}")]
    Stream {
        /// The failed operation, such as `write the output`.
        action: &'static str,
        #[source]
        source: std::io::Error,
    },
    /// A file operation failed.
    #[error("cannot {action} {path}")]
    File {
        /// The failed operation, as a verb.
        action: &'static str,
        path: String,
        #[source]
        source: std::io::Error,
    },
    /// Checks of the local machine failed. The results have already been printed.
    #[error("{n_failed} checks failed")]
    Checks { n_failed: usize },
    /// A search had no matches. Only the exit code reports this.
    #[error("nothing found")]
    NothingFound,
    /// The user did not confirm.
    #[error("not confirmed")]
    Declined,
    /// The user pressed Ctrl-C.
    #[error("interrupted")]
    Interrupted,
    /// A query named unknown fields. The warning has already been printed.
    #[error("unknown fields {}", .0.join(", "))]
    UnknownFields(Vec<String>),
    /// A complete message, usually one of Ganeti's, that is printed without a prefix.
    #[error("{0}")]
    Message(String),
    /// An internal error.
    #[error("{0}")]
    Bug(String),
}

/// The error that a command returns.
#[derive(Debug)]
pub struct CommandError {
    /// Selects the exit code.
    pub kind: CommandErrorKind,
    /// Selects the message. Boxed to keep `Result`s small.
    pub error: Box<Failure>,
    /// Suggestions for what to do next. May be empty.
    pub hints: Vec<String>,
}

impl CommandError {
    /// An error without hints.
    #[must_use]
    pub fn new(kind: CommandErrorKind, error: Failure) -> Self {
        Self { kind, error: Box::new(error), hints: Vec::new() }
    }

    /// An error for invalid options or arguments.
    pub fn argument(text: impl Into<String>) -> Self {
        Self::new(CommandErrorKind::Failed, Failure::Argument(text.into()))
    }

    /// An error for an operation that failed although the input was valid.
    pub fn failure(text: impl std::fmt::Display) -> Self {
        Self::new(CommandErrorKind::Failed, Failure::Message(format!("Failure: {text}")))
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Removes the hints, for example because they refer to another cluster.
    #[must_use]
    pub fn without_hints(self) -> Self {
        Self { hints: Vec::new(), ..self }
    }

    /// The underlying [`Fault`], if there is one.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        match self.error.as_ref() {
            Failure::Rejected(fault) | Failure::Job { fault, .. } => Some(fault),
            Failure::Client(error) => error.fault(),
            Failure::SomeJobs { unknown, .. } => unknown.as_ref(),
            Failure::NothingSelected(unknown) => Some(unknown),
            _ => None,
        }
    }
}

/// Converts the fault of a request that was rejected before a job was created.
impl From<Fault> for CommandError {
    fn from(fault: Fault) -> Self {
        let hints = fault_hints(fault.code);
        Self { hints, ..Self::new(fault_kind(fault.code), Failure::Rejected(fault)) }
    }
}

impl CommandError {
    /// An error for a failed job.
    #[must_use]
    pub fn job(job: JobId, fault: Fault) -> Self {
        let hints = fault_hints(fault.code);
        let kind = fault_kind(fault.code);
        Self { hints, ..Self::new(kind, Failure::Job { job, fault }) }
            .hint(format!("for details, run `gantry job info {job}`"))
    }
}

fn fault_kind(code: FaultCode) -> CommandErrorKind {
    match code {
        FaultCode::NotMaster => CommandErrorKind::NotMaster,
        _ => CommandErrorKind::Failed,
    }
}

fn fault_hints(code: FaultCode) -> Vec<String> {
    let hint = match code {
        FaultCode::QueueFull => {
            "see `gantry job list --pending`, and try again when jobs have ended"
        }
        FaultCode::Forbidden => {
            "ask a master candidate, and use a state directory that contains admin.pem"
        }
        FaultCode::OutcomeUnknown => {
            "look at the state with `gantry instance list` before repeating"
        }
        FaultCode::HooksAbort => HOOKS_HINT,
        FaultCode::PolicyViolation => "to do it anyway, use --ignore-ipolicy",
        FaultCode::InternalError | FaultCode::LuDiverged => {
            "this is a bug in Gantry: please report it with the log of the master"
        }
        _ => return Vec::new(),
    };
    vec![hint.to_owned()]
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> Self {
        let (kind, hints) = classify_client_error(&error);
        Self { kind, error: Box::new(Failure::Client(error)), hints }
    }
}

impl From<JobError> for CommandError {
    fn from(error: JobError) -> Self {
        match error {
            JobError::Request(error) => error.into(),
            JobError::Rejected(fault) => fault.into(),
            JobError::Failed { job, fault } => Self::job(job, fault),
            JobError::Canceled { job, explanation } => {
                Self::new(CommandErrorKind::Failed, Failure::JobCanceled { job, explanation })
            }
            JobError::Inconsistent(text) => {
                Self::new(CommandErrorKind::Internal, Failure::Bug(text))
            }
        }
    }
}

fn classify_client_error(error: &ClientError) -> (CommandErrorKind, Vec<String>) {
    let hints = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
    match error {
        ClientError::NotACluster { .. } => {
            let create = "create a cluster with `gantry launch IMAGE NAME` or `gantry cluster init \
                          NAME`, or join one with `gantry join TOKEN`";
            let adopt = "to take over a Ganeti cluster, see `gantry adopt --help`";
            let other_state_dir =
                "to use another state directory, set --state-dir or GANTRY_STATE_DIR";
            let remote = "to manage a cluster from here, get a certificate with `gantry cluster \
                          issue-certificate` on one of its nodes";
            (CommandErrorKind::NotACluster, hints(&[create, adopt, remote, other_state_dir]))
        }
        ClientError::NoEndpoint { .. } | ClientError::NoDaemon { .. } => {
            (CommandErrorKind::Failed, start_hints())
        }
        ClientError::NotPermitted { .. } => {
            let group = "root can give a user full access with `gpasswd -a USER gantry-admin`, or \
                         read-only access with `gpasswd -a USER gantry-rdonly`; if the group is \
                         missing, create it with `groupadd` and restart the daemon";
            (CommandErrorKind::Failed, hints(&[group]))
        }
        ClientError::File { source, .. }
            if source.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            (
                CommandErrorKind::Failed,
                hints(&["run it as the user who owns the files, often root"]),
            )
        }
        ClientError::Credentials { .. } => (CommandErrorKind::CorruptConfiguration, Vec::new()),
        ClientError::Fault(fault) => (fault_kind(fault.code), fault_hints(fault.code)),
        ClientError::Ask { source: AskError::Unknown(_), message, .. } if is_read_only(message) => {
            (CommandErrorKind::Failed, hints(&["nothing was changed; run the command again"]))
        }
        ClientError::Ask { source, .. } => (CommandErrorKind::Failed, ask_hints(source)),
        ClientError::GaveUp { last, message, .. } => {
            let (kind, mut hints) = classify_client_error(last);
            if last.is_daemon_gone() {
                let mut hints = start_hints();
                hints.push("jobs that were submitted continue: see `gantry job list`".to_owned());
                return (CommandErrorKind::Failed, hints);
            }
            if kind == CommandErrorKind::NotMaster {
                hints.push(
                    "a majority of the master candidates must be up and reach each other".into(),
                );
            }
            if last.no_master_reason().is_some() {
                hints.push(
                    "guests keep running: `gantry local list` shows the guests of a node".into(),
                );
                hints.push(
                    "start the missing nodes; if they are lost for good, `gantry state recover` \
                     lets one remaining node continue alone"
                        .into(),
                );
            }
            if *message == SubmitJobs::WIRE_NAME {
                hints.push("`gantry job list` shows the jobs of the cluster".to_owned());
            }
            (kind, hints)
        }
        ClientError::Protocol { .. } | ClientError::Codec { .. } => {
            (CommandErrorKind::Failed, hints(&[OTHER_VERSION_HINT]))
        }
        ClientError::File { .. }
        | ClientError::BadAddress { .. }
        | ClientError::Setup(_)
        | ClientError::Refused { .. } => (CommandErrorKind::Failed, Vec::new()),
    }
}

/// The hint for a request that the daemon does not understand. Such a daemon cannot report its
/// version either, so the user has to compare the versions.
const OTHER_VERSION_HINT: &str = "the daemon may have another version: compare `gantry --version` \
                             here and on that node";

/// Whether the message with this wire name is a read-only query.
fn is_read_only(message: &str) -> bool {
    message.starts_with("cluster.query")
}

fn start_hints() -> Vec<String> {
    vec![
        "`systemctl restart gantry` starts the daemon, even if it hangs; without systemd, run \
         `gantry daemon`"
            .to_owned(),
        "to ask another node, use --endpoint HOST:PORT".to_owned(),
    ]
}

fn ask_hints(outcome: &AskError) -> Vec<String> {
    match outcome {
        AskError::NotDelivered(NotDelivered::Forbidden { .. }) => fault_hints(FaultCode::Forbidden),
        AskError::NotDelivered(NotDelivered::NotUnderstood { .. }) => {
            vec![OTHER_VERSION_HINT.to_owned()]
        }
        AskError::NotDelivered(_) | AskError::NotStarted(_) => Vec::new(),
        AskError::Unknown(_) => fault_hints(FaultCode::OutcomeUnknown),
    }
}

impl From<MachineError> for CommandError {
    fn from(mut error: MachineError) -> Self {
        let kind = match error.kind {
            MachineErrorKind::Failed | MachineErrorKind::WrongInput => CommandErrorKind::Failed,
            MachineErrorKind::NotACluster => CommandErrorKind::NotACluster,
            MachineErrorKind::CorruptConfiguration => CommandErrorKind::CorruptConfiguration,
            MachineErrorKind::NodeSetup => CommandErrorKind::NodeSetup,
        };
        let hints = std::mem::take(&mut error.hints);
        Self { kind, error: Box::new(Failure::Machine(error)), hints }
    }
}

impl From<ParseError> for CommandError {
    fn from(error: ParseError) -> Self {
        Self::new(CommandErrorKind::Failed, Failure::Parse(error))
    }
}

impl From<ParamsError> for CommandError {
    fn from(error: ParamsError) -> Self {
        let hint = match &error {
            ParamsError::Param(ParamError::Unknown { name, known }) => {
                Some(parameter_hint(name, known))
            }
            _ => None,
        };
        let error = Self::new(CommandErrorKind::Failed, Failure::Params(error));
        Self { hints: hint.into_iter().collect(), ..error }
    }
}

/// Maximum number of parameters listed in a hint. More would scroll the error off the screen.
const PARAMETERS_LISTED_MAX: usize = 12;

/// The hint for an unknown parameter, which is often the text after an unescaped comma in a value.
const COMMA_HINT: &str = "; a comma in a value is written as `\\,`";

/// Suggests the closest parameter name, or lists all names if there are only a few.
fn parameter_hint(name: &str, known: &str) -> String {
    let names: Vec<&str> = known.split(", ").collect();
    match find_nearest(name, &names) {
        Some(near) => format!("did you mean '{near}'?"),
        None if names.len() <= PARAMETERS_LISTED_MAX => format!("there are: {known}{COMMA_HINT}"),
        None => format!(
            "`gantry cluster info` lists all parameters under `Hypervisor parameters`{COMMA_HINT}"
        ),
    }
}

impl From<DisksError> for CommandError {
    fn from(error: DisksError) -> Self {
        let hint = match error {
            DisksError::BothForms => Some("-s SIZE is short for --disk 0:size=SIZE".to_owned()),
            DisksError::Diskless => {
                Some("omit --disk and -s, or choose another template with -t".to_owned())
            }
            DisksError::NoDisks(template) => Some(format!(
                "disk template {template} needs at least one disk: give -s SIZE or --disk \
                 0:size=SIZE"
            )),
            DisksError::DuplicateIndex(_) | DisksError::Gap(_) => None,
        };
        let error = Self::new(CommandErrorKind::Failed, Failure::Disks(error));
        Self { hints: hint.into_iter().collect(), ..error }
    }
}

impl From<RowSelectionError> for CommandError {
    fn from(error: RowSelectionError) -> Self {
        Self::new(CommandErrorKind::Failed, Failure::RowSelection(error))
    }
}

impl From<NicsError> for CommandError {
    fn from(error: NicsError) -> Self {
        Self::new(CommandErrorKind::Failed, Failure::Nics(error))
    }
}

/// Converts the error of a failed write to stdout or stderr.
impl From<std::io::Error> for CommandError {
    fn from(source: std::io::Error) -> Self {
        let kind = match source.kind() {
            std::io::ErrorKind::BrokenPipe => CommandErrorKind::BrokenPipe,
            _ => CommandErrorKind::Failed,
        };
        Self::new(kind, Failure::Stream { action: "write the output", source })
    }
}
