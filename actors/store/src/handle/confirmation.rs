//! Lets the voters confirm the leader, however late they answer.
//!
//! The read barrier and the leader's lease rest on heartbeats, whose replies count for 400 ms. On
//! busy hosts a leader can stay in office for minutes without either.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gantry_model::ids::NodeUuid;
use openraft::async_runtime::WatchReceiver as _;

use super::{Inner, Store};
use crate::error::StoreError;
use crate::formats::{RaftAnswer, RaftCall, RaftRequest, VoteCall};
use crate::raft::convert;

impl Store {
    /// Succeeds if no other leader had been elected when it was called.
    ///
    /// It sends pre-votes, because their answers contain the voter's current vote. Heartbeats would
    /// also delay elections, which a leader that is stepping down must not do.
    ///
    /// # Errors
    /// `NotLeader`; `NoQuorum` if no majority confirms this leader within `timeout`.
    pub async fn confirm_leadership(&self, timeout: Duration) -> Result<(), StoreError> {
        let Inner { node, raft, context, .. } = &*self.inner;
        let reading = raft.with_raft_state(|state| {
            let members = convert::membership_repr(state.membership_state.effective().membership());
            (convert::vote_repr(state.vote_ref()), members.voters)
        });
        let read = tokio::time::timeout(timeout, context.clone().enter(reading)).await;
        let read = read.map_err(|_| StoreError::NoQuorum)?;
        let (vote, configurations) = read.map_err(|_| self.inner.stopped_error())?;
        if vote.node != *node || !vote.committed {
            return Err(Inner::not_leader(None));
        }

        let last = raft.data_metrics().borrow_watched().last_log.as_ref().map(convert::log_id_repr);
        let call = VoteCall { vote, last, leadership_transfer_from: None };
        let others: BTreeSet<_> =
            configurations.iter().flatten().copied().filter(|voter| voter != node).collect();
        let mut answers: FuturesUnordered<_> =
            others.into_iter().map(|voter| self.ask_voter(voter, call.clone(), timeout)).collect();
        let mut followers = BTreeSet::from([*node]);
        while !configurations.iter().all(|voters| is_majority(&followers, voters)) {
            followers.extend(answers.next().await.ok_or(StoreError::NoQuorum)?);
        }
        Ok(())
    }

    /// Returns `voter` if it still has the vote in `call`.
    async fn ask_voter(
        &self,
        voter: NodeUuid,
        call: VoteCall,
        timeout: Duration,
    ) -> Option<NodeUuid> {
        let vote = call.vote;
        let request = RaftRequest::new(self.inner.node, voter, RaftCall::PreVote(call));
        let reply = self.inner.transport.send(voter, request, timeout).await.ok()?;
        matches!(reply.answer, RaftAnswer::Vote(answer) if answer.vote == vote).then_some(voter)
    }
}

fn is_majority(followers: &BTreeSet<NodeUuid>, voters: &BTreeSet<NodeUuid>) -> bool {
    voters.intersection(followers).count() * 2 > voters.len()
}
