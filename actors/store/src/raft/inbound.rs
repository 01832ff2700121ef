//! Handling of requests from other Raft members.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_model::levels::Levels;
use gantry_wire::hex;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::context::NodeContext;
use super::convert;
use super::divergence::Checkpoints;
use super::election_backoff::ElectionBackoff;
use super::request_error::{RequestError, SnapshotTooLarge};
use super::state_machine::snapshot_meta;
use super::stopper::{HaltReason, Stopper};
use super::types::{Config, Raft, Snapshot};
use crate::config::{APPEND_ENTRIES_MAX, SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use crate::disk::checksum::file_checksum;
use crate::disk::{DiskError, snapshot_codec};
use crate::formats::{
    AppendAnswer, AppendCall, LevelsAnswer, LevelsCall, RaftAnswer, RaftCall, SnapshotAnswer,
    SnapshotCall, SnapshotId, StateHashAnswer, TransferAnswer, TransferCall, VoteAnswer, VoteCall,
    VoteRepr,
};
use crate::history::History;

/// The snapshot that is being received, if any.
#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot(Mutex<Option<SnapshotBuffer>>);

#[derive(Debug)]
struct SnapshotBuffer {
    id: SnapshotId,
    vote: VoteRepr,
    bytes: Vec<u8>,
}

/// The parts of a node that request handlers need.
pub(crate) struct Receiver<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) incoming: &'a IncomingSnapshot,
    pub(crate) checkpoints: &'a Checkpoints,
    pub(crate) history: &'a Arc<History>,
    pub(crate) context: &'a NodeContext,
    pub(crate) stopper: &'a Stopper,
    pub(crate) backoff: &'a Mutex<ElectionBackoff>,
}

/// Handles a request. Boxed for the reason that [`start`](super::node::start) gives.
pub(crate) fn handle<'a>(
    receiver: &'a Receiver<'_>,
    call: RaftCall,
) -> BoxFuture<'a, Result<RaftAnswer, RequestError>> {
    Box::pin(dispatch(receiver, call))
}

async fn dispatch(receiver: &Receiver<'_>, call: RaftCall) -> Result<RaftAnswer, RequestError> {
    let Receiver { raft, checkpoints, history, context, .. } = *receiver;
    let candidate = match &call {
        RaftCall::Vote(call) | RaftCall::PreVote(call) => Some(call.last),
        RaftCall::TransferLeader(call) => Some(call.last),
        _ => None,
    };
    if let Some(last) = candidate
        && !(receiver.stopper.log.is_initialised() && receiver.stopper.partial.may_vote_for(last))
    {
        return Err(RequestError::PartialLog);
    }
    match call {
        RaftCall::Vote(call) => {
            receiver.backoff.lock().record_election(call.vote.term, Instant::now());
            let response = raft.vote(vote_request(&call)).await?;
            Ok(RaftAnswer::Vote(vote_answer(&response)))
        }
        RaftCall::PreVote(call) => {
            let response = raft.pre_vote(vote_request(&call)).await?;
            Ok(RaftAnswer::Vote(vote_answer(&response)))
        }
        RaftCall::Append(call) => handle_append(receiver, call).await.map(RaftAnswer::Append),
        RaftCall::InstallSnapshot(call) => {
            handle_snapshot_chunk(receiver, call).await.map(RaftAnswer::Snapshot)
        }
        RaftCall::Levels(LevelsCall {}) => {
            let levels = receiver.stopper.levels;
            let has_complete_log = receiver.stopper.may_vote();
            Ok(RaftAnswer::Levels(LevelsAnswer { levels, has_complete_log }))
        }
        RaftCall::TransferLeader(call) => {
            handle_transfer(raft, &call).await.map(RaftAnswer::Transfer)
        }
        RaftCall::History(call) => {
            let history = history.clone();
            let read = context.run_blocking(move || history.read_chunk_before(call.before)).await;
            let answer = read.map_err(RequestError::Blocking)??;
            Ok(RaftAnswer::History(answer))
        }
        RaftCall::StateHash(call) => {
            Ok(RaftAnswer::StateHash(StateHashAnswer { hash: checkpoints.hash_at(call.index) }))
        }
    }
}

fn vote_request(call: &VoteCall) -> VoteRequest<Config> {
    let last = call.last.map(convert::log_id);
    let mut request = VoteRequest::new(convert::vote(call.vote), last);
    request.leadership_transfer_from = call.leadership_transfer_from.map(convert::vote);
    request
}

