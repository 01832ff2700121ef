//! Starting and stopping a Raft node, on dedicated threads or on the caller's runtime.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use futures_util::future::BoxFuture;
use gantry_model::ids::Revision;
use openraft::SnapshotPolicy;
use openraft::errors::Fatal;
use tokio::sync::{mpsc, oneshot, watch};

use super::comparison::{Comparison, Point, Points};
use super::context::NodeContext;
use super::lineage::{Stamped, stop_when_outdated};
use super::log_store::{LogShared, LogStore};
use super::machine::{Machine, MachineParts, Published};
use super::network::Network;
use super::stopper::Stopper;
use super::ticks::tick_when_needed;
use super::types::{Config, Raft};
use super::writer::{self, WriteOrder};
use crate::config::{
    APPEND_ENTRIES_MAX, DiskKind, Home, RECOVERY_WAIT, RaftTransport, SNAPSHOT_TIMEOUT, StoreConfig,
};
use crate::disk::level_file::LevelFile;
use crate::disk::lineage_file::LineageFile;
use crate::disk::log_file::{LogFile, Marks};
use crate::disk::partial_file::PartialFile;
use crate::disk::snapshot_file::SnapshotFile;
use crate::disk::{DIVERGED_FILE, Disk, DiskError, RealDisk};
use crate::error::OpenError;
use crate::forms::SnapshotHead;
use crate::history::{Fetcher, History};
use crate::leadership::{self, Leadership};
use crate::level::LevelError;

const RAFT_THREAD: &str = "gantry-raft";
const LOG_THREAD: &str = "gantry-log";

/// A started node.
pub(crate) struct Node {
    pub(crate) raft: Raft,
    pub(crate) log: Arc<LogShared>,
    pub(crate) published: Arc<Published>,
    pub(crate) points: Arc<Points>,
    pub(crate) history: Arc<History>,
    pub(crate) context: Arc<NodeContext>,
    pub(crate) stopper: Arc<Stopper>,
    /// Turns true when the log's writer has ended and the file is closed.
    pub(crate) writer_ended: watch::Receiver<bool>,
    pub(crate) leadership: Arc<watch::Sender<Leadership>>,
    /// The transport to the other members, with recovery generation checks.
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) threads: Vec<OwnThread>,
}

/// A thread that is stopped and joined on drop.
pub(crate) struct OwnThread {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl OwnThread {
    /// Stops the thread and joins it, unless it is the calling thread.
    pub(crate) fn end(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
            && thread.join().is_err()
        {
            tracing::error!("a thread of the store panicked");
        }
    }
}

impl Drop for OwnThread {
    fn drop(&mut self) {
        self.end();
    }
}

/// Starts a node on dedicated threads or on the caller's runtime, as configured.
///
/// The body of an `async fn` is compiled by the crate that polls it. Boxed, openraft is compiled
/// here, and not again in every crate that opens a store.
pub(crate) fn start(config: &StoreConfig) -> BoxFuture<'_, Result<Node, OpenError>> {
    let context = NodeContext::new(config.seed, config.home);
    match config.home {
        Home::Caller => Box::pin(context.clone().enter(start_here(config.clone(), context))),
        Home::OwnThread => Box::pin(start_apart(config, context)),
    }
}

async fn start_apart(config: &StoreConfig, context: Arc<NodeContext>) -> Result<Node, OpenError> {
    let (started, starting) = oneshot::channel();
    let thread_config = config.clone();
    let thread = spawn_runtime(RAFT_THREAD, move |stopped| {
        context.clone().enter(async move {
            let result = start_here(thread_config, context).await;
            if started.send(result).is_ok() {
                // Nothing is ever sent; this returns when the sender is dropped.
                let _dropped = stopped.await;
            }
        })
    })?;
    let result = starting.await.unwrap_or_else(|_| {
        let reason = "its thread ended while it started".to_owned();
        Err(OpenError::Raft { dir: config.dir.clone(), reason })
    });
    // The Raft thread must stop first, because it feeds the log thread.
    result.map(|mut node| {
        node.threads.insert(0, thread);
        node
    })
}

/// Runs a future on a new thread with its own runtime.
fn spawn_runtime<F: Future<Output = ()>>(
    name: &'static str,
    run: impl FnOnce(oneshot::Receiver<()>) -> F + Send + 'static,
) -> Result<OwnThread, OpenError> {
    let failed = |source| OpenError::Thread { name, source };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(failed)?;
    let (stop, stopped) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name(name.into())
        .spawn(move || runtime.block_on(run(stopped)))
        .map_err(failed)?;
    Ok(OwnThread { stop: Some(stop), thread: Some(thread) })
}

/// The opened and verified files of a node.
pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    level_file: Arc<LevelFile>,
    pub(crate) partial: Arc<PartialFile>,
    pub(crate) log: Arc<LogShared>,
    snapshots: SnapshotFile,
    pub(crate) kept: Option<SnapshotHead>,
    pub(crate) history: Arc<History>,
}

