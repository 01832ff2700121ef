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
    pub(super) fn new(places: usize) -> Self {
        Self {
            nodes: Places::new(places),
            strangers: Places::new(places),
            known: Mutex::default(),
            ignored: Mutex::default(),
        }
    }

    /// Replaces a node's addresses. A node dials from the address on which it listens.
    pub(super) fn know(&self, node: NodeId, addrs: &[SocketAddr]) {
        let mut known = self.known();
        known.retain(|_, at| *at != node);
        known.extend(addrs.iter().map(|addr| (canonical(*addr), node)));
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, NodeId>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides how to handle a connection attempt from `from`.
    fn answer(&self, from: SocketAddr, is_proven: bool) -> Answer {
        let from = canonical(from);
        let node = self.known().get(&from).copied();
        let places = if node.is_some() { &self.nodes } else { &self.strangers };
        if !is_proven && places.is_taken_to(UNPROVEN_ONE_OF) {
            return Answer::Prove;
        }
        let place = match node {
            Some(node) => places.take(&[Claim::Node(node)]),
            None => places.take(&claims_at(from.ip())),
        };
        place.map_or(Answer::Ignore, Answer::Begin)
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
            Answer::Begin(place) => {
                let accepting = hub.clone();
                let until = Instant::now() + HANDSHAKE_PLACE_MIN;
                hub.tasks.spawn(async move {
                    if !accept(accepting, incoming).await {
                        sleep_until(until).await;
                    }
                    drop(place);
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
    fn crowd(door: &Door, mut from: impl FnMut(u16) -> SocketAddr) -> Vec<Place> {
        let begun = (1..=1000).map_while(|port| match door.answer(from(port), true) {
            Answer::Begin(place) => Some(place),
            Answer::Prove | Answer::Ignore => None,
        });
        begun.collect()
    }

    fn gets_in(door: &Door, from: &str) -> bool {
        matches!(door.answer(at(from), true), Answer::Begin(_))
    }

    #[test]
    fn a_user_of_this_machine_keeps_out_nobody_from_elsewhere_and_no_node() {
        let door = Door::new(64);
        door.know(NodeId(Uuid::from_u128(1)), &[at("127.0.0.1:1811")]);
        // A local user can send from any loopback address.
        let held = crowd(&door, |n| SocketAddr::from(([127, 0, n.to_be_bytes()[1], 1], n)));
        assert!((16..32).contains(&held.len()), "{}", held.len());
        assert!(!gets_in(&door, "127.3.2.1:99"));
        assert!(gets_in(&door, "10.0.0.1:99"), "an administrator from elsewhere");
        assert!(gets_in(&door, "127.0.0.1:1811"), "a node that comes back");
    }

    #[test]
    fn a_node_keeps_out_no_other() {
        let door = Door::new(16);
        let addrs = ["10.0.0.1:1811", "10.0.0.2:1811"];
        for (n, addr) in (0..).zip(addrs) {
            door.know(NodeId(Uuid::from_u128(n)), &[at(addr)]);
        }
        let held = crowd(&door, |_| at(addrs[0]));
        assert_eq!((held.len(), gets_in(&door, addrs[1])), (8, true));
        door.know(NodeId(Uuid::from_u128(0)), &[]);
        assert!(gets_in(&door, addrs[0]), "it is a stranger now");
    }

    #[test]
    fn an_address_is_proven_only_where_many_connect() {
        let door = Door::new(16);
        let mut held = Vec::new();
        let asked_after = (0..16).find(|n| match door.answer(at("10.0.0.1:1"), false) {
            Answer::Begin(place) => {
                held.push(place);
                false
            }
            Answer::Prove => true,
            Answer::Ignore => panic!("{n} without an answer"),
        });
        assert_eq!(asked_after, Some(4));
        assert!(gets_in(&door, "10.0.0.1:1"), "whoever is really there");
        held.clear();
        assert!(matches!(door.answer(at("10.0.0.1:1"), false), Answer::Begin(_)));
    }
}
