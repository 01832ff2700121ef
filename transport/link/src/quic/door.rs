//! Admission control for handshakes. Anyone can start a handshake without a certificate, and each
//! one costs CPU time and memory.
//!
//! Known nodes, recognized by their source address, have a reserved pool of slots. All other peers
//! share a second pool, divided fairly by source address ([`Places`]). Once a pool is partly full,
//! a peer must first validate its address with a QUIC retry, which costs the peer a round trip and
//! us nothing. If no slot is available, the attempt is ignored. The peer retransmits shortly
//! afterwards, so it gets in as soon as a slot is free.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gantry_wire::NodeId;
use quinn::Endpoint;
use tokio::time::{Instant, sleep_until};

use super::handshake::accept;
use super::hub::Hub;
use super::places::{Claim, Place, Places, claims_at};
use crate::limits::{HANDSHAKE_PLACE_MIN, UNPROVEN_ONE_OF};
use crate::tally::Tally;

/// The pools of handshake slots, and the addresses of known nodes.
pub(super) struct Door {
    nodes: Places,
    strangers: Places,
    known: Mutex<BTreeMap<SocketAddr, NodeId>>,
    ignored: Mutex<Tally>,
}

/// How to handle a connection attempt.
#[derive(Debug)]
enum Answer {
    /// Start the handshake, which holds this slot.
    Begin(Place),
    /// Send a QUIC retry to validate the peer's address.
    Prove,
    /// Ignore the attempt, because no slot is available.
    Ignore,
}

impl Door {
    /// Creates two pools of `n_slots` each: one for known nodes and one for all other peers.
    pub(super) fn new(n_slots: usize) -> Self {
        Self {
            nodes: Places::new(n_slots),
            strangers: Places::new(n_slots),
            known: Mutex::default(),
            ignored: Mutex::default(),
        }
    }

    /// Replaces a node's addresses. A node dials from the address on which it listens.
    pub(super) fn know(&self, node: NodeId, addrs: &[SocketAddr]) {
        let mut known = self.known();
        known.retain(|_, owner| *owner != node);
        known.extend(addrs.iter().map(|addr| (canonical(*addr), node)));
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, NodeId>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides how to handle a connection attempt from `from`.
    fn answer(&self, from: SocketAddr, is_validated: bool) -> Answer {
        let from = canonical(from);
        let node = self.known().get(&from).copied();
        let pool = if node.is_some() { &self.nodes } else { &self.strangers };
        if !is_validated && pool.is_taken_to(UNPROVEN_ONE_OF) {
            return Answer::Prove;
        }
        let slot = match node {
            Some(node) => pool.take(&[Claim::Node(node)]),
            None => pool.take(&claims_at(from.ip())),
        };
        slot.map_or(Answer::Ignore, Answer::Begin)
    }

    fn note_ignored(&self, from: SocketAddr) {
        let mut ignored = self.ignored.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(attempts) = ignored.add() {
            tracing::warn!(
                %from,
                attempts,
                "too many connection attempts at once; some are delayed"
            );
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4, so that both forms compare equal.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Accepts incoming connections as slots permit, until the endpoint is closed.
pub(super) async fn accept_all(hub: Arc<Hub>, endpoint: Endpoint) {
    while let Some(incoming) = endpoint.accept().await {
        let from = incoming.remote_address();
        match hub.door.answer(from, incoming.remote_address_validated()) {
            Answer::Begin(slot) => {
                let task_hub = hub.clone();
                let hold_until = Instant::now() + HANDSHAKE_PLACE_MIN;
                hub.tasks.spawn(async move {
                    if !accept(task_hub, incoming).await {
                        sleep_until(hold_until).await;
                    }
                    drop(slot);
                });
            }
            // `retry` fails only if the address is already validated.
            Answer::Prove => drop(incoming.retry()),
            Answer::Ignore => {
                hub.door.note_ignored(from);
                incoming.ignore();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    /// Starts handshakes from the addresses that `from` returns until one is not admitted.
    fn crowd(admission: &Door, mut from: impl FnMut(u16) -> SocketAddr) -> Vec<Place> {
        let started = (1..=1000).map_while(|port| match admission.answer(from(port), true) {
            Answer::Begin(slot) => Some(slot),
            Answer::Prove | Answer::Ignore => None,
        });
        started.collect()
    }

    fn gets_in(admission: &Door, from: &str) -> bool {
        matches!(admission.answer(at(from), true), Answer::Begin(_))
    }

    #[test]
    fn local_user_cannot_lock_out_remote_clients_or_nodes() {
        let admission = Door::new(64);
        admission.know(NodeId(Uuid::from_u128(1)), &[at("127.0.0.1:1811")]);
        // A local user can send from any loopback address.
        let held = crowd(&admission, |n| SocketAddr::from(([127, 0, n.to_be_bytes()[1], 1], n)));
        assert!((16..32).contains(&held.len()), "{}", held.len());
        assert!(!gets_in(&admission, "127.3.2.1:99"));
        assert!(gets_in(&admission, "10.0.0.1:99"), "an administrator from elsewhere");
        assert!(gets_in(&admission, "127.0.0.1:1811"), "a node that comes back");
    }

    #[test]
    fn one_node_cannot_lock_out_another() {
        let admission = Door::new(16);
        let addrs = ["10.0.0.1:1811", "10.0.0.2:1811"];
        for (n, addr) in (0..).zip(addrs) {
            admission.know(NodeId(Uuid::from_u128(n)), &[at(addr)]);
        }
        let held = crowd(&admission, |_| at(addrs[0]));
        assert_eq!((held.len(), gets_in(&admission, addrs[1])), (8, true));
        admission.know(NodeId(Uuid::from_u128(0)), &[]);
        assert!(gets_in(&admission, addrs[0]), "the address now uses the pool for unknown peers");
    }

    #[test]
    fn addresses_are_validated_only_under_load() {
        let admission = Door::new(16);
        let mut held = Vec::new();
        let first_retry = (0..16).find(|n| match admission.answer(at("10.0.0.1:1"), false) {
            Answer::Begin(slot) => {
                held.push(slot);
                false
            }
            Answer::Prove => true,
            Answer::Ignore => panic!("{n} without an answer"),
        });
        assert_eq!(first_retry, Some(4));
        assert!(gets_in(&admission, "10.0.0.1:1"), "a validated address gets in");
        held.clear();
        assert!(matches!(admission.answer(at("10.0.0.1:1"), false), Answer::Begin(_)));
    }
}
