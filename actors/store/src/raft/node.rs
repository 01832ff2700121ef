//! Starting and stopping a Raft node, on dedicated threads or on the caller's runtime.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use futures_util::future::BoxFuture;
use gantry_model::ids::Revision;
use openraft::SnapshotPolicy;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use super::context::NodeContext;
use super::divergence::{Checkpoint, Checkpoints, DivergenceDetector};
use super::election_backoff::ElectionBackoff;
use super::generation::{GenerationTransport, stop_when_outdated};
use super::heartbeats;
use super::log_store::{LogShared, LogStore};
use super::network::Network;
use super::proposals::{self, ProposalQueue};
use super::state_machine::{PublishedState, StateMachine, StateMachineDeps};
use super::stopper::Stopper;
use super::types::{Config, Raft};
use super::writer::{self, WriteRequest};
use crate::config::{
    APPEND_ENTRIES_MAX, DiskKind, REPLAY_TIMEOUT, RaftThread, RaftTransport, SNAPSHOT_TIMEOUT,
    StoreConfig,
};
use crate::disk::generation_file::GenerationFile;
use crate::disk::level_file::LevelFile;
use crate::disk::log_file::{LogFile, LogMetadata};
use crate::disk::partial_file::PartialFile;
use crate::disk::snapshot_file::SnapshotFile;
use crate::disk::{DIVERGED_FILE, Disk, DiskError, RealDisk};
use crate::error::OpenError;
use crate::formats::SnapshotHeader;
use crate::history::{Fetcher, History};
use crate::leadership::{self, Leadership};
use crate::level::LevelError;

const RAFT_THREAD: &str = "gantry-raft";
const LOG_THREAD: &str = "gantry-log";

/// A started node.
pub(crate) struct Node {
    pub(crate) raft: Raft,
    pub(crate) proposals: ProposalQueue,
    pub(crate) log: Arc<LogShared>,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) history: Arc<History>,
    pub(crate) context: Arc<NodeContext>,
    pub(crate) stopper: Arc<Stopper>,
    /// Turns true when the log's writer has ended and the file is closed.
    pub(crate) writer_ended: watch::Receiver<bool>,
    pub(crate) leadership: Arc<watch::Sender<Leadership>>,
    /// The transport to the other members, with recovery generation checks.
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) backoff: Arc<Mutex<ElectionBackoff>>,
    /// The Raft thread, which joins the log's before it ends.
    pub(crate) thread: Option<RuntimeThread>,
}

/// A thread that is stopped and joined on drop.
pub(crate) struct RuntimeThread {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl RuntimeThread {
    /// Stops the thread and joins it, unless it is the calling thread.
    pub(crate) fn stop_and_join(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
            && thread.join().is_err()
        {
            tracing::error!("a thread of the store panicked");
        }
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        self.stop_and_join();
    }
}

/// Starts a node on dedicated threads or on the caller's runtime, as configured.
///
/// The body of an `async fn` is compiled by the crate that polls it. Boxed, openraft is compiled
/// here, and not again in every crate that opens a store.
pub(crate) fn start(config: &StoreConfig) -> BoxFuture<'_, Result<Node, OpenError>> {
    let context = NodeContext::new(config.seed, config.raft_thread);
    match config.raft_thread {
        RaftThread::Caller => Box::pin(context.clone().enter(async move {
            start_on_current_runtime(config.clone(), context, &mut None).await
        })),
        RaftThread::Dedicated => Box::pin(start_on_thread(config, context)),
    }
}

async fn start_on_thread(
    config: &StoreConfig,
    context: Arc<NodeContext>,
) -> Result<Node, OpenError> {
    let (started, starting) = oneshot::channel();
    let thread_config = config.clone();
    let thread = spawn_runtime(RAFT_THREAD, move |stopped| {
        // The log's writer is started from here, and inherits the priority.
        gantry_runtime::raise_thread_priority();
        context.clone().enter(async move {
            let mut log_thread = None;
            let result = start_on_current_runtime(thread_config, context, &mut log_thread).await;
            if started.send(result).is_ok() {
                // Nothing is ever sent; this returns when the sender is dropped.
                let _dropped = stopped.await;
            }
            // It only ends after the tasks of this runtime, so it cannot be joined here.
            log_thread
        })
    })?;
    let result = starting.await.unwrap_or_else(|_| {
        let reason = "its thread ended while it started".to_owned();
        Err(OpenError::Raft { dir: config.dir.clone(), reason })
    });
    result.map(|node| Node { thread: Some(thread), ..node })
}

