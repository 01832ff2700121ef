//! Detection of state divergence by comparing state hashes between Raft members.
//!
//! After each entry whose index is a multiple of the snapshot interval, every member clones its
//! state, hashes it off the apply path, and asks the other members for their hashes at that index.
//! The membership in effect at that entry decides whether to compare, so all members decide alike.
//! A sole member neither clones nor hashes.
//!
//! The majority's hash is correct, even if the leader disagrees. A member with another hash stops
//! applying, voting, serving and proposing. It writes a marker file and cannot be reopened until
//! its log has been cleared.
//!
//! The state machine submits the states, and `inbound` serves the hashes to other members. This
//! module does not find out where two states differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use gantry_engine::state::ClusterState;
use gantry_model::ids::NodeUuid;
use gantry_wire::hex;
use openraft::async_runtime::WatchReceiver;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::context::NodeContext;
use super::stopper::{HaltReason, Stopper};
use super::types::Raft;
use crate::config::{
    COMPARE_DEADLINE, COMPARE_RETRY_DELAY, COMPARE_TIMEOUT, RaftTransport, STATE_HASHES_KEPT,
    UNHASHED_STATES_MAX,
};
use crate::formats::{RaftAnswer, RaftCall, RaftRequest, StateHashCall};

/// The state after the entry with this index, waiting to be compared.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    index: u64,
    state: ClusterState,
}

/// The queue of states to compare, and the recent hashes for other members to query.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    interval: u64,
    queue: mpsc::Sender<Checkpoint>,
    hashes: Mutex<BTreeMap<u64, String>>,
}

impl Checkpoints {
    pub(crate) fn new(every: u64) -> (Arc<Self>, mpsc::Receiver<Checkpoint>) {
        let (queue, receiver) = mpsc::channel(UNHASHED_STATES_MAX);
        let checkpoints =
            Self { interval: every.max(1), queue, hashes: Mutex::new(BTreeMap::new()) };
        (Arc::new(checkpoints), receiver)
    }

    /// Called after each applied entry. Queues a clone of the state if it is due for comparison.
    pub(crate) fn on_applied(&self, index: u64, n_members: usize, state: &ClusterState) {
        if !self.is_due(index, n_members) {
            return;
        }
        // The queue can fill up, because replay after a restart is faster than hashing.
        if self.queue.try_send(Checkpoint { index, state: state.clone() }).is_err() {
            tracing::debug!(index, "skipping a state comparison: earlier ones are still running");
        }
    }

    fn is_due(&self, index: u64, n_members: usize) -> bool {
        index != 0 && index.is_multiple_of(self.interval) && n_members > 1
    }

    /// The hash of this node's state after entry `index`, if it was computed and is still cached.
    pub(crate) fn hash_at(&self, index: u64) -> Option<String> {
        self.hashes().get(&index).cloned()
    }

    fn store_hash(&self, index: u64, hash: String) {
        let mut hashes = self.hashes();
        hashes.insert(index, hash);
        while hashes.len() > STATE_HASHES_KEPT {
            hashes.pop_first();
        }
    }

    fn hashes(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.hashes.lock()
    }
}

/// The result of comparing this node's hash with those of the other members.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// A majority agrees with this node. `differ` lists the members that disagree.
    Agreed { differ: Vec<NodeUuid> },
    /// This node has diverged from `others`.
    Diverged { others: Vec<NodeUuid> },
    /// Too few members have answered.
    Undecided { differ: Vec<NodeUuid> },
}

