//! Keeps the Raft membership in line with the master candidates in the configuration.
//!
//! Candidates become learners and then voters, and are removed when they are demoted. One task per
//! master term checks every second, polls the nodes whose status is unknown, and executes the step
//! that [`ClusterState::next_membership_step`] returns. It persists nothing: the next leader only
//! needs the Raft membership and the nodes' replies. It also announces the master to nodes that are
//! not Raft members. Node flags are changed by jobs, not here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use gantry_engine::state::{ClusterState, Membership, MembershipStep};
use gantry_model::config::Node;
use gantry_model::config::trust::RevocationList;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{KeyGeneration, NodeUuid};
use gantry_model::messages::{
    FollowMaster, InstallTerm, LeaveCluster, MembershipStatus, RaftMembers,
};
use gantry_model::rpc::calls::node_path;
use gantry_model::tasks::TaskKind;
use gantry_store::MembershipRepr;
use gantry_wire::{AskError, NotDelivered, Role};
use tokio::time::Instant;

use super::Reconciler;
use crate::context::{CertificateSigner, MasterContext};
use crate::keys::cluster_key;

/// Interval between rounds. An idle round only scans the nodes in memory. A higher value delays the
/// promotion of a new candidate.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for a node to report its role. At most, it has to write a few small files.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a node that did not answer is asked again. A lower value wastes messages on dead
/// nodes; a higher one lets a returning node follow the old leader for longer.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A Raft member counts as unresponsive after this long; it normally answers ten times a second. A
/// lower value flags a member that is briefly slow; a higher one informs operators later.
pub(crate) const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(3);

/// Timeout for one membership change, which transfers the log or needs a majority to commit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for a leadership transfer. An election takes at most a second.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay between handover attempts of a leader that is no longer a candidate. Each failed attempt
/// briefly blocks all writes.
const HANDOVER_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Delay between attempts to rotate the cluster key. They fail while this node lacks the current
/// key.
const KEY_ROTATION_RETRY_DELAY: Duration = Duration::from_secs(30);

pub(crate) fn membership_from_repr(form: &MembershipRepr) -> Membership {
    Membership {
        voters: form.voters.iter().flatten().copied().collect(),
        learners: form.learners.clone(),
        is_joint: form.voters.len() > 1,
        unreachable: BTreeSet::new(),
    }
}

/// Whether a node is a Raft member, even if this leader died now. `None` while that is changing.
pub(crate) fn is_raft_member(context: &MasterContext, node: NodeUuid) -> Option<bool> {
    let contains_node = |form: &MembershipRepr| membership_from_repr(form).contains(&node);
    let committed = contains_node(&context.store.committed_members());
    (contains_node(&context.store.members()) == committed).then_some(committed)
}

/// The Raft membership as users see it. A node that is becoming a voter still counts as a learner.
pub(crate) fn membership_status(context: &MasterContext, state: &ClusterState) -> RaftMembers {
    let members = context.store.committed_members();
    let Membership { voters: all_voters, mut learners, .. } = membership_from_repr(&members);
    let (voters, changing): (BTreeSet<NodeUuid>, BTreeSet<NodeUuid>) = all_voters
        .into_iter()
        .partition(|node| members.voters.iter().all(|voters| voters.contains(node)));
    learners.extend(changing);
    let names = |nodes: BTreeSet<NodeUuid>| {
        let mut names: Vec<String> =
            nodes.into_iter().map(|node| state.name_of_node(node)).collect();
        names.sort_unstable();
        names
    };
    let silent = voters.union(&learners).copied().filter(|node| {
        let is_responsive =
            context.store.time_since_response(*node).is_some_and(|ago| ago < UNRESPONSIVE_AFTER);
        *node != context.config.node && !is_responsive
    });
    let silent = names(silent.collect());
    let keyless = context.keyless_candidates.lock().clone();
    let voters = names(voters);
    let learners = names(learners);
    RaftMembers { silent, keyless: names(keyless), voters, learners }
}

/// Installs the new master term on this node, so that it rejects the former master, which may still
/// believe that it leads after a recovery.
async fn install_term_locally(context: &MasterContext) {
    let node = context.config.node;
    let install = InstallTerm { term: context.term, steps: Vec::new() };
    let agent = context.system.remote::<InstallTerm>(node.into(), node_path(node));
    match agent.ask(install, REPLY_TIMEOUT).await {
        Ok(Ok(_)) => {}
        Ok(Err(fault)) => {
            tracing::warn!(
                fault = fault.one_line(),
                "could not record the new master on this node"
            );
        }
        Err(error) => tracing::warn!(%error, "could not record the new master on this node"),
    }
}

