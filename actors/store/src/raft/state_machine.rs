//! openraft's state machine: the in-memory cluster state, published after each batch.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use gantry_engine::state::ClusterState;
use gantry_model::ids::Revision;
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tokio::sync::watch;
use tokio::time::Instant;

use super::context::NodeContext;
use super::convert;
use super::divergence::Checkpoints;
use super::log_store::LogShared;
use super::stopper::HaltReason;
use super::types::{ApplyResponse, Config, LogId, Snapshot, SnapshotMeta, StoredMembership};
use crate::disk::level_file::LevelFile;
use crate::disk::snapshot_file::SnapshotFile;
use crate::disk::{DiskError, snapshot_codec};
use crate::formats::SnapshotHeader;
use crate::history::History;
use crate::level::LevelError;

/// How long a snapshot is postponed if it does not fit on the disk. A lower value measures the
/// state more often; a higher one lets the log grow although there is enough free space again.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The applied state as readers see it.
#[derive(Debug)]
pub(crate) struct PublishedState {
    pub(crate) state: watch::Sender<Arc<ClusterState>>,
    pub(crate) revision: watch::Sender<Revision>,
}

impl PublishedState {
    pub(crate) fn new() -> Arc<Self> {
        let state = Arc::new(ClusterState::default());
        let revision = watch::Sender::new(state.revision);
        Arc::new(Self { state: watch::Sender::new(state), revision })
    }

    fn publish(&self, state: &ClusterState) {
        // Publish the state first, so that a reader woken by the revision finds it.
        self.state.send_replace(Arc::new(state.clone()));
        self.revision.send_if_modified(|revision| {
            let changed = *revision != state.revision;
            *revision = state.revision;
            changed
        });
    }
}

/// The dependencies of the state machine.
pub(crate) struct StateMachineDeps {
    pub(crate) published: Arc<PublishedState>,
    pub(crate) snapshots: Arc<SnapshotFile>,
    pub(crate) log: Arc<LogShared>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) history: Arc<History>,
    pub(crate) context: Arc<NodeContext>,
    /// The state levels that this binary supports.
    pub(crate) levels: Levels,
    pub(crate) level_file: Arc<LevelFile>,
}

/// Applies committed entries to the cluster state.
pub(crate) struct StateMachine {
    state: ClusterState,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// When a snapshot was last postponed because it did not fit on the disk.
    postponed_at: Option<Instant>,
    deps: StateMachineDeps,
}

impl StateMachine {
    /// Creates the state machine from the stored snapshot, if there is one.
    pub(crate) fn new(
        snapshot: Option<SnapshotHeader>,
        deps: StateMachineDeps,
    ) -> Result<Self, DiskError> {
        let mut machine = Self {
            state: ClusterState::default(),
            applied: None,
            membership: StoredMembership::default(),
            postponed_at: None,
            deps,
        };
        if let Some(head) = snapshot {
            machine.restore_snapshot(head)?;
        }
        Ok(machine)
    }

    fn restore_snapshot(&mut self, head: SnapshotHeader) -> Result<(), DiskError> {
        self.membership = convert::stored_membership(head.membership)?;
        self.applied = Some(convert::log_id(head.last));
        self.state = head.state;
        self.deps.log.update_time_from_snapshot(head.last.index, head.at);
        self.deps.published.publish(&self.state);
        Ok(())
    }

    /// Persists a new state level before anything uses it, and halts if this binary does not
    /// support it. Cheap while the level is unchanged.
    async fn record_level(&self) -> io::Result<()> {
        let level = self.state.level;
        let file = self.deps.level_file.clone();
        if level > file.level() {
            self.deps.context.run_blocking(move || file.raise_to(level)).await?.map_err(
                |error| {
                    self.deps.log.fail(&error);
                    io::Error::from(error)
                },
            )?;
            tracing::info!(level, "the log has reached this state level");
        }
        match LevelError::check(level, self.deps.levels) {
            Some(unknown) => {
                self.deps.log.halt(HaltReason::Level(unknown.clone()));
                Err(io::Error::other(unknown))
            }
            None => Ok(()),
        }
    }

    async fn flush_history(&self) -> io::Result<()> {
        let history = self.deps.history.clone();
        let flushed = self.deps.context.run_blocking(move || history.flush()).await?;
        flushed.map_err(|error| {
            self.deps.log.fail(&error);
            error.into()
        })
    }

    async fn has_space_for_snapshot(&mut self) -> bool {
        if self.postponed_at.is_some_and(|at| at.elapsed() < SNAPSHOT_RETRY_DELAY) {
            return false;
        }
        let snapshots = self.deps.snapshots.clone();
        let state = self.state.clone();
        let checked = self.deps.context.run_blocking(move || snapshots.has_space_for(&state)).await;
        // If the free space is unknown, try to write the snapshot anyway.
        let fits = !matches!(checked, Ok(Ok(false)));
        if !fits && self.postponed_at.is_none() {
            tracing::error!(
                "a snapshot of the state does not fit on the disk of the log, and the log grows \
                 until it does: free some space"
            );
        }
        self.postponed_at = (!fits).then(Instant::now);
        fits
    }

