//! [`Fault`], the only error type that is sent between actors.
//!
//! An actor builds a fault once, when it replies. Lower-level errors are defined next to the code
//! that fails. The codes are Ganeti's `ECODE_*` set plus failures specific to distributed systems.

use gantry_wire::{AskError, NotDelivered};
use serde::{Deserialize, Serialize};

use crate::hooks::HookFailure;

/// The kind of a failure. Scripts and the CLI match on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FaultCode {
    /// A host name has no address.
    ResolverError,
    /// Not enough disk, memory or other resources.
    InsufficientResources,
    /// Not enough resources now, but the shortage may be temporary.
    TempInsufficientResources,
    /// The input is invalid regardless of the state.
    WrongInput,
    /// The input does not fit the current state.
    WrongState,
    /// The object has changed since the client read it. Reported as Ganeti's `wrong_state`.
    ChangedMeanwhile,
    /// No such entity.
    UnknownEntity,
    /// The entity exists already.
    AlreadyExists,
    /// A resource that must be unique is taken.
    ResourceNotUnique,
    /// The instance policy forbids the request. Reported as Ganeti's `wrong_input`.
    PolicyViolation,
    /// A pre hook rejected the opcode.
    HooksAbort,
    /// A tag is malformed, or there are too many tags.
    InvalidTag,
    /// A bug in Gantry.
    InternalError,
    /// The machine lacks something that the operation needs.
    EnvironmentError,
    /// The queue has reached its maximum number of jobs.
    QueueFull,
    /// The queue takes no new jobs.
    QueueDrained,
    /// The job was cancelled.
    Canceled,
    /// The sender may not do this.
    Forbidden,
    /// This node is not the master and knows no master to forward the message to.
    NotMaster,
    /// Certainly not executed: the request never arrived.
    NotDelivered,
    /// Certainly not executed: the request arrived but was not started.
    NotStarted,
    /// The request may have been executed, but its outcome is unknown.
    OutcomeUnknown,
    /// The fencing token is older than one that was seen.
    StaleToken,
    /// On replay, the logical unit chose a step that differs from the journaled one.
    LuDiverged,
    /// The deadline passed.
    DeadlineExceeded,
}

impl FaultCode {
    /// Ganeti's error code if there is one, or else a name in the same style.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ResolverError => "resolver_error",
            Self::InsufficientResources => "insufficient_resources",
            Self::TempInsufficientResources => "temp_insufficient_resources",
            Self::WrongInput | Self::PolicyViolation => "wrong_input",
            Self::WrongState | Self::ChangedMeanwhile => "wrong_state",
            Self::UnknownEntity => "unknown_entity",
            Self::AlreadyExists => "already_exists",
            Self::ResourceNotUnique => "resource_not_unique",
            Self::HooksAbort => "hooks_abort",
            Self::InvalidTag => "invalid_tag",
            Self::InternalError => "internal_error",
            Self::EnvironmentError => "environment_error",
            Self::QueueFull => "queue_full",
            Self::QueueDrained => "queue_drained",
            Self::Canceled => "canceled",
            Self::Forbidden => "forbidden",
            Self::NotMaster => "not_master",
            Self::NotDelivered => "not_delivered",
            Self::NotStarted => "not_started",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::StaleToken => "stale_token",
            Self::LuDiverged => "lu_diverged",
            Self::DeadlineExceeded => "deadline_exceeded",
        }
    }

    /// Whether the same request may succeed later without any intervention.
    #[must_use]
    pub fn retryable(self) -> bool {
        match self {
            Self::TempInsufficientResources
            | Self::QueueFull
            | Self::NotMaster
            | Self::NotDelivered
            | Self::NotStarted
            | Self::DeadlineExceeded => true,
            Self::ResolverError
            | Self::InsufficientResources
            | Self::WrongInput
            | Self::WrongState
            | Self::ChangedMeanwhile
            | Self::UnknownEntity
            | Self::AlreadyExists
            | Self::ResourceNotUnique
            | Self::PolicyViolation
            | Self::HooksAbort
            | Self::InvalidTag
            | Self::InternalError
            | Self::EnvironmentError
            | Self::QueueDrained
            | Self::Canceled
            | Self::Forbidden
            | Self::OutcomeUnknown
            | Self::StaleToken
            | Self::LuDiverged => false,
        }
    }
}

