//! A deterministic simulated network with virtual time and fault injection.
//!
//! To users of a [`Link`](crate::Link) it behaves like QUIC. Packet loss only causes delay, and
//! duplicates are delivered once. Data in flight during a partition arrives late or never. Peers
//! learn of a process's death through the idle timeout, its goodbye or its next boot.
//!
//! The network uses only tokio's clock and its seed. On a current-thread runtime with paused time,
//! two runs of a program with the same seed produce the same [trace](SimNetwork::trace). It does
//! not model bandwidth, certificates (roles are taken on trust) or clock skew.

mod bulk;
mod link;
mod process;
mod rng;
mod samples;
mod state;
mod trace;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use gantry_wire::{AskError, BootId, NodeId, Role};
pub use link::SimLink;
use parking_lot::Mutex;
pub use rng::SimRng;
pub use samples::MessageSample;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};
pub use trace::{SimTraffic, TRACE_EVENTS_MAX, TraceEvent, TraceKind};

use self::process::Process;
use self::state::{NetworkState, ProcessCall, ReplyRoute};
use crate::ask::deadline_of;
use crate::contract::{Inbound, PresentedCertificate};
use crate::limits::{ASK_GRACE, PEER_IDLE_TIMEOUT};
use crate::responder::{AskProgress, ReplySink, Responder, abandon_ask, expire};

/// How the simulated network behaves.
#[derive(Clone, Debug)]
pub struct SimConfig {
    /// Minimum one-way latency of a packet.
    pub latency_min: Duration,
    /// Maximum one-way latency of a packet.
    pub latency_max: Duration,
    /// Lost packets per thousand. They arrive late, because QUIC would retransmit them.
    pub loss_per_mille: u16,
    /// Duplicated packets per thousand. They are delivered once, as in QUIC.
    pub duplicate_per_mille: u16,
    /// How long a peer may send nothing before it counts as silent.
    pub idle_timeout: Duration,
    /// Kinds of actors whose messages take the control lane.
    pub control_kinds: Vec<String>,
    /// Whether to collect [`SimNetwork::message_samples`].
    pub keeps_samples: bool,
}

impl Default for SimConfig {
    /// A quiet LAN.
    fn default() -> Self {
        Self {
            latency_min: Duration::from_micros(100),
            latency_max: Duration::from_micros(500),
            loss_per_mille: 0,
            duplicate_per_mille: 0,
            idle_timeout: PEER_IDLE_TIMEOUT,
            control_kinds: Vec::new(),
            keeps_samples: false,
        }
    }
}

/// A simulated network. Clones are the same network.
#[derive(Clone)]
pub struct SimNetwork(Arc<Shared>);

struct Shared {
    state: Mutex<NetworkState>,
    /// Notified when the time of the next scheduled event changes.
    changed: Arc<Notify>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Wake the driver, so that it sees that the network is gone and exits.
        self.changed.notify_one();
    }
}

impl SimNetwork {
    /// Makes a network and starts its driver on the current runtime.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn new(seed: u64, config: SimConfig) -> Self {
        let changed = Arc::new(Notify::new());
        let state = Mutex::new(NetworkState::new(seed, config, Instant::now()));
        let shared = Arc::new(Shared { state, changed: changed.clone() });
        drop(gantry_tasks::spawn_once(drive(Arc::downgrade(&shared), changed)));
        Self(shared)
    }

    /// Starts a process. Kills any older boot of the node, because both would have one address.
    #[must_use]
    pub fn start(
        &self,
        node: NodeId,
        role: Role,
        boot: BootId,
        inbound: Arc<dyn Inbound>,
    ) -> SimLink {
        let events = self.with_state(|state, now| {
            let process = Process::new(node, boot, role, state.addr(node), inbound);
            let events = process.events.clone();
            state.start(process, now);
            events
        });
        SimLink::new(self.clone(), node, boot, events)
    }

    /// Sets the certificate that a process presents. The default has the newest possible revision.
    pub fn set_certificate(&self, node: NodeId, certificate: PresentedCertificate) {
        self.with_state(|state, _| state.set_certificate(node, certificate));
    }

    /// Gives a running node another role. As after a new certificate, it reopens its connections to
    /// other nodes, and keeps those of clients and its bulk transfers.
    pub fn change_role(&self, node: NodeId, role: Role) {
        self.with_state(|state, now| state.change_role(node, role, now));
    }

    /// Sets the one-way latency of all packets that are sent from now on.
    pub fn set_latency(&self, latency: Duration) {
        self.with_state(|state, _| {
            state.config.latency_min = latency;
            state.config.latency_max = latency;
        });
    }

    /// The address of a node, the same at every boot.
    #[must_use]
    pub fn addr(&self, node: NodeId) -> SocketAddr {
        self.with_state(|state, _| state.addr(node))
    }

    /// Kills a process without a goodbye. Its work stops, but messages already sent still arrive.
    pub fn crash(&self, node: NodeId) {
        self.with_state(|state, now| state.crash(node, now));
    }

    /// Blocks traffic between two nodes in both directions.
    pub fn partition(&self, a: NodeId, b: NodeId) {
        self.with_state(|state, now| state.partition(a, b, now));
    }

    /// Blocks traffic from `from` to `to` only. Neither node can open a new connection to the
    /// other, because a handshake needs both directions.
    pub fn partition_one_way(&self, from: NodeId, to: NodeId) {
        self.with_state(|state, now| state.partition_one_way(from, to, now));
    }

    /// Ends a partition between two nodes.
    pub fn heal(&self, a: NodeId, b: NodeId) {
        self.with_state(|state, now| state.heal(a, b, now));
    }

    /// Blocks all traffic to and from a node, as with a pulled cable or a suspended process.
    pub fn isolate(&self, node: NodeId) {
        self.with_state(|state, now| state.isolate(node, now));
    }

    /// Ends a node's isolation. Partitions remain in place.
    pub fn rejoin(&self, node: NodeId) {
        self.with_state(|state, now| state.rejoin(node, now));
    }

    /// The events so far, limited to the first [`TRACE_EVENTS_MAX`].
    #[must_use]
    pub fn trace(&self) -> Vec<TraceEvent> {
        self.with_state(|state, _| state.trace.events())
    }

    /// One message and reply for each wire name, if [`SimConfig::keeps_samples`] is set.
    #[must_use]
    pub fn message_samples(&self) -> std::collections::BTreeMap<String, MessageSample> {
        self.with_state(|state, _| state.samples.by_name.clone())
    }

    /// A digest of all events, without a limit. Two runs with the same seed have the same digest.
    #[must_use]
    pub fn trace_digest(&self) -> [u8; 32] {
        self.with_state(|state, _| state.trace.digest())
    }

    /// What a node has sent and received so far.
    #[must_use]
    pub fn traffic_of(&self, node: NodeId) -> SimTraffic {
        self.with_state(|state, _| state.trace.traffic_of(node))
    }

    /// Removes a process that has finished its graceful shutdown.
    fn remove_process(&self, node: NodeId, boot: BootId) {
        self.with_state(|state, now| {
            if state.processes.get(&node).is_some_and(|process| process.boot == boot) {
                state.crash(node, now);
            }
        });
    }

    fn with_state<T>(&self, action: impl FnOnce(&mut NetworkState, Instant) -> T) -> T {
        let mut state = self.0.state.lock();
        let before = state.next_event_time();
        let result = action(&mut state, Instant::now());
        if state.next_event_time() != before {
            self.0.changed.notify_one();
        }
        result
    }
}

