//! openraft's network layer: requests to other Raft members.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use gantry_model::fault_injection;
use gantry_model::fault_injection::Guard;
use gantry_model::ids::NodeUuid;
use gantry_wire::hex;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::commit_notices;
use super::convert;
use super::election_backoff::ElectionBackoff;
use super::state_machine::PublishedState;
use super::types::{Config, Snapshot, Vote};
use crate::config::{
    APPEND_TIMEOUT, DELIVERY_TIMEOUT, HEARTBEAT_REPLY_TIMEOUT, RaftTransport, SNAPSHOT_CHUNK_BYTES,
    SNAPSHOT_RESTARTS_MAX, SNAPSHOT_TIMEOUT, TransportError,
};
use crate::disk::checksum::file_checksum;
use crate::formats::{
    AppendAnswer, AppendCall, RaftAnswer, RaftCall, RaftRequest, SnapshotAnswer, SnapshotCall,
    SnapshotId, TransferAnswer, TransferCall, VoteAnswer, VoteCall,
};

type RpcError = RPCError<Config>;

/// Creates the [`Peer`] clients that openraft asks for.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) node_id: NodeUuid,
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) backoff: Arc<Mutex<ElectionBackoff>>,
}

impl RaftNetworkFactory<Config> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeUuid, _node: &EmptyNode) -> Peer {
        Peer {
            node_id: self.node_id,
            target,
            transport: self.transport.clone(),
            published: self.published.clone(),
            backoff: self.backoff.clone(),
        }
    }
}

/// The RPC client for one other member.
pub(crate) struct Peer {
    node_id: NodeUuid,
    target: NodeUuid,
    transport: Arc<dyn RaftTransport>,
    published: Arc<PublishedState>,
    backoff: Arc<Mutex<ElectionBackoff>>,
}

impl Peer {
    async fn call(
        &self,
        action: RPCTypes,
        call: RaftCall,
        timeout: Duration,
    ) -> Result<RaftAnswer, RpcError> {
        let request = RaftRequest::new(self.node_id, self.target, call);
        let version = request.version;
        let reply = self.transport.send(self.target, request, timeout).await;
        let id = self.node_id;
        let target = self.target;
        match reply {
            Ok(reply) if reply.version != version => {
                let text = format!("version {} is not {version}", reply.version);
                Err(RPCError::Unreachable(Unreachable::from_string(text)))
            }
            Ok(reply) => match reply.answer {
                // Report it as unreachable so that Raft backs off; an immediate retry would fail.
                RaftAnswer::Refused { reason } => {
                    tracing::debug!(%target, reason, "a Raft member refused a request");
                    Err(RPCError::Unreachable(Unreachable::from_string(reason)))
                }
                answer => Ok(answer),
            },
            Err(TransportError::Timeout) => {
                Err(RPCError::Timeout(Timeout { action, id, target, timeout }))
            }
            Err(error @ TransportError::Unreachable { .. }) => {
                Err(RPCError::Unreachable(Unreachable::new(&error)))
            }
            Err(error @ TransportError::BadReply { .. }) => {
                Err(RPCError::Network(NetworkError::new(&error)))
            }
        }
    }

    /// Sends an append request without entries. It is still delivered after the wait has ended,
    /// because even a late heartbeat keeps the follower from starting an election.
    async fn send_heartbeat(
        &self,
        call: RaftCall,
        option: &RPCOption,
    ) -> Result<RaftAnswer, RpcError> {
        let action = RPCTypes::AppendEntries;
        let timeout = extend_timeout(option, HEARTBEAT_REPLY_TIMEOUT);
        match tokio::time::timeout(timeout, self.call(action, call, DELIVERY_TIMEOUT)).await {
            Ok(answer) => answer,
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.node_id,
                target: self.target,
                timeout,
            })),
        }
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Config>,
        option: &RPCOption,
        wrap: impl FnOnce(VoteCall) -> RaftCall,
    ) -> Result<VoteResponse<Config>, RpcError> {
        let call = wrap(VoteCall {
            vote: convert::vote_repr(&request.vote),
            last: request.last_log_id.as_ref().map(convert::log_id_repr),
            leadership_transfer_from: request
                .leadership_transfer_from
                .as_ref()
                .map(convert::vote_repr),
        });
        let timeout = extend_timeout(option, DELIVERY_TIMEOUT);
        let answer = self.call(RPCTypes::Vote, call, timeout).await;
        if answer.is_err() && !fault_injection::is_enabled(Guard::Quorum) {
            return Ok(VoteResponse::new(request.vote, request.last_log_id, true));
        }
        match answer? {
            RaftAnswer::Vote(VoteAnswer { vote, granted, last }) => {
                let last = last.map(convert::log_id);
                Ok(VoteResponse::new(convert::vote(vote), last, granted))
            }
            other => Err(unexpected_answer(&other)),
        }
    }

    async fn send_chunk(
        &self,
        vote: &Vote,
        id: &SnapshotId,
        offset: u64,
        data: Bytes,
    ) -> Result<SnapshotAnswer, RpcError> {
        let vote = convert::vote_repr(vote);
        let call = SnapshotCall { vote, snapshot: id.clone(), offset, data };
        let call = RaftCall::InstallSnapshot(call);
        match self.call(RPCTypes::InstallSnapshot, call, SNAPSHOT_TIMEOUT).await? {
            RaftAnswer::Snapshot(answer) => Ok(answer),
            other => Err(unexpected_answer(&other)),
        }
    }

    async fn send_snapshot(
        &self,
        vote: &Vote,
        snapshot: &Snapshot,
    ) -> Result<SnapshotResponse<Config>, RpcError> {
        let Some(last) = &snapshot.meta.last_log_id else {
            return Err(RPCError::Network(NetworkError::from_string("the snapshot is empty")));
        };
        let data = &snapshot.snapshot;
        let id = SnapshotId {
            last: convert::log_id_repr(last),
            size_bytes: data.len() as u64,
            digest: hex(&file_checksum(data)),
        };
        let mut offset = 0;
        let mut n_restarts = 0;
        while n_restarts <= SNAPSHOT_RESTARTS_MAX {
            let end = (offset + SNAPSHOT_CHUNK_BYTES).min(data.len());
            let answer = self.send_chunk(vote, &id, offset as u64, data.slice(offset..end)).await?;
            let theirs = convert::vote(answer.vote);
            if theirs > *vote || answer.next == id.size_bytes {
                return Ok(SnapshotResponse::new(theirs));
            }
            if answer.next == end as u64 {
                offset = end;
            } else {
                // The receiver has lost the earlier chunks.
                offset = 0;
                n_restarts += 1;
            }
        }
        let text = format!("{} does not accept the snapshot", self.target);
        Err(RPCError::Network(NetworkError::from_string(text)))
    }
}