/// A failure as reported to other actors and clients: what was attempted, on what, and why it
/// failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Fault {
    pub code: FaultCode,
    /// One sentence without a full stop.
    pub message: String,
    /// The causes, outermost first.
    pub chain: Vec<String>,
    /// Whether retrying may succeed.
    pub retryable: bool,
    /// The failure occurred during the checks, so nothing has changed. This is Ganeti's
    /// `OpPrereqError`; after an `OpExecError`, something may have changed.
    pub prerequisite: bool,
    /// The hook scripts that rejected the opcode.
    pub hooks: Vec<HookFailure>,
    /// Set for the few failures that a client must distinguish from others with the same code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Box<FaultDetail>>,
}

/// `{}` shows the message, and `{:#}` also the causes, which are text and so cannot be sources.
impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if f.alternate() { f.write_str(&self.one_line()) } else { f.write_str(&self.message) }
    }
}

impl std::error::Error for Fault {}

/// A cause that is more specific than a [`FaultCode`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FaultDetail {
    /// A node has too few free PCI devices for a guest.
    NoPciDevice,
    /// A query's filter names this field, which does not exist.
    UnknownFilterField(String),
    /// A query's filter applies an operator to a field of the wrong type.
    FilterTypeMismatch,
    /// A backup repository is encrypted with another key.
    WrongRepositoryKey,
    /// A verification has found that these backups cannot be restored.
    DamagedBackups(Vec<crate::tasks::DamagedBackup>),
    /// The cluster has canceled a job that nobody asked to cancel. The message says why.
    CanceledByCluster,
    /// A project has too little of this quota left or, with `None`, does not exist.
    ClaimRefused(Option<crate::accounts::QuotaKind>),
    /// The idempotency key of a request belongs to another request.
    KeyReused,
    /// A user has given too many wrong codes, and must wait.
    LockedOut,
    /// The innermost message is Ganeti's, which scripts match. This says the same to a person.
    PlainWords(String),
}

