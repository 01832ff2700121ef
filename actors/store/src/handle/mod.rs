//! The handle that everybody else holds: [`Store`].
//!
//! Actors of the master propose and read through it, the daemon passes requests of peers to it.
//! Deliberately absent: what a command means (the engine's state decides that).

mod levels;
mod members;
mod moments;
mod propose;
mod reading;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use gantry_model::ids::NodeUuid;
use gantry_wire::ErrorChain;
pub use moments::{CommitMoment, CommitWatcher};
pub use propose::{BOOTSTRAP_WAIT, Committed};
pub use reading::Snapshot;
use tokio::sync::watch;

use crate::config::{Clock, RaftTransport, StoreConfig};
use crate::error::{OpenError, StoreError};
use crate::forms::{RaftAnswer, RaftReply, RaftRequest, WIRE_VERSION};
use crate::history::History;
use crate::leadership::{Leadership, LogEnd};
use crate::raft::comparison::Points;
use crate::raft::context::NodeContext;
use crate::raft::inbound::{self, Incoming};
use crate::raft::lineage;
use crate::raft::log_store::LogShared;
use crate::raft::machine::Published;
use crate::raft::node::{self, OwnThread};
use crate::raft::refusal::Refusal;
use crate::raft::stopper::{Halt, Stopper};
use crate::raft::types::Raft;

/// Longest wait at shutdown for the log's writer: it has at most one transaction in hand. Lower
/// leaves the file open on a slow disk, higher delays the end of a daemon whose disk hangs.
pub const SHUTDOWN_WAIT: Duration = Duration::from_secs(10);

/// The replicated log and the state it leads to. A clone is the same store. When the last clone is
/// dropped the store ends as if the process had been killed; [`Store::shutdown`] ends it in order.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeUuid,
    clock: Clock,
    raft: Raft,
    log: Arc<LogShared>,
    published: Arc<Published>,
    context: Arc<NodeContext>,
    stopper: Arc<Stopper>,
    transport: Arc<dyn RaftTransport>,
    incoming: Incoming,
    points: Arc<Points>,
    history: Arc<History>,
    leadership: Arc<watch::Sender<Leadership>>,
    /// The last term in which this node has told another one to lead; 0 is none.
    handed_over: AtomicU64,
    /// Held from the stamp of an entry until it is in the queue: times in the log never go back.
    order: tokio::sync::Mutex<()>,
    /// Whether its end is wanted.
    ends: AtomicBool,
    writer_ended: watch::Receiver<bool>,
    threads: Mutex<Vec<OwnThread>>,
    commit_watcher: OnceLock<CommitWatcher>,
}