/// Decides whether `own_hash` is correct. `answers` excludes this node; `n_members` includes it.
fn decide(
    own_hash: &str,
    answers: &BTreeMap<NodeUuid, String>,
    n_members: usize,
    leader: Option<NodeUuid>,
) -> Verdict {
    let mut by_hash: BTreeMap<&str, Vec<NodeUuid>> = BTreeMap::new();
    for (node, hash) in answers {
        by_hash.entry(hash).or_default().push(*node);
    }
    let n_same = 1 + by_hash.remove(own_hash).unwrap_or_default().len();
    let differ: Vec<NodeUuid> = by_hash.values().flatten().copied().collect();
    if n_same * 2 > n_members {
        return Verdict::Agreed { differ };
    }
    if let Some(others) = by_hash.into_values().find(|nodes| nodes.len() * 2 > n_members) {
        return Verdict::Diverged { others };
    }
    // If all have answered and there is no majority, the leader's hash wins.
    let leader_differs = leader.is_some_and(|leader| differ.contains(&leader));
    if answers.len() + 1 >= n_members && leader_differs {
        return Verdict::Diverged { others: leader.into_iter().collect() };
    }
    Verdict::Undecided { differ }
}

/// The background task that compares state hashes.
pub(crate) struct DivergenceDetector {
    pub(crate) node_id: NodeUuid,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) context: Arc<NodeContext>,
    pub(crate) stopper: Arc<Stopper>,
}

/// A comparison that is not decided yet.
struct PendingComparison {
    index: u64,
    hash: String,
    deadline: Instant,
    answers: BTreeMap<NodeUuid, String>,
}