/// An inbound ask in progress in a simulated process.
struct SimAsk {
    stage: AskProgress,
    network: Weak<Shared>,
    route: Mutex<Option<(ReplyRoute, oneshot::Sender<()>)>>,
}

impl SimAsk {
    fn new(network: &SimNetwork, route: ReplyRoute) -> (Self, oneshot::Receiver<()>) {
        let (answered_tx, answered) = oneshot::channel();
        let network = Arc::downgrade(&network.0);
        let route = Mutex::new(Some((route, answered_tx)));
        (Self { stage: AskProgress::default(), network, route }, answered)
    }

    fn take(&self) -> Option<ReplyRoute> {
        self.route.lock().take().map(|(route, _)| route)
    }
}

impl ReplySink for SimAsk {
    fn progress(&self) -> &AskProgress {
        &self.stage
    }

    fn send_result(&self, result: Result<Bytes, AskError>) {
        let Some(route) = self.take() else { return };
        // A dead process sends nothing, not even the error for a dropped answer.
        if route.killed.is_cancelled() {
            return;
        }
        if let Some(network) = self.network.upgrade().map(SimNetwork) {
            network.with_state(|state, now| state.reply(route, result, now));
        }
    }

    fn discard(&self) {
        drop(self.take());
    }
}

/// Processes scheduled events at their due times until the network is dropped.
async fn drive(shared: Weak<Shared>, changed: Arc<Notify>) {
    loop {
        let Some(network) = shared.upgrade().map(SimNetwork) else { return };
        let now = Instant::now();
        let step = network.with_state(|state, _| state.step(now));
        if let Some(call) = step {
            if let Some(call) = call {
                call_into_process(&network, call);
                // Let the tasks that the call woke run first, even with zero latency.
                drop(network);
                tokio::task::yield_now().await;
            }
            continue;
        }
        let next = network.with_state(|state, _| state.next_event_time());
        drop(network);
        match next {
            None => changed.notified().await,
            Some(at) => tokio::select! {
                biased;
                () = changed.notified() => {}
                () = sleep_until(at) => {}
            },
        }
    }
}

fn call_into_process(network: &SimNetwork, call: ProcessCall) {
    match call {
        ProcessCall::Tell { inbound, from, envelope } => {
            let to = envelope.to.clone();
            let message = envelope.message.clone();
            if let Err(reason) = inbound.tell(&from, envelope) {
                tracing::debug!(peer = %from.node, %to, %message, %reason, "tell not accepted");
            }
        }
        ProcessCall::Ask { inbound, from, envelope, route } => {
            let deadline = deadline_of(&envelope, Instant::now());
            let life = route.killed.clone();
            let (ask, answered) = SimAsk::new(network, route);
            let ask = Arc::new(ask);
            inbound.ask(&from, envelope, Responder::new(ask.clone()));
            drop(gantry_tasks::spawn_once(async move {
                let enforce_deadline = async {
                    sleep_until(deadline).await;
                    expire(ask.as_ref());
                    sleep_until(deadline + ASK_GRACE).await;
                    abandon_ask(ask.as_ref());
                };
                tokio::select! {
                    biased;
                    () = life.cancelled() => {}
                    // The ask was answered or silenced, so the deadline no longer matters.
                    _ = answered => {}
                    () = enforce_deadline => {}
                }
            }));
        }
    }
}
