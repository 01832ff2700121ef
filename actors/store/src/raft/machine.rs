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

use super::comparison::Points;
use super::context::NodeContext;
use super::convert;
use super::log_store::LogShared;
use super::stopper::Halt;
use super::types::{Answer, Config, LogId, Snapshot, SnapshotMeta, StoredMembership};
use crate::disk::level_file::LevelFile;
use crate::disk::snapshot_file::SnapshotFile;
use crate::disk::{DiskError, snapshot_codec};
use crate::forms::SnapshotHead;
use crate::history::History;
use crate::level::LevelError;

/// How long a snapshot is postponed if it does not fit on the disk. Lower measures the state more
/// often, higher lets the log grow although there is enough free space again.
const SNAPSHOT_AGAIN: Duration = Duration::from_secs(10);

/// The applied state as readers see it.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) state: watch::Sender<Arc<ClusterState>>,
    pub(crate) revision: watch::Sender<Revision>,
}

impl Published {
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
pub(crate) struct MachineParts {
    pub(crate) published: Arc<Published>,
    pub(crate) snapshots: Arc<SnapshotFile>,
    pub(crate) log: Arc<LogShared>,
    pub(crate) points: Arc<Points>,
    pub(crate) history: Arc<History>,
    pub(crate) node: Arc<NodeContext>,
    /// The state levels that this binary supports.
    pub(crate) levels: Levels,
    pub(crate) level_file: Arc<LevelFile>,
}

/// Applies committed entries to the cluster state.
pub(crate) struct Machine {
    state: ClusterState,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// When a snapshot was last postponed because it did not fit on the disk.
    put_off: Option<Instant>,
    parts: MachineParts,
}

impl Machine {
    /// Creates the state machine from the stored snapshot, if there is one.
    pub(crate) fn new(
        snapshot: Option<SnapshotHead>,
        parts: MachineParts,
    ) -> Result<Self, DiskError> {
        let mut machine = Self {
            state: ClusterState::default(),
            applied: None,
            membership: StoredMembership::default(),
            put_off: None,
            parts,
        };
        if let Some(head) = snapshot {
            machine.become_snapshot(head)?;
        }
        Ok(machine)
    }

    fn become_snapshot(&mut self, head: SnapshotHead) -> Result<(), DiskError> {
        self.membership = convert::membership_at(head.membership)?;
        self.applied = Some(convert::log_id(head.last));
        self.state = head.state;
        self.parts.log.note_snapshot(head.last.index, head.at);
        self.parts.published.publish(&self.state);
        Ok(())
    }

    /// Persists a new state level before anything uses it, and halts if this binary does not
    /// support it. Cheap while the level is unchanged.
    async fn note_level(&self) -> io::Result<()> {
        let level = self.state.level;
        let file = self.parts.level_file.clone();
        if level > file.level() {
            self.parts.node.blocking(move || file.reached(level)).await?.map_err(|error| {
                self.parts.log.fail(&error);
                io::Error::from(error)
            })?;
            tracing::info!(level, "the log has reached this state level");
        }
        match LevelError::of(level, self.parts.levels) {
            Some(unknown) => {
                self.parts.log.halt(Halt::Level(unknown.clone()));
                Err(io::Error::other(unknown))
            }
            None => Ok(()),
        }
    }

    async fn flush_history(&self) -> io::Result<()> {
        let history = self.parts.history.clone();
        let flushed = self.parts.node.blocking(move || history.flush()).await?;
        flushed.map_err(|error| {
            self.parts.log.fail(&error);
            error.into()
        })
    }

    async fn has_room_for_snapshot(&mut self) -> bool {
        if self.put_off.is_some_and(|at| at.elapsed() < SNAPSHOT_AGAIN) {
            return false;
        }
        let snapshots = self.parts.snapshots.clone();
        let state = self.state.clone();
        let checked = self.parts.node.blocking(move || snapshots.has_room_for(&state)).await;
        // If the free space is unknown, try.
        let fits = !matches!(checked, Ok(Ok(false)));
        if !fits && self.put_off.is_none() {
            tracing::error!(
                "a snapshot of the state does not fit on the disk of the log, and the log grows \
                 until it does: free some space"
            );
        }
        self.put_off = (!fits).then(Instant::now);
        fits
    }

