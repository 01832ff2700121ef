//! Admission control for handshakes. Anyone can start a handshake without a certificate, and each
//! one costs CPU time and memory.
//!
//! Known nodes, recognized by their source address, have a reserved pool of slots. All other peers
//! share a second pool, divided fairly by source address ([`SlotPool`]). Once a pool is partly
//! full, a peer must first validate its address with a QUIC retry, which costs the peer a round
//! trip and us nothing. If no slot is available, the attempt is ignored. The peer retransmits
//! shortly afterwards, so it gets in as soon as a slot is free.
//!
//! An admitted handshake then waits for its turn ([`Pacer`]), and so does a dial. Preferred nodes
//! have a third pool and never wait, because an election may depend on their connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use gantry_wire::NodeId;
use parking_lot::{Mutex, MutexGuard};
use quinn::Endpoint;
use tokio::time::{Instant, sleep_until};

use super::handshake::accept;
use super::hub::Hub;
use super::pacing::Pacer;
use super::slots::{Claim, Slot, SlotPool, claims_for_addr};
use crate::limits::{HANDSHAKE_SLOT_HOLD_MIN, UNVALIDATED_SHARE_DIVISOR};
use crate::log_throttle::LogThrottle;

/// The pools of handshake slots, and the addresses of known nodes.
pub(super) struct AdmissionControl {
    preferred: SlotPool,
    nodes: SlotPool,
    others: SlotPool,
    node_pacer: Pacer,
    other_pacer: Pacer,
    dial_pacer: Pacer,
    preferred_nodes: Mutex<BTreeSet<NodeId>>,
    known_nodes: Mutex<BTreeMap<SocketAddr, NodeId>>,
    ignored: Mutex<LogThrottle>,
}

/// How to handle a connection attempt.
#[derive(Debug)]
enum Decision {
    /// Start the handshake, which holds this slot.
    Accept(Slot),
    /// Send a QUIC retry to validate the peer's address.
    Retry,
    /// Ignore the attempt, because no slot is available.
    Ignore,
}

impl AdmissionControl {
    /// Creates pools of `n_slots` each for preferred nodes, other known nodes and all other peers.
    pub(super) fn new(n_slots: usize) -> Self {
        Self {
            preferred: SlotPool::new(n_slots),
            nodes: SlotPool::new(n_slots),
            others: SlotPool::new(n_slots),
            node_pacer: Pacer::default(),
            other_pacer: Pacer::default(),
            dial_pacer: Pacer::default(),
            preferred_nodes: Mutex::default(),
            known_nodes: Mutex::default(),
            ignored: Mutex::default(),
        }
    }

    /// Replaces a node's addresses. A node dials from the address on which it listens.
    pub(super) fn set_node_addrs(&self, node: NodeId, addrs: &[SocketAddr]) {
        let mut known = self.known_nodes();
        known.retain(|_, owner| *owner != node);
        known.extend(addrs.iter().map(|addr| (to_canonical(*addr), node)));
    }

    /// Replaces the set of preferred nodes.
    pub(super) fn set_preferred(&self, nodes: BTreeSet<NodeId>) {
        *self.preferred_nodes.lock() = nodes;
    }

    fn is_preferred(&self, node: NodeId) -> bool {
        self.preferred_nodes.lock().contains(&node)
    }

    /// Waits until `node` may be dialed.
    pub(super) async fn wait_to_dial(&self, node: NodeId) {
        if !self.is_preferred(node) {
            self.dial_pacer.wait_for_turn().await;
        }
    }

    /// Waits until the admitted handshake with `from` may start.
    async fn wait_to_accept(&self, from: SocketAddr) {
        let node = self.known_nodes().get(&to_canonical(from)).copied();
        match node {
            Some(node) if self.is_preferred(node) => {}
            Some(_) => self.node_pacer.wait_for_turn().await,
            None => self.other_pacer.wait_for_turn().await,
        }
    }