/// Replaces the timeout that openraft suggests, which accepts later replies too. Without the quorum
/// guard a timeout counts as agreement, and the simulation notices that only if it comes soon.
fn extend_timeout(option: &RPCOption, timeout: Duration) -> Duration {
    if fault_injection::is_enabled(Guard::Quorum) { timeout } else { option.hard_ttl() }
}

fn unexpected_answer(answer: &RaftAnswer) -> RpcError {
    let kind = match answer {
        RaftAnswer::Vote(_) => "vote",
        RaftAnswer::Append(_) => "append",
        RaftAnswer::Snapshot(_) => "snapshot",
        RaftAnswer::Transfer(_) => "transfer",
        RaftAnswer::StateHash(_) => "state hash",
        RaftAnswer::History(_) => "history",
        RaftAnswer::Levels(_) => "levels",
        RaftAnswer::Refused { .. } => "refused",
    };
    RPCError::Network(NetworkError::from_string(format!("unexpected answer: {kind}")))
}

impl RaftNetworkV2<Config> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Config>,
        option: RPCOption,
    ) -> Result<AppendResult<Config>, RpcError> {
        self.backoff.lock().record_leadership();
        let call = RaftCall::Append(AppendCall {
            vote: convert::vote_repr(&request.vote),
            prev: request.prev_log_id.as_ref().map(convert::log_id_repr),
            entries: request.entries.iter().map(convert::log_record).collect(),
            commit: request.leader_commit.as_ref().map(convert::log_id_repr),
        });
        let answer = if request.entries.is_empty() {
            self.send_heartbeat(call, &option).await
        } else {
            self.call(RPCTypes::AppendEntries, call, APPEND_TIMEOUT).await
        };
        if answer.is_err() && !fault_injection::is_enabled(Guard::Quorum) {
            let last_sent = request.entries.last().map(|entry| entry.log_id);
            return Ok(Ok(last_sent.or(request.prev_log_id)));
        }
        match answer? {
            RaftAnswer::Append(answer) => Ok(match answer {
                AppendAnswer::Success(matched) => Ok(matched.map(convert::log_id)),
                AppendAnswer::Conflict(prev) => {
                    Err(AppendError::Conflict { log_id: convert::log_id(prev), hint: None })
                }
                AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(convert::vote(vote))),
            }),
            other => Err(unexpected_answer(&other)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Config>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Config>> + OptionalSend + Unpin + 'static,
    {
        let requests = commit_notices::merge(input, self.published.clone());
        stream_append_sequential::<Config, _, _>(self, requests, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Config>,
        option: RPCOption,
    ) -> Result<VoteResponse<Config>, RpcError> {
        let term = convert::vote_repr(&request.vote).term;
        self.backoff.lock().record_election(term, Instant::now());
        self.request_vote(request, &option, RaftCall::Vote).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Config>,
        option: RPCOption,
    ) -> Result<VoteResponse<Config>, RpcError> {
        let may_campaign = self.backoff.lock().may_campaign(Instant::now());
        if !may_campaign {
            let reason = "not asked yet, because the cluster has been slow";
            return Err(RPCError::Unreachable(Unreachable::from_string(reason)));
        }
        self.request_vote(request, &option, RaftCall::PreVote).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Config>, StreamingError<Config>> {
        let cancel = std::pin::pin!(cancel);
        let sending = std::pin::pin!(self.send_snapshot(&vote, &snapshot));
        match futures_util::future::select(cancel, sending).await {
            futures_util::future::Either::Left((closed, _)) => Err(closed.into()),
            futures_util::future::Either::Right((sent, _)) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Config>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Config>, RpcError> {
        let call = RaftCall::TransferLeader(TransferCall {
            vote: convert::vote_repr(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(convert::log_id_repr),
        });
        match self.call(RPCTypes::TransferLeader, call, option.hard_ttl()).await? {
            RaftAnswer::Transfer(answer) => Ok(match answer {
                TransferAnswer::Accepted => Ok(()),
                TransferAnswer::VoteChanged(actual) => Err(TransferLeaderError::VoteChanged {
                    expected: *request.from_leader(),
                    actual: convert::vote(actual),
                }),
                TransferAnswer::LogNotFlushed(actual) => Err(TransferLeaderError::LogNotFlushed {
                    expected: request.last_log_id().copied(),
                    actual: actual.map(convert::log_id),
                }),
            }),
            other => Err(unexpected_answer(&other)),
        }
    }
}