    fn builder(&self) -> Builder {
        Builder {
            state: self.state.clone(),
            applied: self.applied,
            membership: self.membership.clone(),
            at: self.parts.log.latest_at(),
            snapshots: self.parts.snapshots.clone(),
            history: self.parts.history.clone(),
            node: self.parts.node.clone(),
        }
    }
}

impl RaftStateMachine<Config> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Config>>> + Unpin + Send,
    {
        let mut answers: Vec<(ApplyResponder<Config>, Answer)> = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            if let Some(halt) = self.parts.log.halted() {
                return Err(io::Error::other(halt.to_string()));
            }
            self.applied = Some(entry.log_id);
            let answer = match entry.payload {
                EntryPayload::Blank => Answer(None),
                EntryPayload::Normal(proposal) => {
                    let revision = Revision(entry.log_id.index);
                    let mut emitted = Vec::new();
                    let applied = self.state.apply_into(revision, &proposal.entry, &mut emitted);
                    if self.parts.history.push(emitted) {
                        self.flush_history().await?;
                    }
                    self.note_level().await?;
                    Answer(Some(applied))
                }
                EntryPayload::Membership(members) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), members);
                    Answer(None)
                }
            };
            let n_members = self.membership.membership().nodes().count();
            self.parts.points.applied(entry.log_id.index, n_members, &self.state);
            answers.extend(responder.map(|responder| (responder, answer)));
        }
        // Publish before responding, so that a proposer can read its own write.
        self.parts.published.publish(&self.state);
        for (responder, answer) in answers {
            responder.send(answer);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.builder()
    }

    /// Postpones a snapshot that does not fit, because writing it would stop the store.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        (force || self.has_room_for_snapshot().await).then(|| self.builder())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let snapshots = self.parts.snapshots.clone();
        let history = self.parts.history.clone();
        let levels = self.parts.levels;
        let level_file = self.parts.level_file.clone();
        let decoded = self
            .parts
            .node
            .blocking(move || {
                let head = snapshot_codec::decode(&data, levels)?;
                level_file.reached(head.state.level)?;
                // Flush pending records first, because the snapshot replaces their entries.
                history.flush()?;
                snapshots.keep(head.last, &data)?;
                history.installed(&head.state.history)?;
                Ok::<_, DiskError>(head)
            })
            .await??;
        if meta.last_log_id != Some(convert::log_id(decoded.last)) {
            return Err(io::Error::other("the snapshot is not the one that was announced"));
        }
        self.become_snapshot(decoded)?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.parts.snapshots.clone();
        let levels = self.parts.levels;
        let stored = self
            .parts
            .node
            .blocking(move || {
                let Some(bytes) = snapshots.bytes()? else { return Ok(None) };
                let head = snapshot_codec::decode_head(&bytes, levels)?;
                Ok::<_, DiskError>(Some((head, bytes)))
            })
            .await??;
        let Some((head, snapshot)) = stored else { return Ok(None) };
        Ok(Some(Snapshot { meta: meta_of(&head)?, snapshot }))
    }
}

/// Converts a snapshot header to openraft's metadata.
pub(crate) fn meta_of(head: &SnapshotHead) -> Result<SnapshotMeta, DiskError> {
    Ok(SnapshotMeta {
        last_log_id: Some(convert::log_id(head.last)),
        last_membership: convert::membership_at(head.membership.clone())?,
    })
}

/// Builds a snapshot from the state that it captured when it was created.
pub(crate) struct Builder {
    state: ClusterState,
    applied: Option<LogId>,
    membership: StoredMembership,
    at: Timestamp,
    snapshots: Arc<SnapshotFile>,
    history: Arc<History>,
    node: Arc<NodeContext>,
}

impl RaftSnapshotBuilder<Config> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Some(last) = self.applied else {
            return Err(io::Error::other("nothing has been applied yet"));
        };
        let head = SnapshotHead {
            last: convert::log_id_form(&last),
            membership: convert::membership_at_form(&self.membership),
            at: self.at,
            state_hash: String::new(),
            n_items: 0,
            state: self.state.clone(),
        };
        let meta = meta_of(&head)?;
        let snapshots = self.snapshots.clone();
        let history = self.history.clone();
        let bytes = self
            .node
            .blocking(move || {
                let last = head.last;
                let bytes = snapshot_codec::encode(head)?;
                // Once the snapshot is stored, a restart no longer emits these records again.
                history.flush()?;
                snapshots.keep(last, &bytes)?;
                tracing::info!(index = last.index, bytes = bytes.len(), "snapshot created");
                Ok::<_, DiskError>(bytes)
            })
            .await??;
        Ok(Snapshot { meta, snapshot: bytes })
    }
}