/// The last `FollowMaster` request to a node, and its outcome.
struct LastRequest {
    answered_at: Instant,
    hold_log: bool,
    /// The node's own address, as sent in the request.
    address: String,
    /// The revocation list that was sent.
    revocations: Arc<RevocationList>,
    reply: Option<MembershipStatus>,
    /// Whether the node replied with an error.
    has_failed: bool,
}

pub(super) struct MembershipReconciler {
    context: MasterContext,
    last_requests: BTreeMap<NodeUuid, LastRequest>,
    /// When a handover was last attempted.
    last_handover: Option<Instant>,
    /// When a key rotation was last attempted.
    last_key_rotation: Option<Instant>,
    /// A key generation, and whether this node has the cluster key of that generation.
    own_key: Option<(KeyGeneration, bool)>,
    /// The current revocation list, which is sent to all nodes.
    revocations: Arc<RevocationList>,
}

impl Reconciler for MembershipReconciler {
    async fn init(&mut self) {
        install_term_locally(&self.context).await;
    }

    async fn run_once(&mut self) {
        if !self.reconcile().await {
            let _woken_or_elapsed =
                tokio::time::timeout(POLL_INTERVAL, self.context.requests.changed()).await;
        }
    }
}

impl MembershipReconciler {
    pub(super) fn new(context: MasterContext) -> Self {
        Self {
            context,
            last_requests: BTreeMap::new(),
            last_handover: None,
            last_key_rotation: None,
            own_key: None,
            revocations: Arc::default(),
        }
    }

    /// Polls the nodes and executes the next step. Returns whether to continue without a delay.
    async fn reconcile(&mut self) -> bool {
        let state = self.context.state();
        if state.divergence().is_some() || state.has_ended() {
            return false;
        }
        self.rotate_known_key(&state).await;
        self.notify_removed_nodes(&state);
        let mut members = membership_from_repr(&self.context.store.members());
        self.poll_nodes(&state, &members).await;
        self.update_keyless_candidates(&state).await;
        let leader = self.context.config.node;
        let requests = self.context.requests.snapshot();
        let own_key =
            self.own_key.filter(|(_, has_key)| *has_key).map(|(generation, _)| generation);
        let replies =
            self.last_requests.iter().filter_map(|(node, request)| Some((*node, request.reply?)));
        let replies = replies.chain([(
            leader,
            MembershipStatus { is_raft_member: true, key: own_key, is_changing: false },
        )]);
        let link = self.context.system.link();
        let is_connected =
            |node: NodeUuid| link.as_ref().is_some_and(|link| link.is_connected(node.into()));
        let member_ids = members.voters.union(&members.learners).copied();
        members.unreachable =
            member_ids.filter(|node| *node != leader && !is_connected(*node)).collect();
        let step = state.next_membership_step(leader, &requests, &members, &replies.collect());
        let Some(step) = step else {
            self.record_outcome(&state, &members);
            return false;
        };
        if let MembershipStep::TransferLeadership(_) = &step {
            let tried_recently =
                self.last_handover.is_some_and(|at| at.elapsed() < HANDOVER_RETRY_DELAY);
            if requests.next_leader.is_none() && tried_recently {
                return false;
            }
            self.last_handover = Some(Instant::now());
        }
        match self.execute(&step).await {
            Ok(()) => !matches!(step, MembershipStep::TransferLeadership(_)),
            Err(fault) => {
                let fault = fault.one_line();
                tracing::warn!(?step, fault, "could not change which nodes hold the log");
                self.context.tasks.record_failure(TaskKind::Membership, fault);
                // One of the new voters may have died since its reply, so poll them all again.
                if let MembershipStep::SetVoters(voters) = &step {
                    self.last_requests.retain(|node, _| !voters.contains(node));
                }
                false
            }
        }
    }

    /// Replaces the cluster key if a former candidate knows it.
    async fn rotate_known_key(&mut self, state: &ClusterState) {
        let tasks = &self.context.tasks;
        if !state.trust.key_is_known {
            return tasks.clear_failure(TaskKind::KeyRotation);
        }
        if self.last_key_rotation.is_some_and(|at| at.elapsed() < KEY_ROTATION_RETRY_DELAY) {
            return;
        }
        self.last_key_rotation = Some(Instant::now());
        match cluster_key::rotate(&self.context).await {
            Ok(generation) => {
                tracing::info!(%generation, "the cluster key was replaced");
                tasks.record_success(TaskKind::KeyRotation, self.context.now());
            }
            Err(fault) => {
                let fault = fault.one_line();
                tracing::warn!(
                    fault,
                    "could not replace the cluster key; former candidates still know it"
                );
                tasks.record_failure(TaskKind::KeyRotation, fault);
            }
        }
    }