impl Fault {
    /// A fault without causes.
    pub fn new(code: FaultCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            chain: Vec::new(),
            retryable: code.retryable(),
            prerequisite: false,
            hooks: Vec::new(),
            detail: None,
        }
    }

    /// The fault of a job that the cluster cancels without a request, for example for a filter.
    pub fn canceled_by_cluster(reason: impl Into<String>) -> Self {
        Self::new(FaultCode::Canceled, reason).with_detail(FaultDetail::CanceledByCluster)
    }

    /// Whether this fault comes from [`Fault::canceled_by_cluster`].
    #[must_use]
    pub fn is_canceled_by_cluster(&self) -> bool {
        self.detail.as_deref() == Some(&FaultDetail::CanceledByCluster)
    }

    /// What a user needs to know about a canceled job besides its status: why the cluster canceled
    /// it, or what it left behind.
    #[must_use]
    pub fn cancel_explanation(&self) -> Option<String> {
        if self.is_canceled_by_cluster() { Some(self.one_line()) } else { self.cause() }
    }

    /// A fault for an opcode that these pre hooks rejected. Nothing has changed.
    #[must_use]
    pub fn from_hook_failures(hooks: Vec<HookFailure>) -> Self {
        Self { hooks, ..Self::new(FaultCode::HooksAbort, "hooks execution failed") }
    }

    /// A fault whose causes are `error` and its sources.
    pub fn from_error(
        code: FaultCode,
        message: impl Into<String>,
        error: &(dyn std::error::Error + 'static),
    ) -> Self {
        let mut fault = Self::new(code, message);
        let mut next = Some(error);
        while let Some(cause) = next {
            fault.chain.push(format!("{cause:#}"));
            next = cause.source();
        }
        fault
    }

    /// Wraps the fault in an outer message. The old message becomes the first cause.
    #[must_use]
    pub fn context(mut self, message: impl Into<String>) -> Self {
        let inner = std::mem::replace(&mut self.message, message.into());
        self.chain.insert(0, inner);
        self
    }

    #[must_use]
    pub fn with_detail(self, detail: FaultDetail) -> Self {
        Self { detail: Some(Box::new(detail)), ..self }
    }

    /// Adds another wording to a fault that has just been made with one of Ganeti's messages.
    #[must_use]
    pub fn with_plain_words(self, text: impl Into<String>) -> Self {
        self.with_detail(FaultDetail::PlainWords(text.into()))
    }

    /// The same fault, with the text of [`Self::with_plain_words`] instead of Ganeti's message.
    #[must_use]
    pub fn in_plain_words(&self) -> Self {
        let mut plain = self.clone();
        if let Some(FaultDetail::PlainWords(text)) = self.detail.as_deref() {
            plain.chain.last_mut().unwrap_or(&mut plain.message).clone_from(text);
        }
        plain
    }

    /// Marks the fault as retryable.
    #[must_use]
    pub fn into_retryable(mut self) -> Self {
        self.retryable = true;
        self
    }

    /// The causes on one line, if there are any.
    #[must_use]
    pub fn cause(&self) -> Option<String> {
        (!self.chain.is_empty()).then(|| self.chain.join(": "))
    }

    /// Message, causes and scripts on one line, for logs and job results.
    #[must_use]
    pub fn one_line(&self) -> String {
        let mut line = self.message.clone();
        for cause in &self.chain {
            line.push_str(": ");
            line.push_str(cause);
        }
        for failure in &self.hooks {
            line.push_str("; ");
            line.push_str(&failure.to_string());
        }
        line
    }

    /// Converts the failure of a request to another actor.
    #[must_use]
    pub fn from_ask(error: &AskError) -> Self {
        match error {
            AskError::NotDelivered(NotDelivered::Forbidden { .. }) => {
                Self::new(FaultCode::Forbidden, error.to_string())
            }
            AskError::NotDelivered(_) => Self::new(FaultCode::NotDelivered, error.reason()),
            AskError::NotStarted(_) => Self::new(FaultCode::NotStarted, error.to_string()),
            AskError::Unknown(_) => Self::new(FaultCode::OutcomeUnknown, error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_keeps_its_causes_inside_another_error() {
        let inner = Fault::new(FaultCode::WrongState, "no space").context("cannot grow");
        let outer = Fault::from_error(FaultCode::WrongState, "job 1", &inner);

        assert_eq!(inner.to_string(), "cannot grow");
        assert_eq!(gantry_wire::ErrorChain(&inner).to_string(), "cannot grow: no space");
        assert_eq!(outer.one_line(), "job 1: cannot grow: no space");
    }

    #[test]
    fn the_chain_is_kept_in_order() {
        let fault = Fault::new(FaultCode::EnvironmentError, "no such file")
            .context("open disk.img")
            .context("start instance web1");
        assert_eq!(fault.one_line(), "start instance web1: open disk.img: no such file");
    }

    #[test]
    fn plain_words_replace_only_the_innermost_message() {
        let fault = Fault::new(FaultCode::UnknownEntity, "Node 'a' not known");
        let fault = fault.with_plain_words("there is no node a").context("move web1");
        assert_eq!(fault.in_plain_words().one_line(), "move web1: there is no node a");
    }

    #[test]
    fn an_unknown_outcome_is_not_retryable() {
        let fault = Fault::from_ask(&AskError::Unknown("connection lost".into()));
        assert!(!fault.retryable);
    }
}
