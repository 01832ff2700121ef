//! Divides a copy among its streams.
//!
//! The streams take turns with the parts, so that they end together wherever the data lies. Each
//! part is verified on its own, while the next one arrives.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Each part costs a flush. Larger parts leave more to verify when the last byte has arrived.
const PART_BYTES: u64 = 64 << 20;

/// The parts of a byte range that one stream carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stripe {
    bytes: Range<u64>,
    /// Every Nth part belongs to this stripe, beginning with the first.
    n_stripes: u8,
}

impl Stripe {
    /// Returns at most `n_max` stripes, none of them empty.
    pub(crate) fn split(bytes: Range<u64>, n_max: u8) -> impl Iterator<Item = Self> {
        let starts = bytes.clone().step_by(PART_BYTES as usize).take(n_max.into());
        starts.map(move |start| Self { bytes: start..bytes.end, n_stripes: n_max })
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = Range<u64>> + use<> {
        let end = self.bytes.end;
        let step = PART_BYTES as usize * usize::from(self.n_stripes.max(1));
        let part = move |start: u64| start..end.min(start.saturating_add(PART_BYTES));
        self.bytes.clone().step_by(step).map(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stripes_cover_a_range_exactly_once() {
        for (length, n_max) in
            [(1, 4), (PART_BYTES, 4), (9 * PART_BYTES + 5, 4), (3 * PART_BYTES, 1)]
        {
            let stripes: Vec<_> = Stripe::split(7..7 + length, n_max).collect();
            assert!(stripes.len() <= n_max.into());
            let mut parts: Vec<_> = stripes.iter().flat_map(Stripe::parts).collect();
            parts.sort_by_key(|part| part.start);
            let end = parts.iter().try_fold(7, |at, part| (part.start == at).then_some(part.end));
            assert_eq!(end, Some(7 + length));
        }
    }
}