    /// Records a round without a step, which also happens if a candidate never takes its role.
    /// Candidates that are down have findings of their own.
    fn record_outcome(&self, state: &ClusterState, members: &Membership) {
        let context = &self.context;
        let wanted = state.desired_members(context.config.node, &context.requests.snapshot());
        for node in wanted.into_iter().filter(|node| context.reaches(*node)) {
            let missing = if !members.contains(&node) {
                "the log"
            } else if context.keyless_candidates.lock().contains(&node) {
                "the cluster key"
            } else {
                continue;
            };
            let reason = format!("node {} does not have {missing}", state.name_of_node(node));
            return context.tasks.record_failure(TaskKind::Membership, reason);
        }
        context.tasks.record_success(TaskKind::Membership, context.now());
    }

    /// Records which candidates lack the cluster key. As the master, they could not unseal secrets.
    async fn update_keyless_candidates(&mut self, state: &ClusterState) {
        let current = state.trust.key_generation;
        let has_own_key = match self.own_key {
            Some((generation, has_key)) if generation == current => has_key,
            _ => {
                let probe = |keys: &dyn CertificateSigner, state: &ClusterState| {
                    keys.cluster_key(state).map(drop)
                };
                let has_key =
                    self.context.with_signer("look for the cluster key", probe).await.is_ok();
                self.own_key = Some((current, has_key));
                has_key
            }
        };
        let lacks_key =
            |request: &LastRequest| request.reply.is_some_and(|reply| reply.lacks_key(current));
        let needs_key = |uuid| {
            state
                .nodes
                .get(uuid)
                .is_some_and(|node| node.should_be_raft_member() && !node.is_witness())
        };
        let candidates = self.last_requests.iter().filter(|(node, _)| needs_key(*node));
        let others = candidates.filter(|(_, request)| lacks_key(request)).map(|(node, _)| *node);
        let local_node = (!has_own_key).then_some(self.context.config.node);
        let keyless = others.chain(local_node).collect();
        *self.context.keyless_candidates.lock() = keyless;
    }

    /// Tells nodes that were removed while they were down to leave, once they reconnect.
    fn notify_removed_nodes(&self, state: &ClusterState) {
        let Some(link) = self.context.system.link() else { return };
        for peer in link.peers() {
            let node = NodeUuid::from(peer.node);
            let was_removed = matches!(peer.role, Role::Candidate | Role::Node)
                && !state.nodes.contains_key(&node)
                && state.trust.revoked.contains_key(&node.into());
            if was_removed {
                let agent = self.context.system.remote::<LeaveCluster>(peer.node, node_path(node));
                // Sent again in every round until the node has left.
                drop(agent.tell(LeaveCluster { term: self.context.term }));
            }
        }
    }

    /// Concurrently sends `FollowMaster` to all nodes whose status is unknown or outdated.
    async fn poll_nodes(&mut self, state: &ClusterState, members: &Membership) {
        let leader = self.context.config.node;
        let requests = self.context.requests.snapshot();
        let wanted = state.desired_members(leader, &requests);
        self.last_requests
            .retain(|node, _| state.nodes.get(node).is_some_and(|node| !node.offline));
        let Some(master) = state.nodes.get(&leader) else { return };
        let revocations = state.revocation_list();
        // All nodes share one `Arc`, so the list is compared once and not for each node.
        if *self.revocations != revocations {
            self.revocations = Arc::new(revocations);
        }
        let revocations = Arc::clone(&self.revocations);
        let mut pending = FuturesUnordered::new();
        // A node that is leaving the cluster discards its state anyway.
        let should_poll = |node: &&Arc<Node>| {
            node.uuid != leader && !node.offline && !requests.leaving.contains(&node.uuid)
        };
        for node in state.nodes.values().filter(should_poll) {
            // A current Raft member must not be told to discard the log.
            let hold = wanted.contains(&node.uuid) || members.contains(&node.uuid);
            let has_current_data = self.last_requests.get(&node.uuid).is_some_and(|last| {
                Arc::ptr_eq(&last.revocations, &revocations) && last.address == node.address
            });
            if has_current_data && self.is_up_to_date(node, hold, members, state) {
                continue;
            }
            let message = FollowMaster {
                term: self.context.term,
                master: leader,
                address: master.address.clone(),
                own_address: node.address.clone(),
                is_raft_member: hold,
                revocations: revocations.as_ref().clone(),
            };
            let system = &self.context.system;
            let uuid = node.uuid;
            let address = node.address.clone();
            let agent = system.remote::<FollowMaster>(uuid.into(), node_path(uuid));
            pending.push(
                async move { (uuid, hold, address, agent.ask(message, REPLY_TIMEOUT).await) },
            );
        }
        self.publish_roles();
        // Publish each reply at once: a job may wait for one node while another is down.
        while let Some((node, hold, address, answer)) = pending.next().await {
            let has_failed = matches!(
                answer,
                Ok(Err(_)) | Err(AskError::NotDelivered(NotDelivered::Forbidden { .. }))
            );
            let reply = self.read_answer(node, answer).await;
            let reply = reply.filter(|reply| !reply.is_changing);
            let revocations = Arc::clone(&revocations);
            let answered_at = Instant::now();
            self.last_requests.insert(
                node,
                LastRequest {
                    answered_at,
                    hold_log: hold,
                    address,
                    revocations,
                    reply,
                    has_failed,
                },
            );
            self.context.requests.publish_role(node, reply);
        }
    }