fn vote_answer(response: &VoteResponse<Config>) -> VoteAnswer {
    VoteAnswer {
        vote: convert::vote_repr(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(convert::log_id_repr),
    }
}

async fn handle_append(
    receiver: &Receiver<'_>,
    call: AppendCall,
) -> Result<AppendAnswer, RequestError> {
    if call.entries.len() as u64 > APPEND_ENTRIES_MAX {
        return Err(RequestError::TooManyEntries { n_entries: call.entries.len() });
    }
    receiver.backoff.lock().record_append(call.vote.term, Instant::now());
    let sent_ids: Vec<_> =
        call.prev.into_iter().chain(call.entries.iter().map(|record| record.id)).collect();
    if let Err(halt) = receiver.stopper.log.check_committed_match(call.vote, &sent_ids) {
        receiver.stopper.stop(halt.clone()).await;
        return Err(RequestError::Halted(halt));
    }
    let decode = |record| convert::log_entry(record, receiver.stopper.levels);
    let entries = match call.entries.into_iter().map(decode).collect::<Result<Vec<_>, _>>() {
        Ok(entries) => entries,
        Err(error) => return Err(receiver.reject(error).await),
    };
    receiver.begin_partial().await?;
    receiver.stopper.partial.set_catch_up_target(call.vote.term, call.commit);
    let request = AppendEntriesRequest {
        vote: convert::vote(call.vote),
        prev_log_id: call.prev.map(convert::log_id),
        entries,
        leader_commit: call.commit.map(convert::log_id),
    };
    let response = receiver.raft.append_entries(request).await?;
    receiver.end_partial().await?;
    Ok(match response {
        Ok(matched) => AppendAnswer::Success(matched.as_ref().map(convert::log_id_repr)),
        // Without the hint, the leader finds the last common entry by binary search.
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            AppendAnswer::Conflict(convert::log_id_repr(&log_id))
        }
        Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(convert::vote_repr(&vote)),
    })
}

async fn handle_transfer(raft: &Raft, call: &TransferCall) -> Result<TransferAnswer, RequestError> {
    let last = call.last.map(convert::log_id);
    let request = TransferLeaderRequest::new(convert::vote(call.vote), call.to, last);
    match raft.handle_transfer_leader(request).await? {
        Ok(()) => Ok(TransferAnswer::Accepted),
        Err(TransferLeaderError::VoteChanged { actual, .. }) => {
            Ok(TransferAnswer::VoteChanged(convert::vote_repr(&actual)))
        }
        Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
            Ok(TransferAnswer::LogNotFlushed(actual.as_ref().map(convert::log_id_repr)))
        }
    }
}

async fn handle_snapshot_chunk(
    receiver: &Receiver<'_>,
    call: SnapshotCall,
) -> Result<SnapshotAnswer, RequestError> {
    let Receiver { raft, incoming, context, .. } = *receiver;
    let theirs = convert::vote(call.vote);
    let ours = raft.with_raft_state(|state| *state.vote_ref()).await?;
    if ours > theirs {
        return Ok(SnapshotAnswer { vote: convert::vote_repr(&ours), next: 0 });
    }
    let id = call.snapshot.clone();
    let size_bytes = id.size_bytes;
    let vote = call.vote;
    let Some(bytes) = incoming.add(call)? else {
        return Ok(SnapshotAnswer { vote, next: incoming.next_offset() });
    };
    let levels = receiver.stopper.levels;
    let checked = context.run_blocking(move || verify_snapshot(&id, bytes, levels)).await;
    let snapshot = match checked.map_err(RequestError::Blocking)? {
        Ok(snapshot) => snapshot,
        Err(error) => return Err(receiver.reject(error).await),
    };
    receiver.begin_partial().await?;
    let installed = raft.install_full_snapshot(theirs, snapshot).await?;
    Ok(SnapshotAnswer { vote: convert::vote_repr(&installed.vote), next: size_bytes })
}

/// Verifies a received snapshot against the announced digest and decodes its header.
fn verify_snapshot(
    id: &SnapshotId,
    snapshot: Bytes,
    levels: Levels,
) -> Result<Snapshot, DiskError> {
    if hex(&file_checksum(&snapshot)) != id.digest {
        let detail = "its digest differs from the announced one";
        return Err(DiskError::corrupt("the snapshot", detail));
    }
    let head = snapshot_codec::decode_header(&snapshot, levels)?;
    let meta = snapshot_meta(&head)?;
    Ok(Snapshot { meta, snapshot })
}

impl Receiver<'_> {
    /// Marks an empty log as partial, before the first entries or snapshot are stored.
    async fn begin_partial(&self) -> Result<(), RequestError> {
        if self.stopper.log.is_initialised() {
            return Ok(());
        }
        let partial = self.stopper.partial.clone();
        let log = self.stopper.log.clone();
        let noted =
            self.context.run_blocking(move || partial.mark_partial(|| !log.is_initialised())).await;
        noted.map_err(RequestError::Blocking)?.map_err(RequestError::Disk)
    }

    /// Marks the log as complete if it has caught up, which allows this member to vote. This must
    /// happen before the reply, because the leader then promotes the member to voter.
    async fn end_partial(&self) -> Result<(), RequestError> {
        let last = self.stopper.log.last_durable().filter(|_| !self.stopper.partial.is_complete());
        let Some(last) = last else { return Ok(()) };
        let partial = self.stopper.partial.clone();
        let noted = self.context.run_blocking(move || partial.complete_if_caught_up(last)).await;
        if noted.map_err(RequestError::Blocking)?? {
            tracing::info!(last = last.index, "this node now has the whole log");
            self.raft.runtime_config().elect(true);
        }
        Ok(())
    }

    /// Converts a decoding error, and stops the store if the cause is an unsupported state level.
    async fn reject(&self, error: DiskError) -> RequestError {
        let unknown = self.stopper.stop_if_unsupported(&error).await;
        match unknown {
            Some(unknown) => RequestError::Halted(HaltReason::Level(unknown)),
            None => RequestError::Disk(error),
        }
    }
}

