//! What jobs and commands want of the holders of the log for the moment, and waiting for it.
//!
//! Shared by them and by the duty for the holders ([`crate::reconcilers::membership`]), which
//! alone does it. Lasts as long as the reign: the next leader is asked again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use gantry_engine::state::{ClusterState, HolderRequests, n_voters};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::FAILOVER_WAIT;
use gantry_store::{Leadership, StoreError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::context::MasterContext;
use crate::reconcilers::membership::{holds, membership};

/// How often it is looked whether a wish has come true. A look reads a few words in memory; higher
/// keeps a job waiting that long for nothing.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// How long a node that is to leave may go on holding the log. A change of voters needs a majority;
/// without one nothing else is done either.
const RELEASE: Duration = Duration::from_secs(60);

/// How long a job waits until the log is with those whom the flags name. A node that is to hold it
/// starts its actors anew and gets a snapshot; one that is off would be waited for in vain.
const FOLLOW: Duration = Duration::from_secs(30);

/// The requests of one reign.
#[derive(Clone, Default)]
pub(crate) struct Requests {
    now: Arc<Mutex<HolderRequests>>,
    changed: Arc<Notify>,
    /// Whether a node holds the log, by its own latest answer. One that restarts is left out.
    confirmed: Arc<Mutex<BTreeMap<NodeUuid, bool>>>,
}

impl Requests {
    pub(crate) fn all(&self) -> HolderRequests {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Ends when there is another wish, or something else to look at.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Tells waiting jobs which nodes have said that they hold the log, or that they do not.
    pub(crate) fn publish_roles(&self, holds_log: BTreeMap<NodeUuid, bool>) {
        *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner) = holds_log;
    }

    /// The same for one node. `None` means that it has not answered.
    pub(crate) fn publish_role(&self, node: NodeUuid, holds_log: Option<bool>) {
        let mut confirmed = self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        match holds_log {
            Some(holds_log) => confirmed.insert(node, holds_log),
            None => confirmed.remove(&node),
        };
    }

    fn has_confirmed(&self, node: NodeUuid, holds_log: bool) -> bool {
        self.confirmed.lock().unwrap_or_else(PoisonError::into_inner).get(&node) == Some(&holds_log)
    }

    fn change(&self, change: impl FnOnce(&mut HolderRequests)) {
        change(&mut self.now.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_waiters();
    }
}

/// Looks again and again whether something is so, until a time.
pub(crate) async fn becomes(is_so: impl Fn() -> bool, within: Duration) -> bool {
    let until = Instant::now() + within;
    while !is_so() {
        if Instant::now() >= until {
            return false;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    true
}

/// Waits until a node that is about to leave does not hold the log: its disks are then needed for
/// nothing.
pub(crate) async fn release(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let is_out = || holds(context, node) == Some(false);
    context.requests.change(|requests| {
        requests.leaving.insert(node);
    });
    if becomes(is_out, RELEASE).await {
        return Ok(());
    }
    context.requests.change(|requests| {
        requests.leaving.remove(&node);
    });
    let name = context.state().name_of_node(node);
    let text = format!("node {name} still holds the log: no majority has confirmed its removal");
    Err(Fault::new(FaultCode::TempInsufficientResources, text).retry_later())
}

/// Whether a holder of the log votes, or no further voter is to be expected.
fn has_its_vote(context: &MasterContext, node: NodeUuid) -> bool {
    let state = context.state();
    let members = membership(&context.store.committed_members());
    let reachable = members.learners.iter().filter(|node| context.is_connected((**node).into()));
    let able = members.voters.iter().chain(reachable);
    let (witnesses, candidates): (Vec<&NodeUuid>, Vec<&NodeUuid>) =
        able.partition(|node| state.is_witness(node));
    let n_wanted = n_voters(candidates.len() + witnesses.len().min(1));
    !members.is_joint && (members.voters.contains(&node) || members.voters.len() >= n_wanted)
}

/// Waits until the log has followed the flags of a node, and with `in_service` the node itself too.
pub(crate) async fn await_holder(
    context: &MasterContext,
    node: NodeUuid,
    in_service: bool,
) -> Result<(), Fault> {
    await_membership(context, node).await?;
    if in_service { await_restart(context, node).await } else { Ok(()) }
}

fn is_down(context: &MasterContext, node: NodeUuid) -> bool {
    !context.is_connected(node.into()) && context.absences.is_down(node.into())
}

/// A node restarts its actors for a new role. Until it has reported again, jobs that need it would
/// fail, and lists would show its instances as down.
async fn await_restart(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let is_online = context.state().nodes.get(&node).is_some_and(|node| !node.offline);
    if !is_online || node == context.config.node {
        return Ok(());
    }
    let is_in_service = || {
        let wanted = context.state().is_to_hold(node, &context.requests.all());
        let peers = context.system.link().map(|link| link.peers()).unwrap_or_default();
        let peer = peers.iter().find(|peer| peer.node == node.into());
        context.requests.has_confirmed(node, wanted)
            && peer.is_some_and(|peer| context.absences.has_reported(peer.node, peer.boot))
    };
    if becomes(|| is_in_service() || is_down(context, node), FOLLOW).await && is_in_service() {
        return Ok(());
    }
    let text = "the node will take its new role as soon as it responds: check `gnt-node list`";
    Err(Fault::new(FaultCode::TempInsufficientResources, text).retry_later())
}

/// Waits until a node holds the log, or does not, as the flags say. A node that is to vote does so
/// by then, so that the next one can be switched off.
async fn await_membership(context: &MasterContext, node: NodeUuid) -> Result<(), Fault> {
    let wanted = || context.state().is_to_hold(node, &context.requests.all());
    let is_so =
        || holds(context, node) == Some(wanted()) && (!wanted() || has_its_vote(context, node));
    context.requests.changed.notify_waiters();
    if becomes(|| is_so() || (wanted() && is_down(context, node)), FOLLOW).await && is_so() {
        return Ok(());
    }
    let text = match wanted() {
        true if holds(context, node) == Some(true) => {
            "it does not vote yet: check `gnt-cluster info` before you switch another node off"
        }
        true => "the node will receive the log as soon as it responds",
        false => "it still holds the log: do not switch it off yet",
    };
    Err(Fault::new(FaultCode::TempInsufficientResources, text).retry_later())
}

/// Hands leadership to a candidate; ends when this node leads no more, or it could not be done.
///
/// # Errors
/// When the node is no candidate, or does not take over in time. Nothing has changed then.
pub(crate) async fn hand_over(context: &MasterContext, to: NodeUuid) -> Result<(), Fault> {
    may_lead(&context.state(), to)?;
    context.requests.change(|requests| requests.next = Some(to));
    let leadership = context.store.leadership();
    let is_over = || *leadership.borrow() != Leadership::Leader;
    if becomes(is_over, FAILOVER_WAIT).await {
        return Ok(());
    }
    // Somebody may want another one meanwhile.
    context.requests.change(|requests| requests.next = requests.next.filter(|next| *next != to));
    let name = context.state().name_of_node(to);
    let why = match context.store.check_fit_to_lead(to) {
        Err(StoreError::NotFit { reason, .. }) => reason,
        Err(_) | Ok(()) => "it was not elected",
    };
    let seconds = FAILOVER_WAIT.as_secs();
    let text = format!("node {name} has not taken over within {seconds} seconds: {why}");
    Err(Fault::new(FaultCode::EnvironmentError, text))
}

/// In Ganeti's words (P81).
fn may_lead(state: &ClusterState, node: NodeUuid) -> Result<(), Fault> {
    if state.may_lead(node, &HolderRequests::default()) {
        return Ok(());
    }
    if !state.nodes.contains_key(&node) {
        return Err(Fault::new(FaultCode::UnknownEntity, format!("node {node} does not exist")));
    }
    let candidates = state.node_names.iter().filter(|(_, node)| {
        Some(**node) != state.master && state.may_lead(**node, &HolderRequests::default())
    });
    let names: Vec<&str> = candidates.map(|(name, _)| name.as_str()).collect();
    let text = format!(
        "This node is not among the nodes marked as master candidates. Only these nodes can \
         become masters. Current list of master candidates is:\n{}",
        names.join("\n")
    );
    Err(Fault::new(FaultCode::WrongState, text))
}