impl Store {
    /// Opens the store; an empty directory becomes an empty store.
    ///
    /// A node that is its only voter leads when this returns, and everything that it ever
    /// acknowledged is applied. Otherwise the state may lag until a leader is heard of.
    ///
    /// # Errors
    /// When the files cannot be used, are corrupt, of another version or of another node.
    pub async fn open(config: StoreConfig) -> Result<Self, OpenError> {
        let node = node::start(&config).await?;
        let inner = Inner {
            node: config.node,
            clock: config.clock,
            raft: node.raft,
            log: node.log,
            published: node.published,
            context: node.context,
            stopper: node.stopper,
            transport: node.transport,
            incoming: Incoming::default(),
            points: node.points,
            history: node.history,
            leadership: node.leadership,
            handed_over: AtomicU64::new(0),
            order: tokio::sync::Mutex::new(()),
            ends: AtomicBool::new(false),
            writer_ended: node.writer_ended,
            threads: Mutex::new(node.threads),
            commit_watcher: OnceLock::new(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeUuid {
        self.inner.node
    }

    /// Whether there is a log with members.
    #[must_use]
    pub fn is_initialised(&self) -> bool {
        self.inner.log.is_initialised()
    }

    /// Why nothing is written any more: the disk has failed, the state was found to differ from
    /// that of the other holders, or the log has reached a level that this program does not know.
    /// What was applied until then can still be read.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.inner.failure()
    }

    /// Waits until the log has ended, and says why.
    pub async fn ended(&self) -> LogEnd {
        let mut leadership = self.leadership();
        drop(leadership.wait_for(|now| *now == Leadership::Stopped).await);
        match self.failure() {
            _ if self.inner.ends.load(Ordering::Acquire) => LogEnd::Told,
            _ if matches!(self.inner.log.halted(), Some(Halt::Outdated { .. })) => LogEnd::Outdated,
            _ if self.inner.log.halted().is_some() => LogEnd::Told,
            Some(reason) => LogEnd::Disk(reason),
            None => LogEnd::Fault,
        }
    }

    /// How many transactions of the log the disk has flushed since the store was opened, and how
    /// long they took together. Every change waits for one.
    #[must_use]
    pub fn flushes(&self) -> (u64, Duration) {
        self.inner.log.flushes()
    }

    /// Whether this node leads, and whom it follows otherwise.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Handles a request of another holder of the log. Always answers; what cannot be handled is
    /// refused with a reason.
    pub async fn handle(&self, request: RaftRequest) -> RaftReply {
        let inner = &self.inner;
        let version = request.version;
        let answer = if version != WIRE_VERSION {
            Err(Refusal::WireVersion { found: version })
        } else if request.to != inner.node {
            Err(Refusal::WrongNode { this: inner.node, addressed: request.to })
        } else if let Some(halt) = inner.log.halted() {
            Err(Refusal::Halted(halt.clone()))
        } else if let Err(refusal) = self.admit(&request).await {
            Err(refusal)
        } else {
            let at = inbound::Receiver {
                raft: &inner.raft,
                incoming: &inner.incoming,
                points: &inner.points,
                history: &inner.history,
                node: &inner.context,
                stopper: &inner.stopper,
            };
            inner.context.clone().enter(inbound::handle(&at, request.call)).await
        };
        let answer = answer.unwrap_or_else(|refusal| {
            let reason = ErrorChain(&refusal).to_string();
            tracing::debug!(from = %request.from, reason, "refused a request");
            RaftAnswer::Refused { reason }
        });
        self.reply(version, answer)
    }

    /// The reply to somebody who may not speak to holders of the log. It still says which lineage
    /// this log has: a holder that the cluster has left behind learns of it by that.
    #[must_use]
    pub fn refusal(&self, reason: String) -> RaftReply {
        self.reply(WIRE_VERSION, RaftAnswer::Refused { reason })
    }

    fn reply(&self, version: u32, answer: RaftAnswer) -> RaftReply {
        RaftReply { version, lineage: self.inner.stopper.lineage.lineage(), answer }
    }

    async fn admit(&self, request: &RaftRequest) -> Result<(), Refusal> {
        let inner = &self.inner;
        let admitting = lineage::admit(&inner.stopper, request.from, request.lineage);
        inner.context.clone().enter(admitting).await
    }

    /// Ends the store in order: what is queued is written, the files are closed.
    ///
    /// # Errors
    /// When the disk does not come to an end.
    pub async fn shutdown(&self) -> Result<(), StoreError> {
        let inner = &self.inner;
        inner.ends.store(true, Ordering::Release);
        if let Err(error) = inner.context.clone().enter(inner.raft.shutdown()).await {
            tracing::error!(%error, "raft stopped with an error");
        }
        let mut ended = inner.writer_ended.clone();
        let waited = tokio::time::timeout(SHUTDOWN_WAIT, ended.wait_for(|ended| *ended)).await;
        if waited.is_err() {
            return Err(StoreError::Timeout { what: "the log's writer", deadline: SHUTDOWN_WAIT });
        }
        inner.end();
        Ok(())
    }

    /// Ends the store at once, as a crash does: nothing that is queued is written.
    pub fn abort(&self) {
        self.inner.end();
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

    fn end(&self) {
        self.ends.store(true, Ordering::Release);
        self.context.abort();
        self.leadership.send_replace(Leadership::Stopped);
        self.log.file().close();
        let threads =
            std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        drop(threads);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end();
    }
}
