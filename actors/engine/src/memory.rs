//! Memory accounting for nodes. Queries, logical units and allocators all use this module, so they
//! agree on how much memory is free for instances.
//!
//! Memory is reserved for an instance as soon as its admin state is up, even if its guest has not
//! started or has not touched the memory yet. Each node reports what its guests may use
//! ([`NodeInfo`]), and the configuration says which instances should run there. An instance without
//! a guest reserves its `maxmem`. A running guest that has less reserves only its `minmem`, because
//! the point of ballooning is to leave the rest to other guests.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::{AdminState, Instance};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::params::BackendParams;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;

use crate::state::ClusterState;

/// The memory reservations of the instances that should be running, by primary node.
#[derive(Clone, Debug, Default)]
pub struct Promises(BTreeMap<NodeUuid, Vec<Promise>>);

#[derive(Clone, Copy, Debug)]
struct Promise {
    instance: InstanceUuid,
    least: MiB,
    most: MiB,
}

impl Promises {
    /// Collects the reservations on all nodes.
    #[must_use]
    pub fn new(state: &ClusterState) -> Self {
        Self::on(state, |_| true)
    }

    fn on(state: &ClusterState, is_wanted: impl Fn(NodeUuid) -> bool) -> Self {
        let mut promises = Self::default();
        for instance in state.instances.values().filter(|one| is_wanted(one.primary)) {
            if instance.admin_state == AdminState::Up {
                let least = least(state, instance);
                let most = may_use(state, instance);
                let promise = Promise { instance: instance.uuid, least, most };
                promises.0.entry(instance.primary).or_default().push(promise);
            }
        }
        promises
    }

    fn of(&self, node: NodeUuid) -> impl Iterator<Item = Promise> + '_ {
        self.0.get(&node).into_iter().flatten().copied()
    }

    /// Returns the total `maxmem` of the instances that should run on a node.
    #[must_use]
    pub fn total(&self, node: NodeUuid) -> MiB {
        MiB(self.of(node).map(|promise| promise.most.0).sum())
    }

    /// Returns the memory that a node has left for an additional instance.
    #[must_use]
    pub fn free(&self, node: NodeUuid, info: &NodeInfo) -> MiB {
        MiB(info.memory_free.0.saturating_sub(owed(self.of(node), info)))
    }
}

/// Returns the total `maxmem` of the instances that should run on a node.
#[must_use]
pub fn promised(state: &ClusterState, node: NodeUuid) -> MiB {
    let is_up_there =
        |one: &&Arc<Instance>| one.primary == node && one.admin_state == AdminState::Up;
    MiB(state.instances.values().filter(is_up_there).map(|one| may_use(state, one).0).sum())
}

/// Returns the memory that a node has left for an additional instance.
#[must_use]
pub fn free(state: &ClusterState, node: NodeUuid, info: &NodeInfo) -> MiB {
    Promises::on(state, |other| other == node).free(node, info)
}

/// Returns the memory available to an instance that starts on or migrates to a node and needs
/// `needed`.
///
/// An instance that should already run on the node has its own reservation, so it only needs memory
/// that is not in use. Otherwise no instance could start after an overcommitted node reboots. It
/// gets more than its `minmem` only if the other instances can still get their `minmem`.
#[must_use]
pub fn free_for(
    state: &ClusterState,
    node: NodeUuid,
    info: &NodeInfo,
    (instance, needed): (InstanceUuid, MiB),
) -> MiB {
    let promises = Promises::on(state, |other| other == node);
    // What is left of an earlier run of it goes before it starts.
    let left = info.memory_guests.get(&instance).copied().unwrap_or_default();
    let unused = info.memory_free.0 + left.0;
    let others = promises.of(node).filter(|one| one.instance != instance);
    match promises.of(node).find(|one| one.instance == instance && one.most >= needed) {
        None => MiB(unused.saturating_sub(owed(others, info))),
        Some(own) => {
            let modest = others.map(|other| Promise { most: other.least, ..other });
            MiB(unused.saturating_sub(owed(modest, info)).max(own.least.0.min(unused)))
        }
    }
}

/// Returns the reserved memory, in MiB, that the guests do not have yet.
fn owed(promises: impl Iterator<Item = Promise>, info: &NodeInfo) -> u64 {
    // Both are ordered by id, so one pass replaces a search for each of thousands of guests.
    let mut guests = info.memory_guests.iter().peekable();
    let mut has = |instance| {
        while guests.next_if(|(guest, _)| **guest < instance).is_some() {}
        guests.next_if(|(guest, _)| **guest == instance).map(|(_, memory)| memory.0)
    };
    let owed = |Promise { instance, least, most }| match has(instance) {
        Some(memory) => least.0.saturating_sub(memory),
        None => most.0,
    };
    promises.map(owed).sum()
}