    fn publish_roles(&self) {
        let roles =
            self.last_requests.iter().filter_map(|(node, request)| Some((*node, request.reply?)));
        self.context.requests.publish_roles(roles.collect());
    }

    async fn read_answer(
        &self,
        node: NodeUuid,
        answer: Result<Result<MembershipStatus, Fault>, AskError>,
    ) -> Option<MembershipStatus> {
        match answer {
            Ok(Ok(held)) => Some(held),
            Ok(Err(fault)) => {
                tracing::warn!(
                    %node,
                    fault = fault.one_line(),
                    "a node failed to change its role in the log"
                );
                None
            }
            Err(AskError::NotDelivered(NotDelivered::Forbidden { .. })) => {
                // The node does not regard this node as a candidate, so one of the two may have
                // missed a recovery.
                self.context.store.compare_generation(node).await;
                None
            }
            Err(_) => None,
        }
    }

    /// Whether polling the node again now would yield nothing new.
    fn is_up_to_date(
        &self,
        node: &Node,
        hold: bool,
        members: &Membership,
        state: &ClusterState,
    ) -> bool {
        let Some(request) =
            self.last_requests.get(&node.uuid).filter(|request| request.hold_log == hold)
        else {
            return false;
        };
        let current = state.trust.key_generation;
        let needs_key = hold && !node.is_witness();
        let lacks_key = |reply: MembershipStatus| needs_key && reply.lacks_key(current);
        if request.reply.is_some_and(lacks_key) && members.voters.contains(&node.uuid) {
            return request.answered_at.elapsed() < RETRY_DELAY;
        }
        let is_complete =
            |reply: MembershipStatus| reply.is_raft_member == hold && !lacks_key(reply);
        let settled = request.reply.is_some_and(is_complete) || members.voters.contains(&node.uuid);
        (settled && request.reply.is_some())
            || request.answered_at.elapsed() < self.retry_delay(node, request)
    }

    /// The delay before a node is polled again. A connected node is polled again soon, even if its
    /// change of role lost a reply. A disconnected node is probably powered off.
    fn retry_delay(&self, node: &Node, request: &LastRequest) -> Duration {
        let link = self.context.system.link();
        let is_connected = link.is_some_and(|link| link.is_connected(node.uuid.into()));
        if is_connected && !request.has_failed { POLL_INTERVAL } else { RETRY_DELAY }
    }

    async fn execute(&self, step: &MembershipStep) -> Result<(), Fault> {
        let store = &self.context.store;
        let attempted = "change which nodes hold the log";
        let failed =
            |error| Fault::from_error(FaultCode::TempInsufficientResources, attempted, &error);
        match step {
            MembershipStep::AddLearner(node) => {
                store.add_learner(*node, CHANGE_TIMEOUT).await.map_err(failed)?;
                tracing::info!(%node, "a node now holds the log");
            }
            MembershipStep::SetVoters(voters) => {
                store.change_voters(voters.clone(), CHANGE_TIMEOUT).await.map_err(failed)?;
                tracing::info!(n_voters = voters.len(), "the voters have changed");
            }
            MembershipStep::RemoveLearner(node) => {
                store.remove_learner(*node, CHANGE_TIMEOUT).await.map_err(failed)?;
                tracing::info!(%node, "a node no longer holds the log");
                // The removed node still has the old key.
                cluster_key::rotate(&self.context).await?;
            }
            MembershipStep::TransferLeadership(node) => {
                tracing::info!(%node, "handing the master role over to another node");
                store.transfer_leadership(*node, HANDOVER_TIMEOUT).await.map_err(failed)?;
            }
        }
        Ok(())
    }
}
