//! Handling of requests from other Raft members.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_model::levels::Levels;
use gantry_wire::hex;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderError, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};

use super::comparison::Points;
use super::context::NodeContext;
use super::convert;
use super::machine::meta_of;
use super::refusal::{Refusal, SnapshotTooLarge};
use super::stopper::{Halt, Stopper};
use super::types::{Config, Raft, Snapshot};
use crate::config::{APPEND_ENTRIES_MAX, SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use crate::disk::checksum::file_sum;
use crate::disk::{DiskError, snapshot_codec};
use crate::forms::{
    AppendAnswer, AppendCall, LevelsAnswer, LevelsCall, RaftAnswer, RaftCall, SnapshotAnswer,
    SnapshotCall, SnapshotId, StateHashAnswer, TransferAnswer, TransferCall, VoteAnswer, VoteCall,
    VoteForm,
};
use crate::history::History;

/// The snapshot that is being received, if any.
#[derive(Debug, Default)]
pub(crate) struct Incoming(Mutex<Option<Pieces>>);

#[derive(Debug)]
struct Pieces {
    id: SnapshotId,
    vote: VoteForm,
    bytes: Vec<u8>,
}

/// The parts of a node that request handlers need.
pub(crate) struct Receiver<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) incoming: &'a Incoming,
    pub(crate) points: &'a Points,
    pub(crate) history: &'a Arc<History>,
    pub(crate) node: &'a NodeContext,
    pub(crate) stopper: &'a Stopper,
}

/// Handles a request. Boxed for the reason that [`start`](super::node::start) gives.
pub(crate) fn handle<'a>(
    receiver: &'a Receiver<'_>,
    call: RaftCall,
) -> BoxFuture<'a, Result<RaftAnswer, Refusal>> {
    Box::pin(answer(receiver, call))
}

async fn answer(receiver: &Receiver<'_>, call: RaftCall) -> Result<RaftAnswer, Refusal> {
    let Receiver { raft, points, history, node, .. } = *receiver;
    let candidate = match &call {
        RaftCall::Vote(call) | RaftCall::PreVote(call) => Some(call.last),
        RaftCall::TransferLeader(call) => Some(call.last),
        _ => None,
    };
    if let Some(last) = candidate
        && !(receiver.stopper.log.is_initialised() && receiver.stopper.partial.may_elect(last))
    {
        return Err(Refusal::PartialLog);
    }
    match call {
        RaftCall::Vote(call) => {
            let response = raft.vote(vote_request(&call)).await?;
            Ok(RaftAnswer::Vote(vote_answer(&response)))
        }
        RaftCall::PreVote(call) => {
            let response = raft.pre_vote(vote_request(&call)).await?;
            Ok(RaftAnswer::Vote(vote_answer(&response)))
        }
        RaftCall::Append(call) => append(receiver, call).await.map(RaftAnswer::Append),
        RaftCall::InstallSnapshot(call) => install(receiver, call).await.map(RaftAnswer::Snapshot),
        RaftCall::Levels(LevelsCall {}) => {
            let levels = receiver.stopper.levels;
            let is_whole = receiver.stopper.may_vote();
            Ok(RaftAnswer::Levels(LevelsAnswer { levels, is_whole }))
        }
        RaftCall::TransferLeader(call) => transfer(raft, &call).await.map(RaftAnswer::Transfer),
        RaftCall::History(call) => {
            let history = history.clone();
            let read = node.blocking(move || history.chunk_before(call.before)).await;
            let answer = read.map_err(Refusal::Blocking)??;
            Ok(RaftAnswer::History(answer))
        }
        RaftCall::StateHash(call) => {
            Ok(RaftAnswer::StateHash(StateHashAnswer { hash: points.hash_at(call.index) }))
        }
    }
}

fn vote_request(call: &VoteCall) -> VoteRequest<Config> {
    let last = call.last.map(convert::log_id);
    let mut request = VoteRequest::new(convert::vote(call.vote), last);
    request.leadership_transfer = call.leadership_transfer;
    request
}

