//! [`SimLink`], the implementation of [`Link`] on the simulated network.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_wire::{BootId, Envelope, FRAME_BYTES_MAX, NodeId, NotDelivered};
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep_until};

use super::SimNetwork;
use super::bulk::{self, BulkEnd};
use super::process::{Process, QueuedMessage};
use super::state::{CloseReason, NetworkState};
use crate::ask::{AskResult, AskTracker, DeadlineState, WaitingAsk, deadline_of};
use crate::bulk::{BulkAcceptor, BulkError, BulkOpen, BulkRate, BulkStream};
use crate::contract::{Link, Peer, PeerEvent, PeerTraffic};
use crate::frame::Lane;
use crate::limits::FRAME_OVERHEAD_BYTES_MAX;

/// A link over a [`SimNetwork`]. It belongs to one boot: after a crash, or when a newer boot of the
/// same node was started, it is closed for good.
#[derive(Clone)]
pub struct SimLink {
    network: SimNetwork,
    node: NodeId,
    boot: BootId,
    events: broadcast::Sender<PeerEvent>,
}

impl SimLink {
    pub(super) fn new(
        network: SimNetwork,
        node: NodeId,
        boot: BootId,
        events: broadcast::Sender<PeerEvent>,
    ) -> Self {
        Self { network, node, boot, events }
    }

    /// Runs `action` on the network state if this boot is still alive.
    fn with_state_if_alive<T>(
        &self,
        action: impl FnOnce(&mut NetworkState, Instant) -> T,
    ) -> Option<T> {
        let node = self.node;
        let boot = self.boot;
        self.network.with_state(|state, now| {
            let is_alive = state
                .processes
                .get(&node)
                .is_some_and(|process| process.boot == boot && !process.closed);
            is_alive.then(|| action(state, now))
        })
    }

    fn with_process<T>(&self, action: impl FnOnce(&mut Process) -> T) -> Option<T> {
        let node = self.node;
        self.with_state_if_alive(|state, _| state.processes.get_mut(&node).map(action)).flatten()
    }

    /// Queues a message. `begin` registers the pending ask, if the message is an ask.
    fn enqueue<T>(
        &self,
        to: NodeId,
        envelope: Envelope,
        begin: impl FnOnce(&mut NetworkState, Instant) -> Result<(Option<u64>, T), NotDelivered>,
    ) -> Result<T, NotDelivered> {
        let bytes = envelope.body.len() + FRAME_OVERHEAD_BYTES_MAX;
        if bytes > FRAME_BYTES_MAX {
            return Err(NotDelivered::TooLarge { bytes, bytes_max: FRAME_BYTES_MAX });
        }
        let from = self.node;
        let queue = |state: &mut NetworkState, now: Instant| {
            let is_up = state.is_up(from, to);
            let lane = Lane::for_envelope(&envelope, &state.config().control_kinds);
            let known = state
                .processes
                .get(&from)
                .and_then(|process| process.peer_states.get(&to))
                .is_some_and(|peer_state| !peer_state.addrs.is_empty());
            if to == from || !(known || is_up) {
                let reason = "it is not known and not connected".to_owned();
                return Err(NotDelivered::Unreachable { node: to.to_string(), reason });
            }
            let (ask, output) = begin(state, now)?;
            let deadline = deadline_of(&envelope, now);
            let process = state.processes.get_mut(&from).expect("checked to be alive");
            process.enqueue(to, QueuedMessage { ask, lane, envelope, deadline }, now)?;
            if is_up {
                state.flush(from, to, now);
            } else {
                state.ensure_dialing(from, to, now);
            }
            Ok(output)
        };
        let stopped = || NotDelivered::Stopped("the link is closed".to_owned());
        self.with_state_if_alive(queue).ok_or_else(stopped)?
    }
}

impl Link for SimLink {
    fn this_node(&self) -> NodeId {
        self.node
    }

    fn boot(&self) -> BootId {
        self.boot
    }

    fn add_peer(&self, node: NodeId, addrs: Vec<SocketAddr>) {
        let from = self.node;
        self.with_state_if_alive(|state, _| {
            if let Some(process) = state.processes.get_mut(&from) {
                process.peer_states.entry(node).or_default().addrs = addrs;
            }
        });
    }

