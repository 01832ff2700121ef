//! Settings for opening a node's Raft log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_engine::state::{InitCluster, STATE_LEVELS};
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;
use gantry_runtime::Platform;
use gantry_store::{
    Compaction, DiskKind, RaftReply, RaftRequest, RaftThread, RaftTiming, RaftTransport, Store,
    StoreConfig, TransportError,
};

use crate::error::DaemonError;

/// Where a log is stored and how it runs.
#[derive(Clone)]
pub struct LogParts {
    /// The log directory; just a label on a simulated disk.
    pub dir: PathBuf,
    /// Whether the log has been open while this node was reachable, and so may contain votes.
    pub in_use: bool,
    /// The real disk or a simulated one.
    pub disk: DiskKind,
    /// The thread that the log runs on.
    pub thread: RaftThread,
    /// The supported state levels. A simulation narrows them to imitate an older release.
    pub levels: Levels,
}

impl LogParts {
    /// A log on the real disk, running on its own thread.
    #[must_use]
    pub fn real(dir: PathBuf, in_use: bool) -> Self {
        Self {
            dir,
            in_use,
            disk: DiskKind::Real,
            thread: RaftThread::Dedicated,
            levels: STATE_LEVELS,
        }
    }

    /// Creates a log with `node` as its only member and `first` as its first entry.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if the log already contains a cluster or the disk fails.
    pub async fn bootstrap(
        &self,
        node: NodeUuid,
        platform: &Platform,
        first: InitCluster,
    ) -> Result<(), DaemonError> {
        let config = self.store_config(node, platform, Arc::new(NoTransport));
        let store = Store::open(config).await.map_err(DaemonError::context("create the log"))?;
        let done = store.bootstrap(first).await;
        let done = done.map_err(DaemonError::context("write the first entry"));
        let closed = store.shutdown().await.map_err(DaemonError::context("close the log"));
        done.and(closed)
    }

    /// Builds the store configuration, using the platform's clock and RNG.
    pub(crate) fn store_config(
        &self,
        node: NodeUuid,
        platform: &Platform,
        transport: Arc<dyn RaftTransport>,
    ) -> StoreConfig {
        let clock = platform.clock().clone();
        StoreConfig {
            dir: self.dir.clone(),
            node,
            in_use: self.in_use,
            known_revision: Revision(0),
            clock: Arc::new(move || Timestamp(u64::try_from(clock.wall_us()).unwrap_or_default())),
            transport,
            disk: self.disk.clone(),
            raft_thread: self.thread,
            timing: RaftTiming::default(),
            compaction: Compaction::default(),
            levels: self.levels,
            seed: platform.random_u64(),
        }
    }
}

/// The transport of a log with a single member. Every send fails.
pub(crate) struct NoTransport;

impl RaftTransport for NoTransport {
    fn send(
        &self,
        _to: NodeUuid,
        _request: RaftRequest,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        Box::pin(async {
            Err(TransportError::Unreachable { reason: "this is the only Raft member".into() })
        })
    }
}
