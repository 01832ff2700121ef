//! The effect on the score of adding an instance to a node or removing it.

use super::estimator::{HalfDelta, ScoreEstimator};
use super::metrics::{FIRST_GUEST_LANE, Lanes, RESERVED, RESERVED_TOTAL_WEIGHT, footprint};
use crate::cluster::{Capacity, Demand, to_f64};
use crate::index::NodeIdx;

/// A node together with its capacity, which saves repeated lookups in the inner loops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeRef<'a> {
    pub(crate) idx: NodeIdx,
    pub(crate) capacity: &'a Capacity,
}

/// An instance's contribution to each lane, independent of the node's load.
#[derive(Clone, Debug)]
pub(crate) struct Footprint {
    shared_spindles: Lanes,
    /// The contribution on nodes with exclusive storage.
    exclusive_spindles: Lanes,
}

impl Footprint {
    pub(crate) fn new(demand: &Demand) -> Self {
        Self {
            shared_spindles: footprint(demand, false),
            exclusive_spindles: footprint(demand, true),
        }
    }

    /// The change in the disk half of the score if the disks are added to or removed from a node.
    #[inline]
    pub(crate) fn disk_delta<const N: usize>(
        &self,
        estimator: &ScoreEstimator<'_>,
        node: NodeRef<'_>,
        is_added: bool,
    ) -> HalfDelta<N> {
        half_delta(estimator, node, 0, self.disk_lanes(node.capacity), is_added)
    }

    /// The change in the guest half of the score if the guest is added to or removed from a node.
    #[inline]
    pub(crate) fn guest_delta<const N: usize>(
        &self,
        estimator: &ScoreEstimator<'_>,
        node: NodeRef<'_>,
        is_added: bool,
    ) -> HalfDelta<N> {
        half_delta(estimator, node, FIRST_GUEST_LANE, &self.shared_spindles, is_added)
    }
}

/// A first-order estimate of the rise in the score. It is much faster than
/// [`ScoreEstimator::score`] and good enough to shortlist nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    /// The rise caused by the disks and the memory reserve.
    pub(crate) disks: f64,
    /// The rise caused by the guest.
    pub(crate) guest: f64,
}

/// The `N` lanes that start at index `half`.
#[inline]
fn take_lanes<const N: usize>(lanes: &Lanes, half: usize) -> [f64; N] {
    std::array::from_fn(|index| lanes[half + index])
}

impl Footprint {
    /// Estimates the effect of adding the instance to a node or removing it.
    #[inline]
    pub(crate) fn estimate<const N: usize>(
        &self,
        estimator: &ScoreEstimator<'_>,
        node: NodeRef<'_>,
        failover_mib: f64,
        is_added: bool,
    ) -> Estimate {
        let capacity = node.capacity;
        let Some(old) = estimator.balance().lanes(node.idx) else {
            return Estimate { disks: 0.0, guest: 0.0 };
        };
        let failover_ratio = failover_mib * capacity.lane_factors[RESERVED];
        let (sign, reserved) = if is_added {
            (1.0, (failover_ratio - old[RESERVED]).max(0.0))
        } else {
            (-1.0, -failover_ratio.min(old[RESERVED]))
        };
        let disk_rise =
            estimate_rise::<N>(estimator, old, capacity, self.disk_lanes(capacity), 0, sign);
        Estimate {
            disks: disk_rise + estimate_reserved_rise(estimator, old, reserved),
            guest: estimate_rise::<N>(
                estimator,
                old,
                capacity,
                &self.shared_spindles,
                FIRST_GUEST_LANE,
                sign,
            ),
        }
    }

    #[inline]
    fn disk_lanes(&self, capacity: &Capacity) -> &Lanes {
        if capacity.exclusive_storage { &self.exclusive_spindles } else { &self.shared_spindles }
    }
}

#[inline]
fn estimate_reserved_rise(estimator: &ScoreEstimator<'_>, old: &Lanes, delta: f64) -> f64 {
    let slope = estimator.moments.slopes[RESERVED];
    slope * estimator.square_delta(RESERVED, old, delta) + RESERVED_TOTAL_WEIGHT * delta
}

#[inline]
fn estimate_rise<const N: usize>(
    estimator: &ScoreEstimator<'_>,
    old: &Lanes,
    capacity: &Capacity,
    lanes: &Lanes,
    half: usize,
    sign: f64,
) -> f64 {
    let lanes: [f64; N] = take_lanes(lanes, half);
    let units: [f64; N] = take_lanes(&capacity.lane_factors, half);
    let old: [f64; N] = take_lanes(old, half);
    let means: [f64; N] = take_lanes(&estimator.moments.means, half);
    let slopes: [f64; N] = take_lanes(&estimator.moments.slopes, half);
    let mut terms = [0.0; N];
    for index in 0..N {
        let delta = sign * lanes[index] * units[index];
        terms[index] = slopes[index] * (delta * (delta + 2.0 * (old[index] - means[index])));
    }
    terms.as_chunks().0.iter().map(|[a, b, c, d]| (a + b) + (c + d)).sum()
}

#[inline]
fn half_delta<const N: usize>(
    estimator: &ScoreEstimator<'_>,
    node: NodeRef<'_>,
    half: usize,
    lanes: &Lanes,
    is_added: bool,
) -> HalfDelta<N> {
    let capacity = node.capacity;
    let Some(old) = estimator.balance().lanes(node.idx) else { return HalfDelta::NONE };
    let sign = if is_added { 1.0 } else { -1.0 };
    let delta = std::array::from_fn(|index| {
        sign * lanes[half + index] * capacity.lane_factors[half + index]
    });
    estimator.half_delta(half, old, &delta)
}

impl<const N: usize> HalfDelta<N> {
    /// Adds the effect of setting a node's reserved memory to `reserved_mib`.
    #[inline]
    pub(crate) fn with_reserved(
        mut self,
        estimator: &ScoreEstimator<'_>,
        node: NodeRef<'_>,
        reserved_mib: i64,
    ) -> Self {
        let Some(old) = estimator.balance().lanes(node.idx) else { return self };
        let delta = to_f64(reserved_mib) * node.capacity.lane_factors[RESERVED] - old[RESERVED];
        self.sums[RESERVED] += delta;
        self.squares[RESERVED] += estimator.square_delta(RESERVED, old, delta);
        self
    }
}