    fn builder(&self) -> StateSnapshotBuilder {
        StateSnapshotBuilder {
            state: self.state.clone(),
            applied: self.applied,
            membership: self.membership.clone(),
            at: self.deps.log.latest_at(),
            snapshots: self.deps.snapshots.clone(),
            history: self.deps.history.clone(),
            context: self.deps.context.clone(),
        }
    }
}

impl RaftStateMachine<Config> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Config>>> + Unpin + Send,
    {
        let mut answers: Vec<(ApplyResponder<Config>, ApplyResponse)> = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            if let Some(halt) = self.deps.log.halt_reason() {
                return Err(io::Error::other(halt.to_string()));
            }
            self.applied = Some(entry.log_id);
            let answer = match entry.payload {
                EntryPayload::Blank => ApplyResponse(None),
                EntryPayload::Normal(proposal) => {
                    let revision = Revision(entry.log_id.index);
                    let mut emitted = Vec::new();
                    let applied = self.state.apply_into(revision, &proposal.entry, &mut emitted);
                    if self.deps.history.push(emitted) {
                        self.flush_history().await?;
                    }
                    self.record_level().await?;
                    ApplyResponse(Some(applied))
                }
                EntryPayload::Membership(members) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), members);
                    ApplyResponse(None)
                }
            };
            let n_members = self.membership.membership().nodes().count();
            self.deps.checkpoints.on_applied(entry.log_id.index, n_members, &self.state);
            answers.extend(responder.map(|responder| (responder, answer)));
        }
        // Publish before responding, so that a proposer can read its own write.
        self.deps.published.publish(&self.state);
        for (responder, answer) in answers {
            responder.send(answer);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        self.builder()
    }

    /// Postpones a snapshot that does not fit, because writing it would stop the store.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<StateSnapshotBuilder> {
        (force || self.has_space_for_snapshot().await).then(|| self.builder())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let snapshots = self.deps.snapshots.clone();
        let history = self.deps.history.clone();
        let levels = self.deps.levels;
        let level_file = self.deps.level_file.clone();
        let decoded = self
            .deps
            .context
            .run_blocking(move || {
                let head = snapshot_codec::decode(&data, levels)?;
                level_file.raise_to(head.state.level)?;
                // Flush pending records first, because the snapshot replaces their entries.
                history.flush()?;
                snapshots.save(head.last, &data)?;
                history.on_snapshot_installed(&head.state.history)?;
                Ok::<_, DiskError>(head)
            })
            .await??;
        if meta.last_log_id != Some(convert::log_id(decoded.last)) {
            return Err(io::Error::other("the snapshot is not the one that was announced"));
        }
        self.restore_snapshot(decoded)?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.deps.snapshots.clone();
        let levels = self.deps.levels;
        let stored = self
            .deps
            .context
            .run_blocking(move || {
                let Some(bytes) = snapshots.read_bytes()? else { return Ok(None) };
                let head = snapshot_codec::decode_header(&bytes, levels)?;
                Ok::<_, DiskError>(Some((head, bytes)))
            })
            .await??;
        let Some((head, snapshot)) = stored else { return Ok(None) };
        Ok(Some(Snapshot { meta: snapshot_meta(&head)?, snapshot }))
    }
}

/// Converts a snapshot header to openraft's metadata.
pub(crate) fn snapshot_meta(head: &SnapshotHeader) -> Result<SnapshotMeta, DiskError> {
    Ok(SnapshotMeta {
        last_log_id: Some(convert::log_id(head.last)),
        last_membership: convert::stored_membership(head.membership.clone())?,
    })
}

/// Builds a snapshot from the state that it captured when it was created.
pub(crate) struct StateSnapshotBuilder {
    state: ClusterState,
    applied: Option<LogId>,
    membership: StoredMembership,
    at: Timestamp,
    snapshots: Arc<SnapshotFile>,
    history: Arc<History>,
    context: Arc<NodeContext>,
}

impl RaftSnapshotBuilder<Config> for StateSnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Some(last) = self.applied else {
            return Err(io::Error::other("nothing has been applied yet"));
        };
        let head = SnapshotHeader {
            last: convert::log_id_repr(&last),
            membership: convert::membership_at_repr(&self.membership),
            at: self.at,
            state_hash: String::new(),
            n_items: 0,
            state: self.state.clone(),
        };
        let meta = snapshot_meta(&head)?;
        let snapshots = self.snapshots.clone();
        let history = self.history.clone();
        let bytes = self
            .context
            .run_blocking(move || {
                let last = head.last;
                let bytes = snapshot_codec::encode(head)?;
                // Once the snapshot is stored, a restart no longer emits these records again.
                history.flush()?;
                snapshots.save(last, &bytes)?;
                tracing::info!(index = last.index, bytes = bytes.len(), "snapshot created");
                Ok::<_, DiskError>(bytes)
            })
            .await??;
        Ok(Snapshot { meta, snapshot: bytes })
    }
}
