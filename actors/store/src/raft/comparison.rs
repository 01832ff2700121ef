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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use gantry_engine::state::ClusterState;
use gantry_model::ids::NodeUuid;
use gantry_wire::hex;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::context::NodeContext;
use super::stopper::{Halt, Stopper};
use super::types::Raft;
use crate::config::{
    COMPARE_DEADLINE, COMPARE_RETRY, COMPARE_TIMEOUT, POINTS_KEPT, POINTS_WAITING_MAX,
    RaftTransport,
};
use crate::forms::{RaftAnswer, RaftCall, RaftRequest, StateHashCall};

/// The state after the entry with this index, waiting to be compared.
#[derive(Debug)]
pub(crate) struct Point {
    index: u64,
    state: ClusterState,
}

/// The queue of states to compare, and the recent hashes for other members to query.
#[derive(Debug)]
pub(crate) struct Points {
    every: u64,
    queue: mpsc::Sender<Point>,
    hashes: Mutex<BTreeMap<u64, String>>,
}

impl Points {
    pub(crate) fn new(every: u64) -> (Arc<Self>, mpsc::Receiver<Point>) {
        let (queue, receiver) = mpsc::channel(POINTS_WAITING_MAX);
        let checkpoints = Self { every: every.max(1), queue, hashes: Mutex::new(BTreeMap::new()) };
        (Arc::new(checkpoints), receiver)
    }

    /// Called after each applied entry. Queues a clone of the state if it is due for comparison.
    pub(crate) fn applied(&self, index: u64, n_members: usize, state: &ClusterState) {
        if !self.is_point(index, n_members) {
            return;
        }
        // Replay after a restart is faster than hashing.
        if self.queue.try_send(Point { index, state: state.clone() }).is_err() {
            tracing::debug!(index, "skipping a state comparison: earlier ones are still running");
        }
    }

    fn is_point(&self, index: u64, n_members: usize) -> bool {
        index != 0 && index.is_multiple_of(self.every) && n_members > 1
    }

    /// The hash of this node's state after entry `index`, if it was computed and is still cached.
    pub(crate) fn hash_at(&self, index: u64) -> Option<String> {
        self.hashes().get(&index).cloned()
    }

    fn keep(&self, index: u64, hash: String) {
        let mut hashes = self.hashes();
        hashes.insert(index, hash);
        while hashes.len() > POINTS_KEPT {
            hashes.pop_first();
        }
    }

    fn hashes(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.hashes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of comparing this node's hash with those of the other members.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// A majority agrees with this node. `differ` lists the members that disagree.
    Right { differ: Vec<NodeUuid> },
    /// This node has diverged from `others`.
    Wrong { others: Vec<NodeUuid> },
    /// Too few have answered.
    Open { differ: Vec<NodeUuid> },
}

/// Decides whether `own_hash` is correct. `answers` excludes this node; `n_members` includes it.
fn judge(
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
        return Verdict::Right { differ };
    }
    if let Some(others) = by_hash.into_values().find(|nodes| nodes.len() * 2 > n_members) {
        return Verdict::Wrong { others };
    }
    // If all have answered and there is no majority, the leader's hash wins.
    let leader_differs = leader.is_some_and(|leader| differ.contains(&leader));
    if answers.len() + 1 >= n_members && leader_differs {
        return Verdict::Wrong { others: leader.into_iter().collect() };
    }
    Verdict::Open { differ }
}

/// The background task that compares state hashes.
pub(crate) struct Comparison {
    pub(crate) this: NodeUuid,
    pub(crate) points: Arc<Points>,
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) node: Arc<NodeContext>,
    pub(crate) stopper: Arc<Stopper>,
}

/// A comparison that is not decided yet.
struct Undecided {
    index: u64,
    hash: String,
    until: Instant,
    answers: BTreeMap<NodeUuid, String>,
}

