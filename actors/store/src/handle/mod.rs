//! [`Store`], the public handle to the replicated log.
//!
//! The master's actors propose and read through it, and the daemon passes it the requests of peers.
//! The engine's state machine interprets the commands.

mod confirmation;
mod failpoints;
mod levels;
mod members;
mod propose;
mod reading;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

pub use failpoints::{CommitFailpoint, CommitHook};
use gantry_model::ids::NodeUuid;
use gantry_wire::ErrorChain;
pub use propose::{BOOTSTRAP_TIMEOUT, Committed};
pub use reading::Snapshot;
use tokio::sync::watch;

use crate::config::{Clock, RaftTransport, StoreConfig};
use crate::error::{OpenError, StoreError};
use crate::formats::{RaftAnswer, RaftReply, RaftRequest, WIRE_VERSION};
use crate::history::History;
use crate::leadership::{Leadership, StoreStopReason};
use crate::raft::context::NodeContext;
use crate::raft::divergence::Checkpoints;
use crate::raft::election_backoff::ElectionBackoff;
use crate::raft::generation;
use crate::raft::inbound::{self, IncomingSnapshot};
use crate::raft::log_store::LogShared;
use crate::raft::node::{self, RuntimeThread};
use crate::raft::proposals::ProposalQueue;
use crate::raft::request_error::RequestError;
use crate::raft::state_machine::PublishedState;
use crate::raft::stopper::{HaltReason, Stopper};
use crate::raft::types::Raft;

/// How long shutdown waits for the log writer, which has at most one transaction in progress. A
/// lower value leaves the file open on a slow disk; a higher one delays exit if the disk hangs.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The replicated log and its state machine. Clones share the same store. Dropping the last clone
/// stops the store as if the process had been killed; [`Store::shutdown`] stops it gracefully.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeUuid,
    clock: Clock,
    raft: Raft,
    proposals: ProposalQueue,
    log: Arc<LogShared>,
    published: Arc<PublishedState>,
    context: Arc<NodeContext>,
    stopper: Arc<Stopper>,
    transport: Arc<dyn RaftTransport>,
    backoff: Arc<Mutex<ElectionBackoff>>,
    incoming: IncomingSnapshot,
    checkpoints: Arc<Checkpoints>,
    history: Arc<History>,
    leadership: Arc<watch::Sender<Leadership>>,
    /// The last Raft term in which this node started a leadership transfer, or 0.
    transfer_raft_term: AtomicU64,
    /// Held from timestamping an entry until it is queued, so that timestamps are in log order.
    propose_lock: tokio::sync::Mutex<()>,
    /// Whether shutdown or abort was requested.
    stop_requested: AtomicBool,
    writer_ended: watch::Receiver<bool>,
    thread: Mutex<Option<RuntimeThread>>,
    commit_hook: OnceLock<CommitHook>,
}