pub(crate) fn open_files(config: &StoreConfig) -> Result<Files, OpenError> {
    let levels = config.levels;
    let on_disk = |source| on_disk(config, source);
    let disk = open_disk(config).map_err(on_disk)?;
    check_not_diverged(disk.as_ref(), &config.dir)?;
    let level_file = Arc::new(LevelFile::open(disk.clone()).map_err(on_disk)?);
    if let Some(source) = LevelError::of(level_file.level(), levels) {
        return Err(OpenError::Level { dir: config.dir.clone(), source });
    }
    let partial = Arc::new(PartialFile::open(disk.clone()).map_err(on_disk)?);
    let open = if config.in_use { LogFile::open_used } else { LogFile::open };
    let (file, metadata) = open(disk.as_ref(), config.node, levels).map_err(on_disk)?;
    let (snapshots, kept) = SnapshotFile::open(disk.clone(), levels).map_err(on_disk)?;
    check_no_gap(
        metadata.purged.map(|purged| purged.index),
        kept.as_ref().map(|head| head.last.index),
    )
    .map_err(on_disk)?;
    check_recent(config, &metadata, kept.as_ref(), &partial)?;
    let history = open_history(disk.as_ref(), kept.as_ref()).map_err(on_disk)?;
    let log = Arc::new(LogShared::new(file, disk.clone(), metadata, levels, level_file.clone()));
    Ok(Files { disk, level_file, partial, log, snapshots, kept, history })
}

pub(crate) fn on_disk(config: &StoreConfig, source: DiskError) -> OpenError {
    let dir = config.dir.clone();
    match source.level_error(config.levels) {
        Some(source) => OpenError::Level { dir, source },
        None => OpenError::Disk { dir, source },
    }
}

async fn start_here(mut config: StoreConfig, context: Arc<NodeContext>) -> Result<Node, OpenError> {
    let in_raft = |reason: String| OpenError::Raft { dir: config.dir.clone(), reason };
    let raft_config = raft_config(&config)?;
    let Files { disk, level_file, partial, log, snapshots, kept, history } = open_files(&config)?;
    let lineage = LineageFile::open(disk.clone()).map_err(|source| on_disk(&config, source))?;
    let lineage = Arc::new(lineage);
    let outdated = Arc::new(watch::Sender::new(None));
    let stopping = outdated.subscribe();
    let inner = config.transport.clone();
    config.transport = Arc::new(Stamped { inner, lineage: lineage.clone(), outdated });
    let published = Published::new();
    let (points, checkpoint_queue) = Points::new(config.compaction.snapshot_every);
    let parts = MachineParts {
        published: published.clone(),
        snapshots: Arc::new(snapshots),
        log: log.clone(),
        points: points.clone(),
        history: history.clone(),
        node: context.clone(),
        levels: config.levels,
        level_file: level_file.clone(),
    };
    let machine = Machine::new(kept, parts).map_err(|source| on_disk(&config, source))?;
    let (orders, queue) = writer::queue();
    let (writer_ended, threads) = start_writer(config.home, &context, log.clone(), queue)?;
    let store = LogStore::new(log.clone(), orders);
    let network = Network { this: config.node, transport: config.transport.clone() };
    let raft = Raft::new(config.node, Arc::new(raft_config), network, store, machine)
        .await
        .map_err(|e| in_raft(e.to_string()))?;
    let leadership = leadership::watch_raft(&raft, &context);
    tick_when_needed(&raft, config.node, config.timing, &context);
    let stopper = Arc::new(Stopper {
        raft: raft.clone(),
        log: log.clone(),
        disk,
        level_file,
        lineage,
        partial,
        levels: config.levels,
        node: context.clone(),
        leadership: leadership.clone(),
    });
    context.spawn(stop_when_outdated(stopping, stopper.clone()));
    let node = Node {
        raft,
        log,
        published,
        points,
        history,
        context,
        stopper,
        writer_ended,
        leadership,
        transport: config.transport.clone(),
        threads,
    };
    watch_others(&config, &node, checkpoint_queue);
    if node.stopper.may_vote() {
        node.raft.runtime_config().elect(true);
        elect_sole_voter(&node.raft, &config).await?;
    }
    Ok(node)
}

/// Starts the log writer. Returns a flag that is set when it exits, and its thread if it has one.
fn start_writer(
    home: Home,
    context: &Arc<NodeContext>,
    log: Arc<LogShared>,
    queue: mpsc::Receiver<WriteOrder>,
) -> Result<(watch::Receiver<bool>, Vec<OwnThread>), OpenError> {
    let (ended, writer_ended) = watch::channel(false);
    let writing = async move {
        writer::run(log, queue).await;
        ended.send_replace(true);
    };
    let threads = match home {
        Home::Caller => {
            context.spawn(writing);
            Vec::new()
        }
        // The writer exits when all senders are dropped, never in the middle of a transaction.
        Home::OwnThread => vec![spawn_runtime(LOG_THREAD, move |_stopped| writing)?],
    };
    Ok((writer_ended, threads))
}

