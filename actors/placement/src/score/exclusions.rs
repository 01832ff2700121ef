//! Counts of instances that share an exclusion tag and a failure domain.

use std::collections::BTreeMap;

use crate::cluster::{Capacity, Demand};

/// The number of primary instances for each pair of failure domain and exclusion tag.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExclusionCounts {
    counts: BTreeMap<(u32, u32), i64>,
    /// The sum of the counts, not counting the first instance of each pair.
    surplus: i64,
}

fn location_tag_pairs<'a>(
    capacity: &'a Capacity,
    demand: &'a Demand,
) -> impl Iterator<Item = (u32, u32)> + 'a {
    let tags = if demand.is_forthcoming { &[] } else { &demand.exclusion_tags[..] };
    let locations = if capacity.is_offline { &[] } else { &capacity.locations[..] };
    locations.iter().flat_map(move |&location| tags.iter().map(move |&tag| (location, tag)))
}

impl ExclusionCounts {
    pub(crate) fn surplus(&self) -> i64 {
        self.surplus
    }

    pub(crate) fn add(&mut self, capacity: &Capacity, demand: &Demand) {
        for pair in location_tag_pairs(capacity, demand) {
            let count = self.counts.entry(pair).or_default();
            self.surplus += i64::from(*count > 0);
            *count += 1;
        }
    }

    pub(crate) fn remove(&mut self, capacity: &Capacity, demand: &Demand) {
        for pair in location_tag_pairs(capacity, demand) {
            let Some(count) = self.counts.get_mut(&pair) else { continue };
            *count -= 1;
            self.surplus -= i64::from(*count > 0);
            if *count == 0 {
                self.counts.remove(&pair);
            }
        }
    }

    /// The change in the surplus if an instance moves from one node to another. `None` stands for
    /// no node, or for a node that is not scored.
    pub(crate) fn surplus_delta(
        &self,
        from: Option<&Capacity>,
        to: Option<&Capacity>,
        demand: &Demand,
    ) -> i64 {
        let n_conflicts = |node: Option<&Capacity>, other: Option<&Capacity>, n_own: i64| {
            let is_shared = |location: u32| {
                other.is_some_and(|other| !other.is_offline && other.locations.contains(&location))
            };
            let is_conflict = |pair: &(u32, u32)| {
                !is_shared(pair.0) && self.counts.get(pair).is_some_and(|&count| count > n_own)
            };
            node.map_or(0, |node| {
                location_tag_pairs(node, demand).filter(is_conflict).count() as i64
            })
        };
        n_conflicts(to, from, 0) - n_conflicts(from, to, 1)
    }
}