impl Store {
    /// Opens the store; an empty directory becomes an empty store.
    ///
    /// If this node is the only voter, it is the leader when this returns and has applied every
    /// entry that it ever acknowledged. Otherwise the state may lag until a leader makes contact.
    ///
    /// # Errors
    /// [`OpenError::Disk`] if the files are unreadable, corrupt, of another version or of another
    /// node. See [`OpenError`] for the other cases.
    pub async fn open(config: StoreConfig) -> Result<Self, OpenError> {
        let node = node::start(&config).await?;
        let inner = Inner {
            node: config.node,
            clock: config.clock,
            raft: node.raft,
            proposals: node.proposals,
            log: node.log,
            published: node.published,
            context: node.context,
            stopper: node.stopper,
            transport: node.transport,
            backoff: node.backoff,
            incoming: IncomingSnapshot::default(),
            checkpoints: node.checkpoints,
            history: node.history,
            leadership: node.leadership,
            transfer_raft_term: AtomicU64::new(0),
            propose_lock: tokio::sync::Mutex::new(()),
            stop_requested: AtomicBool::new(false),
            writer_ended: node.writer_ended,
            thread: Mutex::new(node.thread),
            commit_hook: OnceLock::new(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The UUID of this node.
    #[must_use]
    pub fn node(&self) -> NodeUuid {
        self.inner.node
    }

    /// Whether there is a log with members.
    #[must_use]
    pub fn is_initialised(&self) -> bool {
        self.inner.log.is_initialised()
    }

    /// Why the store no longer accepts writes: the disk failed, the state diverged from that of the
    /// other members, or the log reached an unsupported state level. The state that was applied
    /// until then is still readable.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.inner.failure()
    }

    /// Waits until the store has stopped and returns the reason.
    pub async fn wait_until_stopped(&self) -> StoreStopReason {
        let mut leadership = self.leadership();
        drop(leadership.wait_for(|role| *role == Leadership::Stopped).await);
        match self.failure() {
            _ if self.inner.stop_requested.load(Ordering::Acquire) => StoreStopReason::Deliberate,
            _ if matches!(self.inner.log.halt_reason(), Some(HaltReason::Outdated { .. })) => {
                StoreStopReason::Outdated
            }
            _ if self.inner.log.halt_reason().is_some() => StoreStopReason::Deliberate,
            Some(reason) => StoreStopReason::Disk(reason),
            None => StoreStopReason::Bug,
        }
    }

    /// Number and total duration of log flushes since the store was opened. Every change waits for
    /// a flush.
    #[must_use]
    pub fn flush_stats(&self) -> (u64, Duration) {
        self.inner.log.flush_stats()
    }

    /// Subscribes to this node's Raft role.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Handles a request from another Raft member. If the request cannot be handled, the reply is
    /// a refusal with the reason.
    pub async fn handle(&self, request: RaftRequest) -> RaftReply {
        let inner = &self.inner;
        let version = request.version;
        let answer = if version != WIRE_VERSION {
            Err(RequestError::WireVersion { found: version })
        } else if request.to != inner.node {
            Err(RequestError::WrongNode { this: inner.node, addressed: request.to })
        } else if let Some(halt) = inner.log.halt_reason() {
            Err(RequestError::Halted(halt.clone()))
        } else if let Err(error) = self.check_generation(&request).await {
            Err(error)
        } else {
            let receiver = inbound::Receiver {
                raft: &inner.raft,
                incoming: &inner.incoming,
                checkpoints: &inner.checkpoints,
                history: &inner.history,
                context: &inner.context,
                stopper: &inner.stopper,
                backoff: &inner.backoff,
            };
            inner.context.clone().enter(inbound::handle(&receiver, request.call)).await
        };
        let answer = answer.unwrap_or_else(|error| {
            let reason = ErrorChain(&error).to_string();
            tracing::debug!(from = %request.from, reason, "refused a request");
            RaftAnswer::Refused { reason }
        });
        self.build_reply(version, answer)
    }

    /// Builds the reply to a peer that may not send Raft requests. The reply still carries the
    /// recovery generation, so that a member left out of a recovery learns of it.
    #[must_use]
    pub fn build_refusal(&self, reason: String) -> RaftReply {
        self.build_reply(WIRE_VERSION, RaftAnswer::Refused { reason })
    }

    fn build_reply(&self, version: u32, answer: RaftAnswer) -> RaftReply {
        RaftReply { version, generation: self.inner.stopper.generation.current(), answer }
    }

    async fn check_generation(&self, request: &RaftRequest) -> Result<(), RequestError> {
        let inner = &self.inner;
        let admitting = generation::check_request(&inner.stopper, request.from, request.generation);
        inner.context.clone().enter(admitting).await
    }

    /// Stops the store gracefully: flushes queued writes and closes the files.
    ///
    /// # Errors
    /// [`StoreError::Timeout`] if the log writer does not finish within [`SHUTDOWN_TIMEOUT`].
    pub async fn shutdown(&self) -> Result<(), StoreError> {
        let inner = &self.inner;
        inner.stop_requested.store(true, Ordering::Release);
        if let Err(error) = inner.context.clone().enter(inner.raft.shutdown()).await {
            tracing::error!(%error, "raft stopped with an error");
        }
        let mut ended = inner.writer_ended.clone();
        let waited = tokio::time::timeout(SHUTDOWN_TIMEOUT, ended.wait_for(|ended| *ended)).await;
        if waited.is_err() {
            return Err(StoreError::Timeout {
                what: "the log's writer",
                deadline: SHUTDOWN_TIMEOUT,
            });
        }
        inner.stop();
        Ok(())
    }

    /// Stops the store immediately and discards queued writes, like a crash.
    pub fn abort(&self) {
        self.inner.stop();
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("node", &self.inner.node).finish_non_exhaustive()
    }
}

impl Inner {
    fn failure(&self) -> Option<String> {
        use openraft::async_runtime::WatchReceiver;
        use openraft::errors::Fatal;
        self.log.failure().or_else(|| match &self.raft.metrics().borrow_watched().running_state {
            Err(Fatal::StorageError(error)) => Some(error.to_string()),
            Err(Fatal::Panicked | Fatal::Stopped) | Ok(()) => None,
        })
    }

    fn stop(&self) {
        self.stop_requested.store(true, Ordering::Release);
        self.context.abort();
        self.leadership.send_replace(Leadership::Stopped);
        self.log.file().close();
        let thread = self.thread.lock().take();
        drop(thread);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}
