//! Proposing commands.

use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{Applied, Command, Entry, InitCluster};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{MasterTerm, NodeUuid, Revision};
use gantry_wire::Stored as _;
use openraft::EmptyNode;
use openraft::errors::{ClientWriteError, ForwardToLeader, InitializeError, RaftError};
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::failpoints::CommitFailpoint;
use super::{Inner, Store};
use crate::config::{ENTRY_BYTES_MAX, PROPOSE_RETRY_DELAY};
use crate::error::{ProposeError, StoreError};
use crate::raft::proposals::QueuedProposal;
use crate::raft::stopper::HaltReason;
use crate::raft::types::{Config, Proposal};

/// Timeout for committing a cluster's first entry, which involves only this node's disk.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

/// A committed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The log index of the command's entry.
    pub revision: Revision,
    /// The result of applying the command.
    pub applied: Applied,
}

/// Why one attempt to propose an entry failed.
enum AttemptError {
    /// Raft did not accept the entry, and a retry may succeed.
    Retry,
    Failed(ProposeError),
}

impl Store {
    /// Initialises the log with this node as the only voter and `init` as the first command. If a
    /// crash interrupts it, calling it again completes the work.
    ///
    /// # Errors
    /// `AlreadyInitialised` if there is a cluster already, `Refused` if the state machine rejects
    /// `init`, and `Propose` or `Storage` if the disk fails.
    pub async fn bootstrap(&self, init: InitCluster) -> Result<(), StoreError> {
        let inner = &self.inner;
        if self.snapshot().cluster.is_some() {
            return Err(StoreError::AlreadyInitialised);
        }
        if !self.is_initialised() {
            let members = std::collections::BTreeMap::from([(inner.node, EmptyNode {})]);
            let initialized = inner.context.clone().enter(inner.raft.initialize(members)).await;
            initialized.map_err(|error| match error {
                RaftError::APIError(InitializeError::NotAllowed(_)) => {
                    StoreError::AlreadyInitialised
                }
                RaftError::APIError(
                    error @ (InitializeError::NotInMembers(_)
                    | InitializeError::InvalidMembership(_)),
                ) => StoreError::Membership { reason: error.to_string() },
                RaftError::Fatal(_) => inner.stopped_error(),
            })?;
            inner.raft.runtime_config().elect(true);
        }
        let proposed = self.propose(Command::Init(Box::new(init)), BOOTSTRAP_TIMEOUT).await;
        match proposed.map_err(|source| StoreError::Propose { what: "the cluster", source })? {
            Committed { applied: Applied::Refused(fault), .. } => Err(StoreError::Refused(fault)),
            Committed { .. } => Ok(()),
        }
    }

    /// Starts a new master term for this node. Call it after the node has become the Raft leader.
    /// From then on, the state machine accepts only commands that carry the returned term.
    ///
    /// # Errors
    /// [`StoreError::Propose`] if this node is not the leader or the entry is not committed in
    /// time.
    pub async fn take_over(&self, timeout: Duration) -> Result<MasterTerm, StoreError> {
        let command = Command::TakeOver { node: self.inner.node };
        let committed = self
            .propose(command, timeout)
            .await
            .map_err(|source| StoreError::Propose { what: "the takeover", source })?;
        match committed.applied {
            Applied::MasterTerm(term) => Ok(term),
            Applied::Refused(fault) => Err(StoreError::Refused(fault)),
            Applied::Done | Applied::Jobs(_) => {
                let text = "a takeover was answered with something other than a term";
                Err(StoreError::Refused(Fault::new(FaultCode::InternalError, text)))
            }
        }
    }

