//! Renews the leases of nodes, and records their expiry.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_engine::automation::LeaseTimers;
use gantry_engine::state::{ClusterState, Command, not_known_fault};
use gantry_model::config::Node;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::fencing::{FencingChange, Proof};
use gantry_model::ids::NodeUuid;
use gantry_model::lease::{Lease, LeaseChange, LeaseVerdict};
use gantry_model::messages::RenewLease;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::MasterContext;

/// The timers of one master term. No actor owns them, because a restart of that actor would forget
/// an expiry that is still on its way into the log.
#[derive(Clone)]
pub(crate) struct Leases {
    term_start: Instant,
    timers: Arc<Mutex<LeaseTimers>>,
}

impl Leases {
    /// The takeover must be committed, so that no earlier master can grant a renewal any more.
    pub(crate) fn start() -> Self {
        Self { term_start: Instant::now(), timers: Arc::default() }
    }

    pub(crate) fn expire_if_due(&self, node: NodeUuid, lease: Lease) {
        self.timers.lock().expire_if_due(node, lease, self.term_start.elapsed());
    }
}

impl MasterContext {
    pub(crate) async fn change_fencing(
        &self,
        node: NodeUuid,
        change: FencingChange,
    ) -> Result<(), Fault> {
        let deltas = vec![ConfigDelta::Fencing { node, change }];
        self.commit(Command::Config { term: self.term, deltas }).await.map(drop)
    }

    pub(crate) fn voters(&self) -> BTreeSet<NodeUuid> {
        self.store.members().voters.into_iter().flatten().collect()
    }

    /// Whether `node` is this node, or connected to it.
    pub(crate) fn reaches(&self, node: NodeUuid) -> bool {
        node == self.config.node || self.is_connected(node.into())
    }

    pub(crate) fn can_keep_leases(&self, state: &ClusterState) -> bool {
        state.can_keep_leases(&self.voters(), |node| self.reaches(node))
    }
}

pub(crate) fn find_node(state: &ClusterState, node: NodeUuid) -> Result<&Arc<Node>, Fault> {
    state.nodes.get(&node).ok_or_else(|| not_known_fault("Node", &node.to_string()))
}

/// Answers a request, after a majority has confirmed this master with an entry or a heartbeat.
pub(crate) async fn renew(
    context: MasterContext,
    request: RenewLease,
) -> Result<LeaseVerdict, Fault> {
    let Leases { term_start, timers } = &context.leases;
    timers.lock().record_request(request.node, term_start.elapsed());
    let state = context.verified_state()?;
    let node = find_node(&state, request.node)?;
    let wanted = state.wanted_lease(node).filter(|_| context.can_keep_leases(&state));
    let state = match LeaseChange::for_request(node.fencing.lease, wanted, request.watchdog) {
        Some(change) => {
            context.change_fencing(node.uuid, FencingChange::Lease(change)).await?;
            context.state_of_this_term()?
        }
        None => context.confirmed_state().await?,
    };
    Ok(timers.lock().verdict(request.node, &find_node(&state, request.node)?.fencing))
}

/// Fences the nodes whose leases have expired.
pub(crate) async fn record_expiries(context: &MasterContext) {
    let state = context.state();
    for node in state.nodes.values() {
        let expired = context.leases.timers.lock().expired_lease(node.uuid, &node.fencing);
        let Some(lease) = expired else { continue };
        let fence = FencingChange::Fence(Proof::LeaseExpired(lease.id));
        match context.change_fencing(node.uuid, fence).await {
            Ok(()) => {
                tracing::warn!(node = %node.name, "a node is fenced: its lease has expired");
            }
            Err(fault) => {
                let fault = fault.one_line();
                tracing::warn!(node = %node.name, fault, "could not record an expired lease");
            }
        }
    }
}