/// Returns the effective `minmem` of an instance.
#[must_use]
pub fn least(state: &ClusterState, instance: &Instance) -> MiB {
    let inherited = || state.cluster.as_ref().map(|cluster| cluster.beparams.minmem);
    let minmem = instance.beparams.minmem.or_else(inherited);
    MiB(u64::from(minmem.unwrap_or_else(|| BackendParams::default().minmem)))
}

fn may_use(state: &ClusterState, instance: &Instance) -> MiB {
    let inherited = || state.cluster.as_ref().map(|cluster| cluster.beparams.maxmem);
    let maxmem = instance.beparams.maxmem.or_else(inherited);
    MiB(u64::from(maxmem.unwrap_or_else(|| BackendParams::default().maxmem)))
}

#[cfg(test)]
mod tests {
    use gantry_model::deltas::ConfigDelta;

    use super::*;
    use crate::state::tests::sample::{Log, instance, instance_id, node_id};

    /// Builds node 1 with four instances of 700 to 1,000 MiB. The instances in `up` should be
    /// running, and those in `guests` are running.
    fn node_with(up: &[u8], guests: &[(u8, u64)], memory_free: u64) -> (ClusterState, NodeInfo) {
        let mut log = Log::new();
        for number in 1..=4 {
            let mut one = instance(number);
            one.beparams.minmem = Some(700);
            one.beparams.maxmem = Some(1_000);
            one.admin_state = if up.contains(&number) { AdminState::Up } else { AdminState::Down };
            log.config(vec![ConfigDelta::InstanceAdd(Box::new(one))]);
        }
        let guests = guests.iter().map(|(number, memory)| (instance_id(*number), MiB(*memory)));
        let memory_free = MiB(memory_free);
        let memory_guests = guests.collect();
        (log.state, NodeInfo { memory_free, memory_guests, ..NodeInfo::default() })
    }

    fn free_for_instance(state: &ClusterState, info: &NodeInfo, number: u8) -> u64 {
        free_for(state, node_id(1), info, (instance_id(number), MiB(1_000))).0
    }

    #[test]
    fn instances_that_are_to_run_have_their_memory_before_their_guests_do() {
        let (state, info) = node_with(&[1, 2], &[(1, 1_000)], 5_000);
        assert_eq!(free(&state, node_id(1), &info), MiB(4_000));
        assert_eq!(free_for_instance(&state, &info, 3), 4_000);
        assert_eq!(Promises::new(&state).total(node_id(1)), MiB(2_000));
        assert_eq!(free(&state, node_id(2), &info), MiB(5_000));
    }

    #[test]
    fn a_running_guest_is_only_owed_its_minimum() {
        let (state, info) = node_with(&[1], &[(1, 600)], 5_000);
        assert_eq!(free(&state, node_id(1), &info), MiB(4_900));
        let (state, info) = node_with(&[1], &[(1, 800)], 5_000);
        assert_eq!(free(&state, node_id(1), &info), MiB(5_000));
        let (state, info) = node_with(&[1], &[(1, 1_600)], 5_000);
        assert_eq!(free(&state, node_id(1), &info), MiB(5_000));
    }

    #[test]
    fn where_too_much_was_promised_instances_start_until_the_memory_is_used() {
        let (state, info) = node_with(&[1, 2, 3], &[], 2_000);
        assert_eq!(free_for_instance(&state, &info, 1), 700);
        assert_eq!(free_for_instance(&state, &info, 4), 0);
        let more = (instance_id(1), MiB(1_001));
        assert_eq!(free_for(&state, node_id(1), &info, more), MiB(0), "that is a new promise");
    }

    #[test]
    fn after_a_boot_the_first_guest_leaves_the_others_their_minimum() {
        let (state, info) = node_with(&[1, 2], &[], 1_500);
        assert_eq!(free_for_instance(&state, &info, 1), 800);
    }

    #[test]
    fn what_is_left_of_an_earlier_run_is_free_for_the_next_one() {
        let (state, info) = node_with(&[1], &[(1, 1_000)], 200);
        assert_eq!(free_for_instance(&state, &info, 1), 1_200);
        assert_eq!(free_for_instance(&state, &info, 2), 200);
    }
}
