//! Rules that keep instances together or apart. Both are soft limits.
//!
//! Those that keep apart also count as exclusion tags. That alone would not enforce them, because
//! in a small group an even load is worth more to the score than a conflict costs.

use super::{Cluster, Layout, Placement};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};

impl Cluster {
    pub(super) fn join_rule(&mut self, instance: InstanceIdx) {
        if let Some(rule) = &self.description.instance(instance).constraints.together {
            self.together.entry(rule.clone()).or_default().push(instance);
        }
    }

    /// The instances of each rule.
    pub(crate) fn kept_together(&self) -> impl Iterator<Item = &[InstanceIdx]> {
        self.together.values().map(Vec::as_slice)
    }
}

impl Layout {
    /// The other instances of this one's rule that have nodes already.
    fn companions<'a>(
        &'a self,
        cluster: &'a Cluster,
        instance: InstanceIdx,
    ) -> impl Iterator<Item = (InstanceIdx, Placement)> + Clone + 'a {
        let rule = cluster.description.instance(instance).constraints.together.as_ref();
        let members = rule.and_then(|rule| cluster.together.get(rule)).into_iter().flatten();
        let others = members.filter(move |&&other| other != instance);
        others.filter_map(|&other| Some((other, *self.placements.get(other.index())?)))
    }

    /// Checks that `node` as the new primary node keeps the instance with those of its rule. They
    /// move one by one: the first may go to any node with memory for all, and the others follow it.
    #[inline]
    pub(crate) fn check_together(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> Result<(), FailMode> {
        if !cluster.demand(instance).is_kept_together {
            return Ok(());
        }
        let origin = self.placements.get(instance.index()).map(|placement| placement.primary);
        let companions = self.companions(cluster, instance);
        let hosts = companions.clone().map(|(_, placement)| placement.primary);
        let is_settled =
            |host: &NodeIdx| Some(*host) != origin && !cluster.capacity(*host).is_offline;
        let mut hosts = hosts.filter(is_settled).peekable();
        let keeps_together = if hosts.peek().is_some() {
            hosts.any(|host| host == node)
        } else {
            let demands = companions.map(|(other, _)| other).chain([instance]);
            let running = demands.map(|one| cluster.demand(one)).filter(|one| one.uses_memory);
            let memory_mib: i64 = running.map(|demand| demand.memory_mib).sum();
            memory_mib < self.load(node).unallocated_memory_mib(cluster.capacity(node))
        };
        if keeps_together { Ok(()) } else { Err(FailMode::Together) }
    }

    /// Checks that a new mirrored instance would fail over to the same node as those of its rule.
    #[inline]
    pub(crate) fn check_secondary_together(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> Result<(), FailMode> {
        if !cluster.demand(instance).is_kept_together {
            return Ok(());
        }
        let hosts = self.companions(cluster, instance).filter_map(|(_, other)| other.secondary);
        let mut hosts = hosts.filter(|host| !cluster.capacity(*host).is_offline).peekable();
        if hosts.peek().is_none() || hosts.any(|host| host == node) {
            Ok(())
        } else {
            Err(FailMode::Together)
        }
    }

    /// Whether `node` is the primary node of another instance that this one must be apart from.
    pub(crate) fn breaks_apart_rule(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> bool {
        let rules_of = |instance| &cluster.description.instance(instance).constraints.apart;
        let own = rules_of(instance);
        let conflicts =
            |other| other != instance && rules_of(other).iter().any(|r| own.contains(r));
        !own.is_empty() && self.primaries(node).any(conflicts)
    }

    /// Whether these instances of a rule should move, because they lack one common online node.
    pub(crate) fn is_split(&self, cluster: &Cluster, members: &[InstanceIdx]) -> bool {
        let mut hosts = members.iter().map(|&member| self.placement(member).primary);
        hosts.next().is_some_and(|first| {
            cluster.capacity(first).is_offline || hosts.any(|host| host != first)
        })
    }

    /// Whether one of these instances breaks a rule of either kind.
    #[must_use]
    pub fn has_broken_rule(&self, cluster: &Cluster, instances: &[InstanceIdx]) -> bool {
        instances.iter().any(|&instance| {
            let node = self.placement(instance).primary;
            self.breaks_apart_rule(cluster, instance, node)
                || self.companions(cluster, instance).any(|(_, other)| other.primary != node)
        })
    }

    /// Whether balancing has instances to bring together, however good the score is.
    #[must_use]
    pub fn has_split_rule(&self, cluster: &Cluster) -> bool {
        cluster.kept_together().any(|members| self.is_split(cluster, members))
    }
}