impl IncomingSnapshot {
    /// Adds a chunk. Returns the complete snapshot after the last one.
    fn add(&self, call: SnapshotCall) -> Result<Option<Bytes>, SnapshotTooLarge> {
        let id = call.snapshot;
        if id.size_bytes > SNAPSHOT_BYTES_MAX || call.data.len() > SNAPSHOT_CHUNK_BYTES {
            return Err(SnapshotTooLarge {
                size_bytes: id.size_bytes,
                chunk_bytes: call.data.len(),
            });
        }
        let mut slot = self.lock();
        let buffer = match slot.take() {
            Some(existing)
                if call.offset > 0 && existing.id == id && existing.vote == call.vote =>
            {
                existing
            }
            // A new snapshot, a restarted transfer, or the middle of an unknown snapshot.
            Some(_) | None => SnapshotBuffer { id: id.clone(), vote: call.vote, bytes: Vec::new() },
        };
        let buffer = slot.insert(buffer);
        let n_bytes = buffer.bytes.len() as u64;
        let end = n_bytes + call.data.len() as u64;
        if call.offset != n_bytes || call.data.is_empty() || end > id.size_bytes {
            // Out of order or repeated. The reply tells the sender where to continue.
            if call.offset != n_bytes {
                buffer.bytes.clear();
            }
            return Ok(None);
        }
        buffer.bytes.extend(&call.data);
        if end < id.size_bytes {
            return Ok(None);
        }
        Ok(slot.take().map(|buffer| buffer.bytes.into()))
    }

    fn next_offset(&self) -> u64 {
        self.lock().as_ref().map_or(0, |buffer| buffer.bytes.len() as u64)
    }

    fn lock(&self) -> MutexGuard<'_, Option<SnapshotBuffer>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::NodeUuid;

    use super::*;
    use crate::formats::LogIdRepr;

    const SNAPSHOT: &[u8] = b"a snapshot in three pieces";

    fn chunk(term: u64, range: std::ops::Range<usize>) -> SnapshotCall {
        SnapshotCall {
            vote: VoteRepr { term, node: NodeUuid(uuid::Uuid::nil()), committed: true },
            snapshot: SnapshotId {
                last: LogIdRepr { term: 1, index: 9 },
                size_bytes: SNAPSHOT.len() as u64,
                digest: String::new(),
            },
            offset: range.start as u64,
            data: Bytes::from_static(&SNAPSHOT[range]),
        }
    }

    #[test]
    fn chunks_in_order_are_reassembled() {
        let incoming = IncomingSnapshot::default();
        assert_eq!(incoming.add(chunk(1, 0..10)), Ok(None));
        assert_eq!(incoming.next_offset(), 10);
        assert_eq!(incoming.add(chunk(1, 10..20)), Ok(None));
        let whole = incoming.add(chunk(1, 20..SNAPSHOT.len()));
        assert_eq!(whole, Ok(Some(Bytes::from_static(SNAPSHOT))));
        assert_eq!(incoming.next_offset(), 0, "nothing is kept of it");
    }

    #[test]
    fn gap_or_new_leader_restarts_the_transfer() {
        let incoming = IncomingSnapshot::default();
        assert_eq!(incoming.add(chunk(1, 0..10)), Ok(None));
        assert_eq!(incoming.add(chunk(1, 15..20)), Ok(None));
        assert_eq!(incoming.next_offset(), 0);
        assert_eq!(incoming.add(chunk(1, 0..10)), Ok(None));
        assert_eq!(incoming.add(chunk(2, 10..20)), Ok(None));
        assert_eq!(incoming.next_offset(), 0);
        assert_eq!(
            incoming.add(chunk(2, 0..SNAPSHOT.len())),
            Ok(Some(Bytes::from_static(SNAPSHOT)))
        );
    }

    #[test]
    fn oversized_snapshot_is_refused_before_buffering() {
        let incoming = IncomingSnapshot::default();
        let mut huge = chunk(1, 0..10);
        huge.snapshot.size_bytes = SNAPSHOT_BYTES_MAX + 1;
        assert!(incoming.add(huge).is_err());
        assert_eq!(incoming.next_offset(), 0);
    }
}