fn vote_answer(response: &VoteResponse<Config>) -> VoteAnswer {
    VoteAnswer {
        vote: convert::vote_form(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(convert::log_id_form),
    }
}

async fn append(receiver: &Receiver<'_>, call: AppendCall) -> Result<AppendAnswer, Refusal> {
    if call.entries.len() as u64 > APPEND_ENTRIES_MAX {
        return Err(Refusal::TooManyEntries { n_entries: call.entries.len() });
    }
    let sent_ids: Vec<_> =
        call.prev.into_iter().chain(call.entries.iter().map(|record| record.id)).collect();
    if let Err(halt) = receiver.stopper.log.check_agrees(call.vote, &sent_ids) {
        receiver.stopper.stop(halt.clone()).await;
        return Err(Refusal::Halted(halt));
    }
    let decode = |record| convert::log_entry(record, receiver.stopper.levels);
    let entries = match call.entries.into_iter().map(decode).collect::<Result<Vec<_>, _>>() {
        Ok(entries) => entries,
        Err(error) => return Err(receiver.refuse(error).await),
    };
    receiver.begin_partial().await?;
    receiver.stopper.partial.hears(call.vote.term, call.commit);
    let request = AppendEntriesRequest {
        vote: convert::vote(call.vote),
        prev_log_id: call.prev.map(convert::log_id),
        entries,
        leader_commit: call.commit.map(convert::log_id),
    };
    let response = receiver.raft.append_entries(request).await?;
    receiver.end_partial().await?;
    Ok(match response {
        AppendEntriesResponse::Success => AppendAnswer::Success,
        AppendEntriesResponse::PartialSuccess(upto) => {
            AppendAnswer::Partial(upto.as_ref().map(convert::log_id_form))
        }
        AppendEntriesResponse::Conflict => AppendAnswer::Conflict,
        AppendEntriesResponse::HigherVote(vote) => {
            AppendAnswer::HigherVote(convert::vote_form(&vote))
        }
    })
}

async fn transfer(raft: &Raft, call: &TransferCall) -> Result<TransferAnswer, Refusal> {
    let last = call.last.map(convert::log_id);
    let request = TransferLeaderRequest::new(convert::vote(call.vote), call.to, last);
    match raft.handle_transfer_leader(request).await? {
        Ok(()) => Ok(TransferAnswer::Accepted),
        Err(TransferLeaderError::VoteChanged { actual, .. }) => {
            Ok(TransferAnswer::VoteChanged(convert::vote_form(&actual)))
        }
        Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
            Ok(TransferAnswer::LogNotFlushed(actual.as_ref().map(convert::log_id_form)))
        }
    }
}

async fn install(receiver: &Receiver<'_>, call: SnapshotCall) -> Result<SnapshotAnswer, Refusal> {
    let Receiver { raft, incoming, node, .. } = *receiver;
    let theirs = convert::vote(call.vote);
    let ours = raft.with_raft_state(|state| *state.vote_ref()).await?;
    if ours > theirs {
        return Ok(SnapshotAnswer { vote: convert::vote_form(&ours), next: 0 });
    }
    let id = call.snapshot.clone();
    let size_bytes = id.size_bytes;
    let vote = call.vote;
    let Some(bytes) = incoming.add(call)? else {
        return Ok(SnapshotAnswer { vote, next: incoming.next() });
    };
    let levels = receiver.stopper.levels;
    let checked = node.blocking(move || check(&id, bytes, levels)).await;
    let snapshot = match checked.map_err(Refusal::Blocking)? {
        Ok(snapshot) => snapshot,
        Err(error) => return Err(receiver.refuse(error).await),
    };
    receiver.begin_partial().await?;
    let installed = raft.install_full_snapshot(theirs, snapshot).await?;
    Ok(SnapshotAnswer { vote: convert::vote_form(&installed.vote), next: size_bytes })
}

/// Verifies a received snapshot against the announced digest and decodes its header.
fn check(id: &SnapshotId, snapshot: Bytes, levels: Levels) -> Result<Snapshot, DiskError> {
    if hex(&file_sum(&snapshot)) != id.digest {
        let detail = "its digest differs from the announced one";
        return Err(DiskError::corrupt("the snapshot", detail));
    }
    let head = snapshot_codec::decode_head(&snapshot, levels)?;
    let meta = meta_of(&head)?;
    Ok(Snapshot { meta, snapshot })
}

