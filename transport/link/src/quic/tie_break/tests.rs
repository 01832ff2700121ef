//! Tests of the tie-break on both sides, with hellos and replies delivered in any order.

use proptest::prelude::*;
use uuid::Uuid;

use super::*;

fn node(n: u128) -> NodeId {
    NodeId(Uuid::from_u128(n))
}

fn boot(n: u128) -> BootId {
    BootId(Uuid::from_u128(n))
}

fn new_side(us: u128, them: u128) -> TieBreak {
    TieBreak::new(node(us), boot(us * 100), node(them))
}

#[test]
fn the_dial_of_the_smaller_id_is_kept_when_both_dial_at_once() {
    let mut small = new_side(1, 2);
    let mut large = new_side(2, 1);
    let from_small = 1;
    let from_large = 1;
    let small_accepted = small.begin_dial(from_small).expect("no connection");
    let large_accepted = large.begin_dial(from_large).expect("no connection");
    assert_eq!(large.on_hello(boot(100), from_small, small_accepted), Verdict::Accept);
    assert_eq!(small.on_hello(boot(200), from_large, large_accepted), Verdict::Duplicate);
    assert_eq!(small.on_reply(from_small, boot(200)), Verdict::Accept);
    assert_eq!(large.on_reply(from_large, boot(100)), Verdict::Duplicate);
}

#[test]
fn dial_yields_to_an_existing_connection() {
    let mut a = new_side(1, 2);
    assert_eq!(a.on_hello(boot(200), 1, None), Verdict::Accept);
    assert_eq!(a.begin_dial(1), Err(Verdict::Duplicate));
}

#[test]
fn a_peer_that_lost_the_connection_replaces_it() {
    let mut a = new_side(1, 2);
    let mut b = new_side(2, 1);
    let dial = 1;
    let accepted = a.begin_dial(dial).expect("no connection");
    assert_eq!(b.on_hello(boot(100), dial, accepted), Verdict::Accept);
    assert_eq!(a.on_reply(dial, boot(200)), Verdict::Accept);
    b.on_closed();
    let redial = 1;
    let accepted = b.begin_dial(redial).expect("lost");
    assert_eq!(a.on_hello(boot(200), redial, accepted), Verdict::Accept);
}

#[test]
fn new_boot_replaces_the_old_one_for_good() {
    let mut a = new_side(1, 2);
    assert_eq!(a.on_hello(boot(200), 1, None), Verdict::Accept);
    assert_eq!(a.on_hello(boot(201), 1, None), Verdict::Accept);
    assert_eq!(a.on_hello(boot(200), 2, None), Verdict::Stale);
}

#[test]
fn a_hello_that_comes_late_does_not_replace_a_newer_connection() {
    let mut a = new_side(1, 2);
    assert_eq!(a.on_hello(boot(200), 2, None), Verdict::Accept);
    assert_eq!(a.on_hello(boot(200), 1, None), Verdict::Stale);
}

/// One connection attempt in the model.
#[derive(Clone, Debug)]
struct Attempt {
    dialer: usize,
    dial: u64,
    accepted: Option<AcceptedDial>,
    verdict: Option<Verdict>,
    is_reply_delivered: bool,
}

/// Two peers that follow the link's rules: dial only without a connection, dial at most once at a
/// time, and drop replaced connections.
struct Pair {
    sides: [TieBreak; 2],
    current: [Option<usize>; 2],
    dialing: [bool; 2],
    connections: Vec<Attempt>,
}

impl Pair {
    fn new() -> Self {
        Self {
            sides: [new_side(1, 2), new_side(2, 1)],
            current: [None; 2],
            dialing: [false; 2],
            connections: Vec::new(),
        }
    }

    fn dial(&mut self, dialer: usize) {
        if self.current[dialer].is_none() && !self.dialing[dialer] {
            let dial = self.connections.len() as u64 + 1;
            let accepted = self.sides[dialer].begin_dial(dial).expect("holds none");
            self.dialing[dialer] = true;
            self.connections.push(Attempt {
                dialer,
                dial,
                accepted,
                verdict: None,
                is_reply_delivered: false,
            });
        }
    }

    fn deliver_hello(&mut self, index: usize) {
        let Some(connection) = self.connections.get_mut(index) else { return };
        if connection.verdict.is_some() {
            return;
        }
        let to = 1 - connection.dialer;
        let from_boot = self.sides[connection.dialer].our_boot;
        let verdict = self.sides[to].on_hello(from_boot, connection.dial, connection.accepted);
        connection.verdict = Some(verdict);
        if verdict == Verdict::Accept {
            self.current[to] = Some(index);
        }
    }

    fn deliver_answer(&mut self, index: usize) {
        let Some(connection) = self.connections.get_mut(index) else { return };
        let (Some(verdict), false) = (connection.verdict, connection.is_reply_delivered) else {
            return;
        };
        connection.is_reply_delivered = true;
        let by = connection.dialer;
        let dial = connection.dial;
        self.dialing[by] = false;
        if verdict != Verdict::Accept {
            self.sides[by].clear_failed_dial(dial);
            return;
        }
        let other = self.sides[1 - by].our_boot;
        if self.sides[by].on_reply(dial, other) == Verdict::Accept {
            self.current[by] = Some(index);
        }
    }

    /// Lets one side notice that the peer has dropped the connection, as if the close had arrived.
    fn notice_closed(&mut self, side: usize) {
        let Some(index) = self.current[side] else { return };
        let connection = &self.connections[index];
        let other_may_still_take_it = connection.dialer != side && !connection.is_reply_delivered;
        if self.current[1 - side] != Some(index) && !other_may_still_take_it {
            self.current[side] = None;
            self.sides[side].on_closed();
        }
    }

    fn settle(&mut self) {
        for _ in 0..6 {
            for side in 0..2 {
                self.notice_closed(side);
                self.dial(side);
            }
            for n in 0..self.connections.len() {
                self.deliver_hello(n);
                self.deliver_answer(n);
            }
            for side in 0..2 {
                self.notice_closed(side);
            }
        }
    }
}

proptest! {
    #[test]
    fn both_sides_end_with_the_same_connection(
        steps in proptest::collection::vec((0_u8..5, 0_usize..6), 0..40)
    ) {
        let mut pair = Pair::new();
        for (action, n) in steps {
            match action {
                0 => pair.dial(n % 2),
                1 => pair.deliver_hello(n),
                2 => pair.deliver_answer(n),
                3 => pair.notice_closed(n % 2),
                _ => {
                    // One side loses its connection without the other noticing.
                    let side = n % 2;
                    if pair.current[side].take().is_some() {
                        pair.sides[side].on_closed();
                    }
                }
            }
        }
        pair.settle();
        prop_assert!(pair.current[0].is_some(), "{:?}", pair.connections);
        prop_assert_eq!(pair.current[0], pair.current[1], "{:?}", pair.connections);
    }
}