    /// Proposes a command and waits until it is committed and applied on this node.
    ///
    /// The entry is timestamped with the clock, but not before an earlier entry. The call retries
    /// while there is no leader or the leader has no lease yet, as is the case shortly after an
    /// election. The command is appended at most once.
    ///
    /// # Errors
    /// See [`ProposeError`]. The outcome is unknown unless [`ProposeError::had_no_effect`] is true.
    pub async fn propose(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<Committed, ProposeError> {
        let deadline = Instant::now() + timeout;
        let mut entry = Entry { at: (self.inner.clock)(), command };
        let permitted = self.snapshot().check_level(&entry.command);
        permitted.map_err(ProposeError::NotPermitted)?;
        self.run_commit_hook(CommitFailpoint::Before, &entry.command);
        loop {
            let (outcome, attempted) = self.inner.try_propose(entry, deadline, timeout).await;
            match outcome {
                Ok(committed) => {
                    self.run_commit_hook(CommitFailpoint::After, &attempted.command);
                    return Ok(committed);
                }
                Err(AttemptError::Failed(error)) => return Err(error),
                Err(AttemptError::Retry)
                    if !self.is_initialised()
                        || Instant::now() + PROPOSE_RETRY_DELAY >= deadline =>
                {
                    return Err(ProposeError::NotLeader { leader: None });
                }
                Err(AttemptError::Retry) => {
                    tokio::time::sleep(PROPOSE_RETRY_DELAY).await;
                    entry = Arc::unwrap_or_clone(attempted);
                }
            }
        }
    }
}

impl Inner {
    async fn try_propose(
        &self,
        entry: Entry,
        deadline: Instant,
        timeout: Duration,
    ) -> (Result<Committed, AttemptError>, Arc<Entry>) {
        let guard = self.propose_lock.lock().await;
        let entry = Arc::new(Entry { at: self.log.next_timestamp((self.clock)()), ..entry });
        let sent = self.send(&entry).await;
        drop(guard);
        let reply = match sent {
            Ok(reply) => reply,
            Err(error) => return (Err(AttemptError::Failed(error)), entry),
        };
        let outcome = match tokio::time::timeout_at(deadline, reply).await {
            Ok(Ok(Ok(response))) => match response.data.0 {
                Some(applied) => {
                    Ok(Committed { revision: Revision(response.log_id.index), applied })
                }
                None => Err(AttemptError::Failed(ProposeError::Stopped)),
            },
            Ok(Ok(Err(error))) => Err(self.classify_write_error(error)),
            Ok(Err(_)) => Err(AttemptError::Failed(self.stopped_propose_error())),
            Err(_) => Err(AttemptError::Failed(ProposeError::Timeout { deadline: timeout })),
        };
        (outcome, entry)
    }

    async fn send(
        &self,
        entry: &Arc<Entry>,
    ) -> Result<oneshot::Receiver<ClientWriteResult<Config>>, ProposeError> {
        let encoded =
            entry.to_stored().map_err(|e| ProposeError::NotEncodable { reason: e.to_string() })?;
        if encoded.len() > ENTRY_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: encoded.len() });
        }
        if self.log.failure().is_some() {
            return Err(self.stopped_propose_error());
        }
        let proposal = Proposal { entry: entry.clone(), encoded };
        let (queued, reply) = QueuedProposal::new(proposal);
        self.proposals.send(queued).await.map_err(|_closed| self.stopped_propose_error())?;
        Ok(reply)
    }

    fn classify_write_error(&self, error: ClientWriteError<Config>) -> AttemptError {
        match error {
            ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, .. }) => {
                match leader_id.filter(|leader| *leader != self.node) {
                    Some(other) => {
                        AttemptError::Failed(ProposeError::NotLeader { leader: Some(other) })
                    }
                    None => AttemptError::Retry,
                }
            }
            ClientWriteError::LogEntryDiscarded(ForwardToLeader { leader_id, .. }) => {
                AttemptError::Failed(ProposeError::LeaderChanged { leader: leader_id })
            }
            // These cannot occur for a normal entry.
            ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_) => {
                AttemptError::Failed(ProposeError::NotLeader { leader: None })
            }
        }
    }

    fn stopped_propose_error(&self) -> ProposeError {
        match self.log.halt_reason() {
            Some(HaltReason::Diverged(reason)) => {
                return ProposeError::Diverged { reason: reason.to_string() };
            }
            Some(HaltReason::Level(unknown)) => return ProposeError::Level(unknown.clone()),
            // The call to `failure` below reports these cases.
            Some(HaltReason::Outdated { .. } | HaltReason::Ahead { .. }) | None => {}
        }
        match self.failure() {
            Some(reason) => ProposeError::Storage { reason },
            None => ProposeError::Stopped,
        }
    }

    pub(super) fn stopped_error(&self) -> StoreError {
        match self.log.halt_reason() {
            Some(HaltReason::Diverged(reason)) => {
                return StoreError::Diverged { reason: reason.to_string() };
            }
            Some(HaltReason::Level(unknown)) => return StoreError::Level(unknown.clone()),
            Some(HaltReason::Outdated { .. } | HaltReason::Ahead { .. }) | None => {}
        }
        match self.failure() {
            Some(reason) => StoreError::Storage { reason },
            None => StoreError::Stopped,
        }
    }

    pub(super) fn not_leader(leader: Option<NodeUuid>) -> StoreError {
        StoreError::NotLeader { leader }
    }
}
