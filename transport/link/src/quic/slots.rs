//! A pool of connection slots that is shared fairly among peers.
//!
//! Each slot is charged to one or more claims: the peer's address and network, its node id or its
//! certificate. A peer gets no further slot once its claims hold as many as remain free. So the
//! first greedy peer leaves half of the pool, the next leaves half of the rest, and a newcomer
//! still finds a slot.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use gantry_wire::NodeId;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

/// An identity to which a slot is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    Address(IpAddr),
    Network(IpAddr),
    /// A node that is known by its address.
    Node(NodeId),
    /// The holder's id, so that a renewed certificate counts as the same one.
    Certificate(Uuid),
}

/// The claims of a peer at `addr`: the address and its /24 or /64 network. All loopback addresses
/// count as one, because any local user can send from all of them.
pub(super) fn claims_for_addr(addr: IpAddr) -> [Claim; 2] {
    let addr = match addr.to_canonical() {
        addr if addr.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        addr => addr,
    };
    let network = match addr {
        IpAddr::V4(addr) => IpAddr::V4((u32::from(addr) & (u32::MAX << 8)).into()),
        IpAddr::V6(addr) => IpAddr::V6((u128::from(addr) & (u128::MAX << 64)).into()),
    };
    [Claim::Address(addr), Claim::Network(network)]
}

/// A fixed number of slots. Clones share the same pool.
#[derive(Clone, Debug)]
pub(super) struct SlotPool {
    max: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Debug, Default)]
struct Usage {
    n_used: usize,
    by_claim: BTreeMap<Claim, usize>,
}

/// A slot, released on drop.
#[derive(Debug)]
pub(super) struct Slot {
    pool: SlotPool,
    claims: Vec<Claim>,
}

impl SlotPool {
    pub(super) fn new(max: usize) -> Self {
        Self { max, usage: Arc::default() }
    }

    /// Whether at least `1 / divisor` of the slots are in use.
    pub(super) fn is_share_used(&self, divisor: usize) -> bool {
        self.lock().n_used * divisor >= self.max
    }

    /// Acquires a slot, unless `claims` together already hold as many as remain free.
    pub(super) fn try_acquire(&self, claims: &[Claim]) -> Option<Slot> {
        let mut usage = self.lock();
        let n_claimed: usize = claims.iter().filter_map(|claim| usage.by_claim.get(claim)).sum();
        if n_claimed >= self.max.saturating_sub(usage.n_used) {
            return None;
        }
        usage.n_used += 1;
        for claim in claims {
            *usage.by_claim.entry(*claim).or_default() += 1;
        }
        Some(Slot { pool: self.clone(), claims: claims.to_vec() })
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.pool.lock();
        usage.n_used -= 1;
        for claim in &self.claims {
            if let Some(n) = usage.by_claim.get_mut(claim) {
                *n -= 1;
                if *n == 0 {
                    usage.by_claim.remove(claim);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(n: u128) -> [Claim; 1] {
        [Claim::Certificate(Uuid::from_u128(n))]
    }

    /// Acquires as many slots as `claims` can get.
    fn take_all(pool: &SlotPool, claims: &[Claim]) -> Vec<Slot> {
        std::iter::from_fn(|| pool.try_acquire(claims)).collect()
    }

    #[test]
    fn greedy_peer_leaves_slots_for_the_next() {
        let pool = SlotPool::new(64);
        let mut held = Vec::new();
        for greedy in 0..6 {
            let taken = take_all(&pool, &certificate(greedy));
            assert!(!taken.is_empty(), "nothing was left for number {greedy}");
            held.push(taken);
        }
        assert_eq!((held[0].len(), held[1].len()), (32, 16));
        assert!(pool.try_acquire(&certificate(0)).is_none());
    }

    #[test]
    fn slots_are_released_on_drop() {
        let pool = SlotPool::new(8);
        drop(take_all(&pool, &certificate(1)));
        assert_eq!(take_all(&pool, &certificate(1)).len(), 4);
        assert!(pool.lock().by_claim.is_empty() && pool.lock().n_used == 0);
    }

    #[test]
    fn pool_never_exceeds_its_size() {
        let pool = SlotPool::new(8);
        let held: Vec<_> = (0..20).filter_map(|n| pool.try_acquire(&certificate(n))).collect();
        assert_eq!(held.len(), 8);
    }

    #[test]
    fn neither_an_address_nor_a_network_can_exhaust_the_pool() {
        let pool = SlotPool::new(90);
        let claims = |text: &str| claims_for_addr(text.parse().expect("an address"));
        let greedy = take_all(&pool, &claims("10.0.0.1"));
        assert_eq!(greedy.len(), 30);
        assert!(pool.try_acquire(&claims("10.0.0.2")).is_some());
        let crowd: Vec<_> =
            (2..=255).flat_map(|n| take_all(&pool, &claims(&format!("10.0.0.{n}")))).collect();
        assert!(pool.try_acquire(&claims("10.0.0.1")).is_none());
        assert!(pool.try_acquire(&claims("10.0.1.1")).is_some(), "{} hold all", crowd.len());
    }

    #[test]
    fn addresses_are_grouped_by_host_and_network() {
        let claims = |text: &str| claims_for_addr(text.parse().expect("an address"));
        for loopback in ["127.0.0.1", "127.9.8.7", "::1", "::ffff:127.0.0.2"] {
            assert_eq!(claims(loopback), claims("127.0.0.1"), "{loopback}");
        }
        assert_eq!(claims("::ffff:10.0.0.1"), claims("10.0.0.1"));
        let [first, second] = ["2001:db8::1", "2001:db8::2"].map(claims);
        assert_ne!(first[0], second[0]);
        assert_eq!(first[1], second[1]);
        assert_ne!(first[1], claims("2001:db8:0:1::1")[1]);
    }
}
