//! Pending requests of jobs and commands for Raft membership changes, and ways to wait for them.
//!
//! The membership reconciler ([`crate::reconcilers::membership`]) executes the requests. They last
//! only for one master term and must be repeated to the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{ClusterState, MembershipRequests, n_voters};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{MASTER_FAILOVER_TIMEOUT, MembershipStatus};
use gantry_store::{Leadership, StoreError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::context::MasterContext;
use crate::reconcilers::membership::{is_raft_member, membership_from_repr};

/// How often a waiting job checks its condition. Each poll only reads a few words of memory. A
/// higher value needlessly delays jobs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for removing a leaving node from the Raft group. Changing the voters needs a majority,
/// and without one nothing else works either.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a job waits for the membership to match the node flags. A new member receives a
/// snapshot and the cluster key. For a dead node, waiting longer would not help.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The membership requests of one master term.
#[derive(Clone, Default)]
pub(crate) struct SharedRequests {
    pending: Arc<Mutex<MembershipRequests>>,
    changed: Arc<Notify>,
    /// The latest reply of each node. Omits the nodes that are changing their role.
    confirmed: Arc<Mutex<BTreeMap<NodeUuid, MembershipStatus>>>,
}

impl SharedRequests {
    pub(crate) fn snapshot(&self) -> MembershipRequests {
        self.pending.lock().clone()
    }

    /// Completes when the requests change or a job wakes the reconciler.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Publishes for waiting jobs what each node has reported about its role.
    pub(crate) fn publish_roles(&self, roles: BTreeMap<NodeUuid, MembershipStatus>) {
        *self.confirmed.lock() = roles;
    }

    /// Publishes the role of one node. `None` means that it has not answered.
    pub(crate) fn publish_role(&self, node: NodeUuid, status: Option<MembershipStatus>) {
        let mut confirmed = self.confirmed.lock();
        match status {
            Some(status) => confirmed.insert(node, status),
            None => confirmed.remove(&node),
        };
    }

    /// Whether a node has confirmed the role that it should have. A candidate also needs the
    /// cluster key, without which it cannot become the master.
    fn has_confirmed(&self, state: &ClusterState, node: NodeUuid) -> bool {
        let Some(status) = self.confirmed.lock().get(&node).copied() else { return false };
        let lacks_key = !state.is_witness(&node) && status.lacks_key(state.trust.key_generation);
        status.is_raft_member == state.should_be_member(node, &self.snapshot()) && !lacks_key
    }

    fn change(&self, change: impl FnOnce(&mut MembershipRequests)) {
        change(&mut self.pending.lock());
        self.changed.notify_waiters();
    }
}

/// Polls until `condition` is true. Returns false if `timeout` elapses first.
pub(crate) async fn poll_until(condition: impl Fn() -> bool, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Waits until a leaving node is no longer a Raft member, so that its log can be discarded.
pub(crate) async fn remove_from_raft(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let is_removed = || is_raft_member(context, node) == Some(false);
    context.requests.change(|requests| {
        requests.leaving.insert(node);
    });
    if poll_until(is_removed, RELEASE_TIMEOUT).await {
        return Ok(());
    }
    context.requests.change(|requests| {
        requests.leaving.remove(&node);
    });
    let name = context.state().name_of_node(node);
    let text = format!("node {name} still holds the log: no majority has confirmed its removal");
    Err(Fault::new(FaultCode::TempInsufficientResources, text).into_retryable())
}

/// Whether a Raft member is a voter, or the cluster already has all the voters that it can get.
fn is_voting_settled(context: &MasterContext, node: NodeUuid) -> bool {
    let state = context.state();
    let members = membership_from_repr(&context.store.committed_members());
    let reachable = members.learners.iter().filter(|node| context.is_connected((**node).into()));
    let eligible = members.voters.iter().chain(reachable);
    let (witnesses, candidates): (Vec<&NodeUuid>, Vec<&NodeUuid>) =
        eligible.partition(|node| state.is_witness(node));
    let n_wanted = n_voters(candidates.len() + witnesses.len().min(1));
    !members.is_joint && (members.voters.contains(&node) || members.voters.len() >= n_wanted)
}

/// Waits until the Raft membership matches a node's flags. With `in_service`, also waits until the
/// node has taken its new role.
pub(crate) async fn await_role_change(
    context: &MasterContext,
    node: NodeUuid,
    in_service: bool,
) -> Result<(), Fault> {
    await_membership(context, node).await?;
    if in_service {
        await_in_service(context, node).await?;
        await_complete_log(context, node).await?;
    }
    Ok(())
}

/// Waits until a new learner has the whole log, so that it could get a vote and take over at once.
async fn await_complete_log(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    if !context.store.members().learners.contains(&node) {
        return Ok(());
    }
    let deadline = Instant::now() + ROLE_CHANGE_TIMEOUT;
    context.store.wait_for_complete_log(node, deadline).await.map_err(|error| {
        let text = "the node is still receiving the log";
        Fault::from_error(FaultCode::TempInsufficientResources, text, &error).into_retryable()
    })
}

fn is_down(context: &MasterContext, node: NodeUuid) -> bool {
    !context.is_connected(node.into()) && context.down_nodes.is_down(node.into())
}

/// Waits until a node has taken its new role and has reported over its new connection. Until then,
/// lists would show its instances as down.
async fn await_in_service(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let is_online = context.state().nodes.get(&node).is_some_and(|node| !node.offline);
    if !is_online || node == context.config.node {
        return Ok(());
    }
    let is_in_service = || {
        let peers = context.system.link().map(|link| link.peers()).unwrap_or_default();
        let peer = peers.iter().find(|peer| peer.node == node.into());
        context.requests.has_confirmed(&context.state(), node)
            && peer.is_some_and(|peer| context.down_nodes.has_reported(peer.node, peer.boot))
    };
    if poll_until(|| is_in_service() || is_down(context, node), ROLE_CHANGE_TIMEOUT).await
        && is_in_service()
    {
        return Ok(());
    }
    let text = "the node will take its new role as soon as it responds: check `gnt-node list`";
    Err(Fault::new(FaultCode::TempInsufficientResources, text).into_retryable())
}

/// Waits until a node has joined or left the Raft group, as its flags require. A future voter has
/// its vote by then, so that the next node can be switched off.
async fn await_membership(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let should_be_member = || context.state().should_be_member(node, &context.requests.snapshot());
    let is_done = || {
        is_raft_member(context, node) == Some(should_be_member())
            && (!should_be_member() || is_voting_settled(context, node))
    };
    context.requests.changed.notify_waiters();
    if poll_until(
        || is_done() || (should_be_member() && is_down(context, node)),
        ROLE_CHANGE_TIMEOUT,
    )
    .await
        && is_done()
    {
        return Ok(());
    }
    let text = if !should_be_member() {
        "it still holds the log: do not switch it off yet"
    } else if is_raft_member(context, node) == Some(true) {
        "it does not vote yet: check `gnt-cluster info` before you switch another node off"
    } else {
        "the node will receive the log as soon as it responds"
    };
    Err(Fault::new(FaultCode::TempInsufficientResources, text).into_retryable())
}

/// Transfers leadership to a candidate and waits until this node is no longer the leader.
///
/// # Errors
/// `UnknownEntity` or `WrongState` if the node is not a master candidate, `EnvironmentError` if it
/// does not take over in time. Nothing has changed then.
pub(crate) async fn hand_over(context: &MasterContext, to: NodeUuid) -> Result<(), Fault> {
    check_may_lead(&context.state(), to)?;
    context.requests.change(|requests| requests.next_leader = Some(to));
    let leadership = context.store.leadership();
    let has_stepped_down = || *leadership.borrow() != Leadership::Leader;
    if poll_until(has_stepped_down, MASTER_FAILOVER_TIMEOUT).await {
        return Ok(());
    }
    // Keep a request for a different node that has arrived meanwhile.
    context
        .requests
        .change(|requests| requests.next_leader = requests.next_leader.filter(|next| *next != to));
    let name = context.state().name_of_node(to);
    let reason = match context.store.check_can_lead(to) {
        Err(StoreError::NotEligible { reason, .. }) => reason,
        Err(_) | Ok(()) => "it was not elected",
    };
    let seconds = MASTER_FAILOVER_TIMEOUT.as_secs();
    let text = format!("node {name} has not taken over within {seconds} seconds: {reason}");
    Err(Fault::new(FaultCode::EnvironmentError, text))
}

/// Checks that a node may become the master. With other candidates, the error is Ganeti's.
fn check_may_lead(state: &ClusterState, node: NodeUuid) -> Result<(), Fault> {
    if state.may_lead(node, &MembershipRequests::default()) {
        return Ok(());
    }
    if !state.nodes.contains_key(&node) {
        return Err(Fault::new(FaultCode::UnknownEntity, format!("node {node} does not exist")));
    }
    let candidates = state.node_names.iter().filter(|(_, node)| {
        Some(**node) != state.master && state.may_lead(**node, &MembershipRequests::default())
    });
    let names: Vec<&str> = candidates.map(|(name, _)| name.as_str()).collect();
    let advice = if names.is_empty() {
        "No other node can take over now; `gnt-node modify --master-candidate yes` promotes one."
            .to_owned()
    } else {
        format!("Current list of master candidates is:\n{}", names.join("\n"))
    };
    let text = format!(
        "This node is not among the nodes marked as master candidates. Only these nodes can \
         become masters. {advice}"
    );
    Err(Fault::new(FaultCode::WrongState, text))
}