/// Spawns the tasks that compare state hashes with peers and fetch missing history from them.
fn watch_others(config: &StoreConfig, node: &Node, checkpoints: mpsc::Receiver<Point>) {
    let comparison = Comparison {
        this: config.node,
        points: node.points.clone(),
        raft: node.raft.clone(),
        transport: config.transport.clone(),
        node: node.context.clone(),
        stopper: node.stopper.clone(),
    };
    node.context.spawn(comparison.run(checkpoints));
    let fetcher = Fetcher {
        this: config.node,
        history: node.history.clone(),
        raft: node.raft.clone(),
        transport: config.transport.clone(),
        node: node.context.clone(),
    };
    node.context.spawn(fetcher.run());
}

/// Refuses to open a store whose state has diverged.
fn check_not_diverged(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    let dir = dir.to_owned();
    match disk.read(DIVERGED_FILE) {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => {
            let reason = String::from_utf8_lossy(&reason).into_owned();
            Err(OpenError::Diverged { dir, reason })
        }
        Err(error) => {
            let source = DiskError::io("read", DIVERGED_FILE, error);
            Err(OpenError::Disk { dir, source })
        }
    }
}

fn open_history(
    disk: &dyn Disk,
    snapshot: Option<&SnapshotHead>,
) -> Result<Arc<History>, DiskError> {
    let files = disk.open_history().map_err(|e| DiskError::io("open", "the history", e))?;
    let snapshot_head = snapshot.map(|snapshot| snapshot.state.history.clone()).unwrap_or_default();
    History::open(files, &snapshot_head).map(Arc::new)
}

/// Handles a log that ends before entries that this node has acted on. Such a log must not decide
/// an election. If there is no other voter, the missing entries are lost and opening fails.
fn check_recent(
    config: &StoreConfig,
    metadata: &Marks,
    snapshot: Option<&SnapshotHead>,
    partial: &PartialFile,
) -> Result<(), OpenError> {
    let end = metadata.last.max(snapshot.map(|snapshot| snapshot.last));
    let known = config.known;
    let Some(last) = end.map(|last| Revision(last.index)).filter(|last| *last < known) else {
        return Ok(());
    };
    if !partial.is_whole() {
        return Ok(());
    }
    let members =
        metadata.members.as_ref().or(snapshot.map(|snapshot| &snapshot.membership.members));
    let is_alone = members
        .is_some_and(|members| members.voters.iter().flatten().all(|voter| *voter == config.node));
    if is_alone {
        return Err(OpenError::Older { dir: config.dir.clone(), last, known });
    }
    tracing::warn!(
        %last,
        %known,
        "the log lacks entries that this node has acted on; they must come from other nodes"
    );
    partial.lacks(known.0);
    Ok(())
}

/// Checks that the snapshot covers all purged entries.
fn check_no_gap(purged: Option<u64>, snapshot: Option<u64>) -> Result<(), DiskError> {
    match (purged, snapshot) {
        (Some(purged), snapshot) if snapshot.is_none_or(|snapshot| snapshot < purged) => {
            let detail = match snapshot {
                Some(snapshot) => {
                    format!("it ends at entry {snapshot}, the log begins after {purged}")
                }
                None => format!("it is missing, the log begins after entry {purged}"),
            };
            Err(DiskError::corrupt("the snapshot", detail))
        }
        _ => Ok(()),
    }
}

pub(crate) fn open_disk(config: &StoreConfig) -> Result<Arc<dyn Disk>, DiskError> {
    match &config.disk {
        DiskKind::Backend(disk) => Ok(disk.clone()),
        DiskKind::Real => {
            let dir = config.dir.display().to_string();
            let disk = RealDisk::new(&config.dir).map_err(|e| DiskError::io("make", &dir, e))?;
            Ok(Arc::new(disk))
        }
    }
}

fn raft_config(config: &StoreConfig) -> Result<openraft::Config, OpenError> {
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let timing = config.timing;
    openraft::Config {
        cluster_name: "gantry".into(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        max_payload_entries: APPEND_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.compaction.snapshot_every),
        max_in_snapshot_log_to_keep: config.compaction.keep,
        // A follower that lags by more than the retained entries needs a snapshot.
        replication_lag_threshold: config.compaction.snapshot_every + config.compaction.keep,
        // Elections are enabled once the log is known to be complete or is bootstrapped here.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A restarted leader has lost its lease and must win a new election.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|e| OpenError::Timing { reason: e.to_string() })
}

/// If this node is the only voter, elects it immediately and waits until it has replayed the
/// entries that it acknowledged before the restart.
async fn elect_sole_voter(raft: &Raft, config: &StoreConfig) -> Result<(), OpenError> {
    let in_raft = |error: Fatal<Config>| OpenError::Raft {
        dir: config.dir.clone(),
        reason: error.to_string(),
    };
    let voters = raft
        .with_raft_state(|state| {
            state.membership_state.effective().voter_ids().collect::<BTreeSet<_>>()
        })
        .await
        .map_err(in_raft)?;
    if voters != BTreeSet::from([config.node]) {
        return Ok(());
    }
    raft.trigger().elect(false).await.map_err(in_raft)?;
    if let Err(error) = raft.wait_for_recovery(Some(RECOVERY_WAIT)).await {
        tracing::warn!(%error, "the log is not fully applied yet");
    }
    Ok(())
}