/// Runs a future on a new thread with its own runtime. Its output is dropped after that runtime.
fn spawn_runtime<F: Future>(
    name: &'static str,
    run: impl FnOnce(oneshot::Receiver<()>) -> F + Send + 'static,
) -> Result<RuntimeThread, OpenError> {
    let failed = |source| OpenError::Thread { name, source };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(failed)?;
    let (stop, stopped) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name(name.into())
        .spawn(move || {
            let output = runtime.block_on(run(stopped));
            drop(runtime);
            drop(output);
        })
        .map_err(failed)?;
    Ok(RuntimeThread { stop: Some(stop), thread: Some(thread) })
}

/// The opened and verified files of a node.
pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    level_file: Arc<LevelFile>,
    pub(crate) partial: Arc<PartialFile>,
    pub(crate) log: Arc<LogShared>,
    snapshots: SnapshotFile,
    pub(crate) snapshot: Option<SnapshotHeader>,
    pub(crate) history: Arc<History>,
}

pub(crate) fn open_files(config: &StoreConfig) -> Result<Files, OpenError> {
    let levels = config.levels;
    let on_disk = |source| open_error(config, source);
    let disk = open_disk(config).map_err(on_disk)?;
    check_not_diverged(disk.as_ref(), &config.dir)?;
    let level_file = Arc::new(LevelFile::open(disk.clone()).map_err(on_disk)?);
    if let Some(source) = LevelError::check(level_file.level(), levels) {
        return Err(OpenError::Level { dir: config.dir.clone(), source });
    }
    let partial = Arc::new(PartialFile::open(disk.clone()).map_err(on_disk)?);
    let open = if config.in_use { LogFile::open_existing } else { LogFile::open };
    let (file, metadata) = open(disk.as_ref(), config.node, levels).map_err(on_disk)?;
    let (snapshots, snapshot) = SnapshotFile::open(disk.clone(), levels).map_err(on_disk)?;
    check_no_gap(
        metadata.purged.map(|purged| purged.index),
        snapshot.as_ref().map(|head| head.last.index),
    )
    .map_err(on_disk)?;
    check_not_stale(config, &metadata, snapshot.as_ref(), &partial)?;
    let history = open_history(disk.as_ref(), snapshot.as_ref()).map_err(on_disk)?;
    let log = Arc::new(LogShared::new(file, disk.clone(), metadata, levels, level_file.clone()));
    Ok(Files { disk, level_file, partial, log, snapshots, snapshot, history })
}

pub(crate) fn open_error(config: &StoreConfig, source: DiskError) -> OpenError {
    let dir = config.dir.clone();
    match source.to_level_error(config.levels) {
        Some(source) => OpenError::Level { dir, source },
        None => OpenError::Disk { dir, source },
    }
}

/// Puts the log's thread into `log_thread`, if there is one, even if the start fails later.
async fn start_on_current_runtime(
    mut config: StoreConfig,
    context: Arc<NodeContext>,
    log_thread: &mut Option<RuntimeThread>,
) -> Result<Node, OpenError> {
    let in_raft = |reason: String| OpenError::Raft { dir: config.dir.clone(), reason };
    let raft_config = raft_config(&config)?;
    let Files { disk, level_file, partial, log, snapshots, snapshot, history } =
        open_files(&config)?;
    let generation =
        GenerationFile::open(disk.clone()).map_err(|source| open_error(&config, source))?;
    let generation = Arc::new(generation);
    let outdated = Arc::new(watch::Sender::new(None));
    let stopping = outdated.subscribe();
    let inner = config.transport.clone();
    config.transport =
        Arc::new(GenerationTransport { inner, generation: generation.clone(), outdated });
    let published = PublishedState::new();
    let (checkpoints, checkpoint_queue) = Checkpoints::new(config.compaction.snapshot_interval);
    let parts = StateMachineDeps {
        published: published.clone(),
        snapshots: Arc::new(snapshots),
        log: log.clone(),
        checkpoints: checkpoints.clone(),
        history: history.clone(),
        context: context.clone(),
        levels: config.levels,
        level_file: level_file.clone(),
    };
    let machine =
        StateMachine::new(snapshot, parts).map_err(|source| open_error(&config, source))?;
    let (orders, queue) = writer::new_queue();
    let writer_ended;
    (writer_ended, *log_thread) = start_writer(config.raft_thread, &context, log.clone(), queue)?;
    let store = LogStore::new(log.clone(), orders);
    let backoff = Arc::new(Mutex::new(ElectionBackoff::default()));
    let network = Network {
        node_id: config.node,
        transport: config.transport.clone(),
        backoff: backoff.clone(),
        published: published.clone(),
    };
    let raft = Raft::new(config.node, Arc::new(raft_config), network, store, machine)
        .await
        .map_err(|e| in_raft(e.to_string()))?;
    let leadership = leadership::watch_raft(&raft, &context);
    heartbeats::disable_while_alone(&raft, config.node, &context);
    let stopper = Arc::new(Stopper {
        raft: raft.clone(),
        log: log.clone(),
        disk,
        level_file,
        generation,
        partial,
        levels: config.levels,
        context: context.clone(),
        leadership: leadership.clone(),
    });
    context.spawn_essential("outdated-check", &raft, stop_when_outdated(stopping, stopper.clone()));
    let (proposal_queue, proposed) = proposals::new_queue();
    context.spawn_essential("proposals", &raft, proposals::run(raft.clone(), proposed));
    let node = Node {
        raft,
        proposals: proposal_queue,
        log,
        published,
        checkpoints,
        history,
        context,
        stopper,
        writer_ended,
        leadership,
        transport: config.transport.clone(),
        backoff,
        thread: None,
    };
    spawn_peer_tasks(&config, &node, checkpoint_queue);
    if node.stopper.may_vote() {
        node.raft.runtime_config().elect(true);
        elect_sole_voter(&node.raft, &config).await?;
    }
    Ok(node)
}

