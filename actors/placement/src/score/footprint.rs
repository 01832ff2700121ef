//! The effect on the score of adding an instance to a node or removing it.

use super::metrics::{GUESTS, Lanes, RESERVED, RESERVED_TOTAL_WEIGHT, footprint};
use super::outlook::{Outlook, Part};
use crate::cluster::{Capacity, Demand, fraction};
use crate::index::NodeIdx;

/// An instance's contribution to each lane, independent of the node's load.
#[derive(Clone, Debug)]
pub(crate) struct Footprint {
    usual: Lanes,
    /// The contribution on nodes with exclusive storage.
    on_spindles: Lanes,
}

impl Footprint {
    pub(crate) fn new(demand: &Demand) -> Self {
        Self { usual: footprint(demand, false), on_spindles: footprint(demand, true) }
    }

    /// The change in the disk half of the score if the disks are added to or removed from a node.
    #[inline]
    pub(crate) fn copy<const N: usize>(
        &self,
        outlook: &Outlook<'_>,
        (node, capacity): (NodeIdx, &Capacity),
        comes: bool,
    ) -> Part<N> {
        part(outlook, (node, capacity), 0, self.copies(capacity), comes)
    }

    /// The change in the guest half of the score if the guest is added to or removed from a node.
    #[inline]
    pub(crate) fn guest<const N: usize>(
        &self,
        outlook: &Outlook<'_>,
        at: (NodeIdx, &Capacity),
        comes: bool,
    ) -> Part<N> {
        part(outlook, at, GUESTS, &self.usual, comes)
    }
}

/// A first-order estimate of the rise in the score. It is much faster than [`Outlook::score`] and
/// good enough to shortlist nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    /// The rise caused by the disks and the memory reserve.
    pub(crate) copy: f64,
    /// The rise caused by the guest.
    pub(crate) guest: f64,
}

/// The `N` lanes that start at index `half`.
#[inline]
fn first<const N: usize>(lanes: &Lanes, half: usize) -> [f64; N] {
    std::array::from_fn(|at| lanes[half + at])
}

impl Footprint {
    /// Estimates the effect of adding the instance to a node or removing it.
    #[inline]
    pub(crate) fn estimate<const N: usize>(
        &self,
        outlook: &Outlook<'_>,
        (node, capacity): (NodeIdx, &Capacity),
        kept_mib: f64,
        comes: bool,
    ) -> Estimate {
        let Some(old) = outlook.balance().lanes(node) else {
            return Estimate { copy: 0.0, guest: 0.0 };
        };
        let kept = kept_mib * capacity.units[RESERVED];
        let at = (old, capacity);
        let (sign, reserved) = if comes {
            (1.0, (kept - old[RESERVED]).max(0.0))
        } else {
            (-1.0, -kept.min(old[RESERVED]))
        };
        let of_disks = rise::<N>(outlook, at, self.copies(capacity), 0, sign);
        Estimate {
            copy: of_disks + rise_by_reserved(outlook, old, reserved),
            guest: rise::<N>(outlook, at, &self.usual, GUESTS, sign),
        }
    }

    #[inline]
    fn copies(&self, capacity: &Capacity) -> &Lanes {
        if capacity.exclusive_storage { &self.on_spindles } else { &self.usual }
    }
}

#[inline]
fn rise_by_reserved(outlook: &Outlook<'_>, old: &Lanes, more: f64) -> f64 {
    let slope = outlook.moments.slopes[RESERVED];
    slope * outlook.square(RESERVED, old, more) + RESERVED_TOTAL_WEIGHT * more
}

#[inline]
fn rise<const N: usize>(
    outlook: &Outlook<'_>,
    (old, capacity): (&Lanes, &Capacity),
    lanes: &Lanes,
    half: usize,
    sign: f64,
) -> f64 {
    let (lanes, units): ([f64; N], [f64; N]) = (first(lanes, half), first(&capacity.units, half));
    let (old, means): ([f64; N], [f64; N]) =
        (first(old, half), first(&outlook.moments.means, half));
    let slopes: [f64; N] = first(&outlook.moments.slopes, half);
    let mut terms = [0.0; N];
    for at in 0..N {
        let more = sign * lanes[at] * units[at];
        terms[at] = slopes[at] * (more * (more + 2.0 * (old[at] - means[at])));
    }
    terms.chunks_exact(4).map(|four| (four[0] + four[1]) + (four[2] + four[3])).sum()
}

#[inline]
fn part<const N: usize>(
    outlook: &Outlook<'_>,
    (node, capacity): (NodeIdx, &Capacity),
    half: usize,
    lanes: &Lanes,
    comes: bool,
) -> Part<N> {
    let Some(old) = outlook.balance().lanes(node) else { return Part::NONE };
    let sign = if comes { 1.0 } else { -1.0 };
    let more = std::array::from_fn(|at| sign * lanes[half + at] * capacity.units[half + at]);
    outlook.part(half, old, &more)
}

impl<const N: usize> Part<N> {
    /// Adds the effect of setting a node's reserved memory to `reserved_mib`.
    #[inline]
    pub(crate) fn with_reserved(
        mut self,
        outlook: &Outlook<'_>,
        (node, capacity): (NodeIdx, &Capacity),
        reserved_mib: i64,
    ) -> Self {
        let Some(old) = outlook.balance().lanes(node) else { return self };
        let more = fraction(reserved_mib) * capacity.units[RESERVED] - old[RESERVED];
        self.sums[RESERVED] += more;
        self.squares[RESERVED] += outlook.square(RESERVED, old, more);
        self
    }
}