    fn known_nodes(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, NodeId>> {
        self.known_nodes.lock()
    }

    /// Decides how to handle a connection attempt from `from`.
    fn decide(&self, from: SocketAddr, is_validated: bool) -> Decision {
        let from = to_canonical(from);
        let node = self.known_nodes().get(&from).copied();
        let pool = match node {
            Some(node) if self.is_preferred(node) => &self.preferred,
            Some(_) => &self.nodes,
            None => &self.others,
        };
        if !is_validated && pool.is_share_used(UNVALIDATED_SHARE_DIVISOR) {
            return Decision::Retry;
        }
        let slot = match node {
            Some(node) => pool.try_acquire(&[Claim::Node(node)]),
            None => pool.try_acquire(&claims_for_addr(from.ip())),
        };
        slot.map_or(Decision::Ignore, Decision::Accept)
    }

    fn log_ignored(&self, from: SocketAddr) {
        let mut ignored = self.ignored.lock();
        if let Some(attempts) = ignored.record() {
            tracing::warn!(
                %from,
                attempts,
                "too many connection attempts at once; some are delayed"
            );
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4, so that both forms compare equal.
fn to_canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Accepts incoming connections as slots permit, until the endpoint is closed.
pub(super) async fn accept_loop(hub: Arc<Hub>, endpoint: Endpoint) {
    while let Some(incoming) = endpoint.accept().await {
        let from = incoming.remote_address();
        match hub.admission.decide(from, incoming.remote_address_validated()) {
            Decision::Accept(slot) => {
                let task_hub = hub.clone();
                let hold_until = Instant::now() + HANDSHAKE_SLOT_HOLD_MIN;
                hub.tasks.spawn(async move {
                    task_hub.admission.wait_to_accept(from).await;
                    if !accept(task_hub, incoming).await {
                        sleep_until(hold_until).await;
                    }
                    drop(slot);
                });
            }
            // `retry` fails only if the address is already validated.
            Decision::Retry => drop(incoming.retry()),
            Decision::Ignore => {
                hub.admission.log_ignored(from);
                incoming.ignore();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn parse_addr(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    /// Starts handshakes from the addresses that `from` returns until one is not admitted.
    fn exhaust_slots(
        admission: &AdmissionControl,
        mut from: impl FnMut(u16) -> SocketAddr,
    ) -> Vec<Slot> {
        let started = (1..=1000).map_while(|port| match admission.decide(from(port), true) {
            Decision::Accept(slot) => Some(slot),
            Decision::Retry | Decision::Ignore => None,
        });
        started.collect()
    }

    fn is_admitted(admission: &AdmissionControl, from: &str) -> bool {
        matches!(admission.decide(parse_addr(from), true), Decision::Accept(_))
    }

    #[test]
    fn local_user_cannot_lock_out_remote_clients_or_nodes() {
        let admission = AdmissionControl::new(64);
        admission.set_node_addrs(NodeId(Uuid::from_u128(1)), &[parse_addr("127.0.0.1:1811")]);
        // A local user can send from any loopback address.
        let held =
            exhaust_slots(&admission, |n| SocketAddr::from(([127, 0, n.to_be_bytes()[1], 1], n)));
        assert!((16..32).contains(&held.len()), "{}", held.len());
        assert!(!is_admitted(&admission, "127.3.2.1:99"));
        assert!(is_admitted(&admission, "10.0.0.1:99"), "an administrator from elsewhere");
        assert!(is_admitted(&admission, "127.0.0.1:1811"), "a node that comes back");
    }

    #[test]
    fn one_node_cannot_lock_out_another() {
        let admission = AdmissionControl::new(16);
        let addrs = ["10.0.0.1:1811", "10.0.0.2:1811"];
        for (n, addr) in (0..).zip(addrs) {
            admission.set_node_addrs(NodeId(Uuid::from_u128(n)), &[parse_addr(addr)]);
        }
        let held = exhaust_slots(&admission, |_| parse_addr(addrs[0]));
        assert_eq!((held.len(), is_admitted(&admission, addrs[1])), (8, true));
        admission.set_node_addrs(NodeId(Uuid::from_u128(0)), &[]);
        assert!(
            is_admitted(&admission, addrs[0]),
            "the address now uses the pool for unknown peers"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_storm_of_nodes_does_not_delay_a_preferred_one() {
        let admission = AdmissionControl::new(16);
        let addr_of = |n: u16| SocketAddr::from(([10, 0, 0, 1], n));
        let id_of = |n: u16| NodeId(Uuid::from_u128(n.into()));
        for n in 0..=17 {
            admission.set_node_addrs(id_of(n), &[addr_of(n)]);
        }
        admission.set_preferred(BTreeSet::from([id_of(0)]));
        let held = exhaust_slots(&admission, addr_of);
        assert_eq!(held.len(), 16);
        for n in 1..=16 {
            admission.wait_to_accept(addr_of(n)).await;
        }
        let began = Instant::now();
        assert!(is_admitted(&admission, "10.0.0.1:0"));
        admission.wait_to_accept(addr_of(0)).await;
        assert_eq!(Instant::now(), began);
        admission.wait_to_accept(addr_of(17)).await;
        assert!(Instant::now() > began, "another node has to wait");
    }

    #[test]
    fn addresses_are_validated_only_under_load() {
        let admission = AdmissionControl::new(16);
        let mut held = Vec::new();
        let first_retry =
            (0..16).find(|n| match admission.decide(parse_addr("10.0.0.1:1"), false) {
                Decision::Accept(slot) => {
                    held.push(slot);
                    false
                }
                Decision::Retry => true,
                Decision::Ignore => panic!("{n} without an answer"),
            });
        assert_eq!(first_retry, Some(4));
        assert!(is_admitted(&admission, "10.0.0.1:1"), "a validated address gets in");
        held.clear();
        assert!(matches!(admission.decide(parse_addr("10.0.0.1:1"), false), Decision::Accept(_)));
    }
}