impl Receiver<'_> {
    /// Marks an empty log as partial, before the first entries or snapshot are stored.
    async fn begin_partial(&self) -> Result<(), Refusal> {
        if self.stopper.log.is_initialised() {
            return Ok(());
        }
        let partial = self.stopper.partial.clone();
        let log = self.stopper.log.clone();
        let noted = self.node.blocking(move || partial.begins(|| !log.is_initialised())).await;
        noted.map_err(Refusal::Blocking)?.map_err(Refusal::Disk)
    }

    /// Marks the log as complete if it has caught up, which allows this member to vote. This must
    /// happen before the reply, because the leader then promotes the member to voter.
    async fn end_partial(&self) -> Result<(), Refusal> {
        let last = self.stopper.log.last_durable().filter(|_| !self.stopper.partial.is_whole());
        let Some(last) = last else { return Ok(()) };
        let partial = self.stopper.partial.clone();
        let noted = self.node.blocking(move || partial.reaches(last)).await;
        if noted.map_err(Refusal::Blocking)?? {
            tracing::info!(last = last.index, "this node now has the whole log");
            self.raft.runtime_config().elect(true);
        }
        Ok(())
    }

    /// Converts a decoding error, and stops the store if the cause is an unsupported state level.
    async fn refuse(&self, error: DiskError) -> Refusal {
        let unknown = self.stopper.stop_if_unknown(&error).await;
        match unknown {
            Some(unknown) => Refusal::Halted(Halt::Level(unknown)),
            None => Refusal::Disk(error),
        }
    }
}

impl Incoming {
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
            Some(_) | None => Pieces { id: id.clone(), vote: call.vote, bytes: Vec::new() },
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

    fn next(&self) -> u64 {
        self.lock().as_ref().map_or(0, |buffer| buffer.bytes.len() as u64)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Pieces>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::NodeUuid;

    use super::*;
    use crate::forms::LogIdForm;

    const WHOLE: &[u8] = b"a snapshot in three pieces";

    fn piece(term: u64, range: std::ops::Range<usize>) -> SnapshotCall {
        SnapshotCall {
            vote: VoteForm { term, node: NodeUuid(uuid::Uuid::nil()), committed: true },
            snapshot: SnapshotId {
                last: LogIdForm { term: 1, index: 9 },
                size_bytes: WHOLE.len() as u64,
                digest: String::new(),
            },
            offset: range.start as u64,
            data: Bytes::from_static(&WHOLE[range]),
        }
    }

    #[test]
    fn chunks_in_order_are_reassembled() {
        let incoming = Incoming::default();
        assert_eq!(incoming.add(piece(1, 0..10)), Ok(None));
        assert_eq!(incoming.next(), 10);
        assert_eq!(incoming.add(piece(1, 10..20)), Ok(None));
        let whole = incoming.add(piece(1, 20..WHOLE.len()));
        assert_eq!(whole, Ok(Some(Bytes::from_static(WHOLE))));
        assert_eq!(incoming.next(), 0, "nothing is kept of it");
    }

    #[test]
    fn gap_or_new_leader_restarts_the_transfer() {
        let incoming = Incoming::default();
        assert_eq!(incoming.add(piece(1, 0..10)), Ok(None));
        assert_eq!(incoming.add(piece(1, 15..20)), Ok(None));
        assert_eq!(incoming.next(), 0);
        assert_eq!(incoming.add(piece(1, 0..10)), Ok(None));
        assert_eq!(incoming.add(piece(2, 10..20)), Ok(None));
        assert_eq!(incoming.next(), 0);
        assert_eq!(incoming.add(piece(2, 0..WHOLE.len())), Ok(Some(Bytes::from_static(WHOLE))));
    }

    #[test]
    fn oversized_snapshot_is_refused_before_buffering() {
        let incoming = Incoming::default();
        let mut huge = piece(1, 0..10);
        huge.snapshot.size_bytes = SNAPSHOT_BYTES_MAX + 1;
        assert!(incoming.add(huge).is_err());
        assert_eq!(incoming.next(), 0);
    }
}