impl DivergenceDetector {
    /// Compares queued states until the store stops or this node is found to have diverged.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<Checkpoint>) {
        let mut pending: Option<PendingComparison> = None;
        loop {
            let next = match &pending {
                None => queue.recv().await.map(Some),
                Some(_) => match tokio::time::timeout(COMPARE_RETRY_DELAY, queue.recv()).await {
                    Ok(checkpoint) => checkpoint.map(Some),
                    Err(_) => Some(None),
                },
            };
            let Some(next) = next else { return };
            if let Some(checkpoint) = next {
                // A newer comparison supersedes an undecided one, because it covers more entries.
                pending = self.hash(checkpoint).await.or(pending);
            }
            let Some(mut current) = pending.take() else { continue };
            self.request_hashes(&mut current).await;
            match self.decide(&current) {
                Verdict::Agreed { differ } => self.log_diverged_peers(&current, &differ),
                Verdict::Diverged { others } => return self.stop(&current, &others).await,
                Verdict::Undecided { .. } if Instant::now() < current.deadline => {
                    pending = Some(current);
                }
                Verdict::Undecided { differ } => self.log_diverged_peers(&current, &differ),
            }
        }
    }

    async fn hash(&self, checkpoint: Checkpoint) -> Option<PendingComparison> {
        let Checkpoint { index, state } = checkpoint;
        let start = Instant::now();
        let hash = match self.context.run_blocking(move || state.hash()).await {
            Ok(Ok(hash)) => hex(&hash),
            Ok(Err(error)) => {
                tracing::error!(index, %error, "the state has no hash");
                return None;
            }
            // The store is stopping.
            Err(_) => return None,
        };
        tracing::debug!(index, took = ?start.elapsed(), "the state is compared");
        self.checkpoints.store_hash(index, hash.clone());
        let deadline = Instant::now() + COMPARE_DEADLINE;
        Some(PendingComparison { index, hash, deadline, answers: BTreeMap::new() })
    }

    fn members(&self) -> Vec<NodeUuid> {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        members.membership().nodes().map(|(node, _)| *node).collect()
    }

    async fn request_hashes(&self, current: &mut PendingComparison) {
        let missing = self
            .members()
            .into_iter()
            .filter(|member| *member != self.node_id && !current.answers.contains_key(member));
        let index = current.index;
        let queries = missing.map(|to| async move {
            let call = RaftCall::StateHash(StateHashCall { index });
            let request = RaftRequest::new(self.node_id, to, call);
            let reply = self.transport.send(to, request, COMPARE_TIMEOUT).await;
            match reply.map(|reply| reply.answer) {
                Ok(RaftAnswer::StateHash(answer)) => answer.hash.map(|hash| (to, hash)),
                Ok(_) | Err(_) => None,
            }
        });
        current.answers.extend(join_all(queries).await.into_iter().flatten());
    }

    fn decide(&self, current: &PendingComparison) -> Verdict {
        let members = self.members();
        // Ignore the answers of members that have been removed in the meantime.
        let answers: BTreeMap<NodeUuid, String> = current
            .answers
            .iter()
            .filter(|(node, _)| members.contains(node))
            .map(|(node, hash)| (*node, hash.clone()))
            .collect();
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        decide(&current.hash, &answers, members.len(), leader)
    }

    fn log_diverged_peers(&self, current: &PendingComparison, differ: &[NodeUuid]) {
        for node in differ {
            tracing::error!(
                %node,
                index = current.index,
                "another node that holds the log has a different state"
            );
        }
    }

    /// Stops this node because it has diverged from `others`.
    async fn stop(&self, current: &PendingComparison, others: &[NodeUuid]) {
        let names: Vec<String> = others.iter().map(ToString::to_string).collect();
        let reason = format!(
            "after entry {} the state of node {} differs from that of {}",
            current.index,
            self.node_id,
            names.join(", ")
        );
        self.stopper.stop(HaltReason::Diverged(reason.into())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128) -> NodeUuid {
        NodeUuid(uuid::Uuid::from_u128(number))
    }

    fn verdict(own: &str, answers: &[(u128, &str)], n_members: usize, leader: u128) -> Verdict {
        let answers =
            answers.iter().map(|(number, hash)| (node(*number), (*hash).to_owned())).collect();
        decide(own, &answers, n_members, Some(node(leader)))
    }

    #[test]
    fn majority_wins_even_against_the_leader() {
        let none = Vec::new();
        assert_eq!(verdict("a", &[(2, "a")], 3, 2), Verdict::Agreed { differ: none.clone() });
        let third_differs = Verdict::Agreed { differ: vec![node(3)] };
        assert_eq!(verdict("a", &[(2, "a"), (3, "b")], 3, 3), third_differs);
        let wrong = Verdict::Diverged { others: vec![node(2), node(3)] };
        assert_eq!(verdict("a", &[(2, "b"), (3, "b")], 3, 1), wrong);
        assert_eq!(verdict("a", &[], 1, 1), Verdict::Agreed { differ: none });
    }

    #[test]
    fn without_a_majority_the_verdict_waits_for_all_answers() {
        let open = Verdict::Undecided { differ: vec![node(2)] };
        assert_eq!(verdict("a", &[(2, "b")], 3, 2), open);
        assert_eq!(verdict("a", &[(2, "b")], 4, 2), open);
    }

    #[test]
    fn leader_wins_a_tie() {
        assert_eq!(verdict("a", &[(2, "b")], 2, 2), Verdict::Diverged { others: vec![node(2)] });
        assert_eq!(verdict("a", &[(2, "b")], 2, 1), Verdict::Undecided { differ: vec![node(2)] });
    }

    fn drain_indexes(queue: &mut mpsc::Receiver<Checkpoint>) -> Vec<u64> {
        std::iter::from_fn(|| queue.try_recv().ok()).map(|checkpoint| checkpoint.index).collect()
    }

    #[test]
    fn sole_member_queues_no_checkpoints() {
        let (checkpoints, mut queue) = Checkpoints::new(10);
        for (index, n_members) in [(10, 1), (20, 1), (30, 2), (40, 3), (50, 1), (60, 0)] {
            checkpoints.on_applied(index, n_members, &ClusterState::default());
        }
        assert_eq!(drain_indexes(&mut queue), [30, 40]);
    }

    #[test]
    fn checkpoints_follow_the_interval_and_old_hashes_are_evicted() {
        let (checkpoints, mut queue) = Checkpoints::new(10);
        for index in 0..=35 {
            checkpoints.on_applied(index, 2, &ClusterState::default());
        }
        assert_eq!(drain_indexes(&mut queue), [10, 20, 30]);
        for index in 0..=STATE_HASHES_KEPT as u64 {
            checkpoints.store_hash(index, index.to_string());
        }
        assert_eq!(checkpoints.hash_at(0), None);
        assert_eq!(checkpoints.hash_at(1).as_deref(), Some("1"));
    }
}