    fn remove_peer(&self, node: NodeId) {
        let from = self.node;
        self.with_state_if_alive(|state, now| state.forget(from, node, now));
    }

    fn tell(&self, to: NodeId, envelope: Envelope) -> Result<(), NotDelivered> {
        self.enqueue(to, envelope, |_, _| Ok((None, ())))
    }

    fn ask(&self, to: NodeId, envelope: Envelope) -> BoxFuture<'static, AskResult> {
        let from = self.node;
        let timeout_ms = envelope.deadline_ms;
        let queued = self.enqueue(to, envelope, |state, now| {
            let deadline = now + Duration::from_millis(u64::from(timeout_ms));
            let process = state.processes.get_mut(&from).expect("checked to be alive");
            let (id, outcome) = process.begin_ask(to, deadline)?;
            Ok((Some(id), (id, outcome, deadline)))
        });
        match queued {
            Ok((id, wait_for_outcome, deadline)) => {
                let tracker = Arc::new(self.clone());
                WaitingAsk { tracker, id, wait_for_outcome, deadline }.wait_for_outcome().boxed()
            }
            Err(error) => std::future::ready(Err(error.into())).boxed(),
        }
    }

    fn events(&self) -> broadcast::Receiver<PeerEvent> {
        self.events.subscribe()
    }

    fn peers(&self) -> Vec<Peer> {
        let node = self.node;
        self.with_state_if_alive(|state, _| state.peers(node)).unwrap_or_default()
    }

    fn is_connected(&self, to: NodeId) -> bool {
        self.with_state_if_alive(|state, _| state.is_up(self.node, to)).unwrap_or_default()
    }

    fn traffic(&self) -> Vec<PeerTraffic> {
        // The simulation keeps no traffic counters.
        self.peers().into_iter().map(|peer| PeerTraffic { peer, counts: None }).collect()
    }

    fn open_bulk(
        &self,
        to: NodeId,
        open: BulkOpen,
    ) -> BoxFuture<'static, Result<BulkStream, BulkError>> {
        let here = BulkEnd { node: self.node, boot: self.boot };
        bulk::open(self.network.clone(), here, to, open).boxed()
    }

    fn accept_bulk(&self, kind: &str, acceptor: Arc<dyn BulkAcceptor>) {
        let acceptors = self.with_process(|process| process.acceptors.clone());
        if let Some(acceptors) = acceptors {
            acceptors.set(kind, acceptor);
        }
    }

    fn set_bulk_rate(&self, rate: Option<BulkRate>) {
        self.with_process(|process| process.bulk_limiter.set(rate));
    }

    fn close(&self, grace: Duration) -> BoxFuture<'static, ()> {
        let node = self.node;
        let arrived = self.with_state_if_alive(|state, now| {
            let peers: Vec<NodeId> = state.peers(node).iter().map(|peer| peer.node).collect();
            let goodbye = |to| state.close(node, to, CloseReason::Goodbye, now);
            let arrived = peers.into_iter().filter_map(goodbye).max().unwrap_or(now);
            if let Some(process) = state.processes.get_mut(&node) {
                process.fail_asks(None, "the link is closing");
                process.closed = true;
            }
            // Allow time for the acknowledgement to come back.
            (arrived + state.config().latency_max).min(now + grace)
        });
        let network = self.network.clone();
        let boot = self.boot;
        async move {
            let Some(arrived) = arrived else { return };
            sleep_until(arrived).await;
            network.remove_process(node, boot);
        }
        .boxed()
    }
}

impl AskTracker for SimLink {
    fn handle_deadline(&self, id: u64) -> DeadlineState {
        let node = self.node;
        let boot = self.boot;
        self.network.with_state(|state, _| match state.processes.get_mut(&node) {
            Some(process) if process.boot == boot => process.handle_deadline(id),
            _ => DeadlineState::Sent,
        })
    }

    fn abandon(&self, id: u64) {
        let node = self.node;
        let boot = self.boot;
        self.network.with_state(|state, _| {
            if let Some(process) =
                state.processes.get_mut(&node).filter(|process| process.boot == boot)
            {
                process.abandon(id);
            }
        });
    }
}