impl Comparison {
    /// Compares queued states until the store stops or this node is found to have diverged.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<Point>) {
        let mut pending: Option<Undecided> = None;
        loop {
            let next = match &pending {
                None => queue.recv().await.map(Some),
                Some(_) => match tokio::time::timeout(COMPARE_RETRY, queue.recv()).await {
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
            self.ask(&mut current).await;
            match self.judge(&current) {
                Verdict::Right { differ } => self.tell(&current, &differ),
                Verdict::Wrong { others } => return self.stop(&current, &others).await,
                Verdict::Open { .. } if Instant::now() < current.until => pending = Some(current),
                Verdict::Open { differ } => self.tell(&current, &differ),
            }
        }
    }

    async fn hash(&self, checkpoint: Point) -> Option<Undecided> {
        let Point { index, state } = checkpoint;
        let start = Instant::now();
        let hash = match self.node.blocking(move || state.hash()).await {
            Ok(Ok(hash)) => hex(&hash),
            Ok(Err(error)) => {
                tracing::error!(index, %error, "the state has no hash");
                return None;
            }
            // The store is stopping.
            Err(_) => return None,
        };
        tracing::debug!(index, took = ?start.elapsed(), "the state is compared");
        self.points.keep(index, hash.clone());
        let until = Instant::now() + COMPARE_DEADLINE;
        Some(Undecided { index, hash, until, answers: BTreeMap::new() })
    }

    fn holders(&self) -> Vec<NodeUuid> {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        members.membership().nodes().map(|(node, _)| *node).collect()
    }

    async fn ask(&self, current: &mut Undecided) {
        let missing = self
            .holders()
            .into_iter()
            .filter(|member| *member != self.this && !current.answers.contains_key(member));
        let index = current.index;
        let queries = missing.map(|to| async move {
            let call = RaftCall::StateHash(StateHashCall { index });
            let request = RaftRequest::new(self.this, to, call);
            let reply = self.transport.send(to, request, COMPARE_TIMEOUT).await;
            match reply.map(|reply| reply.answer) {
                Ok(RaftAnswer::StateHash(answer)) => answer.hash.map(|hash| (to, hash)),
                Ok(_) | Err(_) => None,
            }
        });
        current.answers.extend(join_all(queries).await.into_iter().flatten());
    }

    fn judge(&self, current: &Undecided) -> Verdict {
        let members = self.holders();
        // Ignore the answers of members that have been removed in the meantime.
        let answers: BTreeMap<NodeUuid, String> = current
            .answers
            .iter()
            .filter(|(node, _)| members.contains(node))
            .map(|(node, hash)| (*node, hash.clone()))
            .collect();
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        judge(&current.hash, &answers, members.len(), leader)
    }

    fn tell(&self, current: &Undecided, differ: &[NodeUuid]) {
        for node in differ {
            tracing::error!(
                %node,
                index = current.index,
                "another node that holds the log has a different state"
            );
        }
    }

    /// Stops this node because it has diverged from `others`.
    async fn stop(&self, current: &Undecided, others: &[NodeUuid]) {
        let names: Vec<String> = others.iter().map(ToString::to_string).collect();
        let reason = format!(
            "after entry {} the state of node {} differs from that of {}",
            current.index,
            self.this,
            names.join(", ")
        );
        self.stopper.stop(Halt::Diverged(reason.into())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128) -> NodeUuid {
        NodeUuid(uuid::Uuid::from_u128(number))
    }

    fn judged(own: &str, answers: &[(u128, &str)], n_members: usize, leader: u128) -> Verdict {
        let answers =
            answers.iter().map(|(number, hash)| (node(*number), (*hash).to_owned())).collect();
        judge(own, &answers, n_members, Some(node(leader)))
    }

    #[test]
    fn majority_wins_even_against_the_leader() {
        let none = Vec::new();
        assert_eq!(judged("a", &[(2, "a")], 3, 2), Verdict::Right { differ: none.clone() });
        let third_differs = Verdict::Right { differ: vec![node(3)] };
        assert_eq!(judged("a", &[(2, "a"), (3, "b")], 3, 3), third_differs);
        let wrong = Verdict::Wrong { others: vec![node(2), node(3)] };
        assert_eq!(judged("a", &[(2, "b"), (3, "b")], 3, 1), wrong);
        assert_eq!(judged("a", &[], 1, 1), Verdict::Right { differ: none });
    }

    #[test]
    fn without_a_majority_the_verdict_waits_for_all_answers() {
        let open = Verdict::Open { differ: vec![node(2)] };
        assert_eq!(judged("a", &[(2, "b")], 3, 2), open);
        assert_eq!(judged("a", &[(2, "b")], 4, 2), open);
    }

    #[test]
    fn leader_wins_a_tie() {
        assert_eq!(judged("a", &[(2, "b")], 2, 2), Verdict::Wrong { others: vec![node(2)] });
        assert_eq!(judged("a", &[(2, "b")], 2, 1), Verdict::Open { differ: vec![node(2)] });
    }

    fn taken(queue: &mut mpsc::Receiver<Point>) -> Vec<u64> {
        std::iter::from_fn(|| queue.try_recv().ok()).map(|checkpoint| checkpoint.index).collect()
    }

    #[test]
    fn sole_member_queues_no_checkpoints() {
        let (checkpoints, mut queue) = Points::new(10);
        for (index, n_members) in [(10, 1), (20, 1), (30, 2), (40, 3), (50, 1), (60, 0)] {
            checkpoints.applied(index, n_members, &ClusterState::default());
        }
        assert_eq!(taken(&mut queue), [30, 40]);
    }

    #[test]
    fn checkpoints_follow_the_interval_and_old_hashes_are_evicted() {
        let (checkpoints, mut queue) = Points::new(10);
        for index in 0..=35 {
            checkpoints.applied(index, 2, &ClusterState::default());
        }
        assert_eq!(taken(&mut queue), [10, 20, 30]);
        for index in 0..=POINTS_KEPT as u64 {
            checkpoints.keep(index, index.to_string());
        }
        assert_eq!(checkpoints.hash_at(0), None);
        assert_eq!(checkpoints.hash_at(1).as_deref(), Some("1"));
    }
}