/// Starts the log writer. Returns a flag that is set when it exits, and its thread if it has one.
fn start_writer(
    home: RaftThread,
    context: &Arc<NodeContext>,
    log: Arc<LogShared>,
    queue: mpsc::Receiver<WriteRequest>,
) -> Result<(watch::Receiver<bool>, Option<RuntimeThread>), OpenError> {
    let (ended, writer_ended) = watch::channel(false);
    let writing = async move {
        writer::run(log, queue).await;
        ended.send_replace(true);
    };
    let thread = match home {
        RaftThread::Caller => {
            context.spawn(writing);
            None
        }
        // The writer exits when all senders are dropped, never in the middle of a transaction.
        RaftThread::Dedicated => Some(spawn_runtime(LOG_THREAD, move |_stopped| writing)?),
    };
    Ok((writer_ended, thread))
}

/// Spawns the tasks that compare state hashes with peers and fetch missing history from them.
fn spawn_peer_tasks(config: &StoreConfig, node: &Node, checkpoints: mpsc::Receiver<Checkpoint>) {
    let comparison = DivergenceDetector {
        node_id: config.node,
        checkpoints: node.checkpoints.clone(),
        raft: node.raft.clone(),
        transport: config.transport.clone(),
        context: node.context.clone(),
        stopper: node.stopper.clone(),
    };
    node.context.spawn_essential("divergence-check", &node.raft, comparison.run(checkpoints));
    let fetcher = Fetcher {
        node_id: config.node,
        history: node.history.clone(),
        raft: node.raft.clone(),
        transport: config.transport.clone(),
        context: node.context.clone(),
    };
    node.context.spawn_essential("history", &node.raft, fetcher.run());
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
    snapshot: Option<&SnapshotHeader>,
) -> Result<Arc<History>, DiskError> {
    let files = disk.open_history().map_err(|e| DiskError::io("open", "the history", e))?;
    let snapshot_head = snapshot.map(|snapshot| snapshot.state.history.clone()).unwrap_or_default();
    History::open(files, &snapshot_head).map(Arc::new)
}

/// Handles a log that ends before entries that this node has acted on. Such a log must not decide
/// an election. If there is no other voter, the missing entries are lost and opening fails.
fn check_not_stale(
    config: &StoreConfig,
    metadata: &LogMetadata,
    snapshot: Option<&SnapshotHeader>,
    partial: &PartialFile,
) -> Result<(), OpenError> {
    let end = metadata.last.max(snapshot.map(|snapshot| snapshot.last));
    let known = config.known_revision;
    let Some(last) = end.map(|last| Revision(last.index)).filter(|last| *last < known) else {
        return Ok(());
    };
    if !partial.is_complete() {
        return Ok(());
    }
    let members =
        metadata.members.as_ref().or(snapshot.map(|snapshot| &snapshot.membership.members));
    let is_alone = members
        .is_some_and(|members| members.voters.iter().flatten().all(|voter| *voter == config.node));
    if is_alone {
        return Err(OpenError::StaleLog { dir: config.dir.clone(), last, known });
    }
    tracing::warn!(
        %last,
        %known,
        "the log lacks entries that this node has acted on; they must come from other nodes"
    );
    partial.mark_behind(known.0);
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
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.compaction.snapshot_interval),
        max_in_snapshot_log_to_keep: config.compaction.keep,
        // A new learner counts as caught up once it lags by no more than the retained entries.
        replication_lag_threshold: config.compaction.snapshot_interval + config.compaction.keep,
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
    if let Err(error) = raft.wait_for_recovery(Some(REPLAY_TIMEOUT)).await {
        tracing::warn!(%error, "the log is not fully applied yet");
    }
    Ok(())
}
