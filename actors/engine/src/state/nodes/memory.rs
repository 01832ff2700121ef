//! Memory accounting for nodes. Queries, logical units and allocators all use this module, so they
//! agree on how much memory is free for instances.
//!
//! Memory is reserved for an instance as soon as its admin state is up, even if its guest has not
//! started or has not touched the memory yet. Each node reports what its guests may use
//! ([`NodeInfo`]), and the configuration says which instances should run there. An instance without
//! a guest reserves its `maxmem`. A running guest that has less reserves only its `minmem`, because
//! the point of ballooning is to leave the rest to other guests.

use std::sync::Arc;

use gantry_model::config::{AdminState, Cluster, Instance};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::params::BackendParams;
use gantry_model::rpc::memory_table::MemoryTable;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::state::ClusterState;

/// The memory reservations of the instances that should be running, by primary node.
#[derive(Clone, Default)]
pub struct MemoryReservations {
    /// The instances that `by_node` was derived from.
    instances: OrdMap<InstanceUuid, Arc<Instance>>,
    default_minmem: u32,
    default_maxmem: u32,
    /// The `maxmem` of each instance that is marked up.
    by_node: OrdMap<NodeUuid, Arc<MemoryTable>>,
    /// The total `maxmem` of the instances that are marked down, which any start may reserve.
    down_mib: OrdMap<NodeUuid, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Reservation {
    instance: InstanceUuid,
    minmem: MiB,
    maxmem: MiB,
}

/// The reservations as of the last applied entry, so that no start has to visit all instances.
///
/// It only saves time: [`MemoryReservations::new`] adds whatever has changed since. It is therefore
/// not stored, and does not count when states are compared.
#[derive(Clone, Default)]
pub struct ReservationCache(MemoryReservations);

impl ReservationCache {
    pub(crate) fn update(
        &mut self,
        instances: &OrdMap<InstanceUuid, Arc<Instance>>,
        cluster: Option<&Cluster>,
    ) {
        self.0.update(instances, cluster);
    }
}

impl PartialEq for ReservationCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ReservationCache {}

impl std::fmt::Debug for ReservationCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReservationCache").finish_non_exhaustive()
    }
}

impl MemoryReservations {
    /// Returns the reservations on all nodes.
    #[must_use]
    pub fn new(state: &ClusterState) -> Self {
        let mut reservations = state.reservation_cache.0.clone();
        reservations.update(&state.instances, state.cluster.as_deref());
        reservations
    }

    /// Visits only the instances that have changed, unless the default `maxmem` has changed.
    fn update(
        &mut self,
        instances: &OrdMap<InstanceUuid, Arc<Instance>>,
        cluster: Option<&Cluster>,
    ) {
        let default_maxmem = default_max_memory(cluster);
        if default_maxmem != self.default_maxmem {
            *self = Self { default_maxmem, ..Self::default() };
        }
        self.default_minmem = default_min_memory(cluster);
        let before = std::mem::replace(&mut self.instances, instances.clone());
        for item in before.diff(instances) {
            match item {
                DiffItem::Add(_, new) => self.reserve(new),
                DiffItem::Remove(_, old) => self.release(old),
                DiffItem::Update { old: (_, old), new: (_, new) } => {
                    self.release(old);
                    self.reserve(new);
                }
            }
        }
    }

    fn reserve(&mut self, instance: &Instance) {
        let maxmem = self.maxmem(instance);
        if instance.admin_state == AdminState::Up {
            let table = self.by_node.entry(instance.primary).or_default();
            Arc::make_mut(table).set(instance.uuid, Some(maxmem));
        } else if instance.admin_state == AdminState::Down {
            *self.down_mib.entry(instance.primary).or_default() += maxmem.0;
        }
    }

    fn release(&mut self, instance: &Instance) {
        if instance.admin_state == AdminState::Down {
            let maxmem = self.maxmem(instance);
            let total_mib = self.down_mib.remove(&instance.primary).unwrap_or_default();
            if total_mib > maxmem.0 {
                self.down_mib.insert(instance.primary, total_mib - maxmem.0);
            }
        }
        let Some(table) = self.by_node.get_mut(&instance.primary) else { return };
        Arc::make_mut(table).set(instance.uuid, None);
        if table.is_empty() {
            self.by_node.remove(&instance.primary);
        }
    }

    fn maxmem(&self, instance: &Instance) -> MiB {
        MiB(u64::from(instance.beparams.maxmem.unwrap_or(self.default_maxmem)))
    }

    fn reservation(&self, instance: InstanceUuid, maxmem: MiB) -> Reservation {
        let minmem = self.instances.get(&instance).and_then(|found| found.beparams.minmem);
        let minmem = MiB(u64::from(minmem.unwrap_or(self.default_minmem)));
        Reservation { instance, minmem, maxmem }
    }

    fn find(&self, node: NodeUuid, instance: InstanceUuid) -> Option<Reservation> {
        let maxmem = self.by_node.get(&node)?.get(instance)?;
        Some(self.reservation(instance, maxmem))
    }

    /// The reservations that may be outstanding. A guest that has its `maxmem` needs no more.
    fn unfulfilled(&self, node: NodeUuid, info: &NodeInfo) -> Vec<Reservation> {
        let Some(table) = self.by_node.get(&node) else { return Vec::new() };
        let different = table.difference(&info.memory_guests).into_iter();
        different.map(|(instance, maxmem)| self.reservation(instance, maxmem)).collect()
    }

    /// Returns the total `maxmem` of the instances that should run on a node.
    #[must_use]
    pub fn total_maxmem(&self, node: NodeUuid) -> MiB {
        self.by_node.get(&node).map_or(MiB(0), |table| table.total())
    }

    /// Returns the memory that a node has left for an additional instance.
    #[must_use]
    pub fn free_memory(&self, node: NodeUuid, info: &NodeInfo) -> MiB {
        let outstanding = outstanding_mib(self.unfulfilled(node, info).into_iter(), info);
        MiB(info.memory_free.0.saturating_sub(outstanding))
    }
}

/// Returns the total `maxmem` of the instances that should run on a node.
#[must_use]
pub fn reserved_memory(state: &ClusterState, node: NodeUuid) -> MiB {
    MemoryReservations::new(state).total_maxmem(node)
}

/// Returns the memory that a node has left for an additional instance.
#[must_use]
pub fn free_memory(state: &ClusterState, node: NodeUuid, info: &NodeInfo) -> MiB {
    MemoryReservations::new(state).free_memory(node, info)
}

/// Returns the memory available to an instance that starts on or migrates to a node and needs
/// `needed`.
///
/// An instance that should already run on the node has its own reservation, so it only needs memory
/// that is not in use. Otherwise no instance could start after an overcommitted node reboots. It
/// gets more than its `minmem` only if the other instances can still get their `minmem`.
#[must_use]
pub fn free_memory_for(
    state: &ClusterState,
    node: NodeUuid,
    info: &NodeInfo,
    instance: InstanceUuid,
    needed: MiB,
) -> MiB {
    let reservations = MemoryReservations::new(state);
    // A leftover guest from an earlier run is removed before the instance starts.
    let leftover = info.memory_guests.get(instance).unwrap_or_default();
    let unused = info.memory_free.0 + leftover.0;
    let unfulfilled = reservations.unfulfilled(node, info).into_iter();
    let others = unfulfilled.filter(|reservation| reservation.instance != instance);
    match reservations.find(node, instance).filter(|own| own.maxmem >= needed) {
        None => MiB(unused.saturating_sub(outstanding_mib(others, info))),
        Some(own) => {
            let at_minmem = others.map(|other| Reservation { maxmem: other.minmem, ..other });
            MiB(unused
                .saturating_sub(outstanding_mib(at_minmem, info))
                .max(own.minmem.0.min(unused)))
        }
    }
}

/// Whether `needed` is safe from all other starts as soon as the instance is marked up.
///
/// [`free_memory_for`] leaves a guest that is still starting only its `minmem`, and not even that
/// if the node is overcommitted.
#[must_use]
pub fn is_covered_by_reservation(
    state: &ClusterState,
    node: NodeUuid,
    info: &NodeInfo,
    instance: &Instance,
    needed: MiB,
) -> bool {
    let left_by_others = free_memory_for(state, node, info, instance.uuid, MiB(u64::MAX));
    needed <= min_memory(state, instance) && needed <= left_by_others
}

/// Returns the most that [`reserved_memory`] may become on the instance's primary node, if a start
/// that needs `needed` cannot compete with other starts there.
///
/// That is the case if its reservation covers `needed`, and all instances of the node can have
/// their `maxmem` at once. Those that are down do not count if this one is already up, because
/// their starts respect its reservation. Otherwise the result is `None`.
#[must_use]
pub fn limit_for_parallel_start(
    state: &ClusterState,
    info: &NodeInfo,
    instance: &Instance,
    needed: MiB,
) -> Option<MiB> {
    let node = instance.primary;
    let reservations = MemoryReservations::new(state);
    let down_mib = if instance.admin_state == AdminState::Up {
        0
    } else {
        reservations.down_mib.get(&node).copied().unwrap_or_default()
    };
    // A guest that has less than its `maxmem` gets all of it if it is started again.
    let unfulfilled = reservations.unfulfilled(node, info).into_iter();
    let at_maxmem = unfulfilled.map(|other| Reservation { minmem: other.maxmem, ..other });
    let spare_mib = info.memory_free.0.checked_sub(outstanding_mib(at_maxmem, info))?;
    let limit = MiB(reservations.total_maxmem(node).0.saturating_add(spare_mib));
    // While the node reports a leftover guest, other jobs leave the instance only its `minmem`.
    let reserved = match info.memory_guests.get(instance.uuid) {
        Some(_) => min_memory(state, instance),
        None => reservations.maxmem(instance),
    };
    (needed <= reserved && down_mib <= spare_mib).then_some(limit)
}

/// Returns the reserved memory, in MiB, that the guests do not have yet.
fn outstanding_mib(reservations: impl Iterator<Item = Reservation>, info: &NodeInfo) -> u64 {
    let shortfall = |reservation: Reservation| match info.memory_guests.get(reservation.instance) {
        Some(memory) => reservation.minmem.0.saturating_sub(memory.0),
        None => reservation.maxmem.0,
    };
    reservations.map(shortfall).sum()
}

/// Returns the effective `minmem` of an instance.
#[must_use]
pub fn min_memory(state: &ClusterState, instance: &Instance) -> MiB {
    let inherited = || default_min_memory(state.cluster.as_deref());
    MiB(u64::from(instance.beparams.minmem.unwrap_or_else(inherited)))
}

fn default_min_memory(cluster: Option<&Cluster>) -> u32 {
    cluster.map_or_else(|| BackendParams::default().minmem, |cluster| cluster.beparams.minmem)
}

fn default_max_memory(cluster: Option<&Cluster>) -> u32 {
    cluster.map_or_else(|| BackendParams::default().maxmem, |cluster| cluster.beparams.maxmem)
}

#[cfg(test)]
mod tests {
    use gantry_model::deltas::ConfigDelta;

    use super::*;
    use crate::state::tests::sample::Log;
    use crate::state::tests::sample::instance;
    use crate::state::tests::sample::instance_id;
    use crate::state::tests::sample::node_id;

    /// Builds node 1 with four instances of 700 to 1,000 MiB. The instances in `up` should be
    /// running, and those in `guests` are running.
    fn node_with(up: &[u8], guests: &[(u8, u64)], memory_free: u64) -> (ClusterState, NodeInfo) {
        let mut log = Log::new();
        for number in 1..=4 {
            let mut config = instance(number);
            config.beparams.minmem = Some(700);
            config.beparams.maxmem = Some(1_000);
            config.admin_state =
                if up.contains(&number) { AdminState::Up } else { AdminState::Down };
            log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(config))]);
        }
        let guests = guests.iter().map(|(number, memory)| (instance_id(*number), MiB(*memory)));
        let memory_free = MiB(memory_free);
        let memory_guests = guests.collect();
        (log.state, NodeInfo { memory_free, memory_guests, ..NodeInfo::default() })
    }

    fn free_for_instance(state: &ClusterState, info: &NodeInfo, number: u8) -> u64 {
        free_memory_for(state, node_id(1), info, instance_id(number), MiB(1_000)).0
    }

    #[test]
    fn memory_is_reserved_before_the_guest_starts() {
        let (state, info) = node_with(&[1, 2], &[(1, 1_000)], 5_000);
        assert_eq!(free_memory(&state, node_id(1), &info), MiB(4_000));
        assert_eq!(free_for_instance(&state, &info, 3), 4_000);
        assert_eq!(MemoryReservations::new(&state).total_maxmem(node_id(1)), MiB(2_000));
        assert_eq!(free_memory(&state, node_id(2), &info), MiB(5_000));
    }

    #[test]
    fn applying_an_entry_leaves_no_instance_for_a_start_to_visit() {
        let (state, info) = node_with(&[1, 2, 3], &[(1, 1_000), (2, 1_000)], 5_000);
        let cached = &state.reservation_cache.0;
        assert!(cached.instances.ptr_eq(&state.instances));
        assert_eq!(cached.unfulfilled(node_id(1), &info).len(), 1);
    }

    #[test]
    fn reservations_follow_changes_that_the_cache_has_not_seen() {
        let (mut state, _) = node_with(&[1, 2, 3], &[], 0);
        let reserved =
            |state: &ClusterState| [1, 2].map(|number| reserved_memory(state, node_id(number)).0);
        state.instances.remove(&instance_id(1));
        let moved = Arc::make_mut(state.instances.get_mut(&instance_id(2)).expect("added"));
        moved.primary = node_id(2);
        moved.beparams.maxmem = None;
        let inherited = state.cluster.as_ref().expect("initialized").beparams.maxmem;
        assert_eq!(reserved(&state), [1_000, u64::from(inherited)]);
        Arc::make_mut(state.cluster.as_mut().expect("initialized")).beparams.maxmem = 77;
        assert_eq!(reserved(&state), [1_000, 77]);
    }

    #[test]
    fn a_running_guest_reserves_only_its_minimum() {
        let (state, info) = node_with(&[1], &[(1, 600)], 5_000);
        assert_eq!(free_memory(&state, node_id(1), &info), MiB(4_900));
        let (state, info) = node_with(&[1], &[(1, 800)], 5_000);
        assert_eq!(free_memory(&state, node_id(1), &info), MiB(5_000));
        let (state, info) = node_with(&[1], &[(1, 1_600)], 5_000);
        assert_eq!(free_memory(&state, node_id(1), &info), MiB(5_000));
    }

    #[test]
    fn instances_on_an_overcommitted_node_start_until_memory_runs_out() {
        let (state, info) = node_with(&[1, 2, 3], &[], 2_000);
        assert_eq!(free_for_instance(&state, &info, 1), 700);
        assert_eq!(free_for_instance(&state, &info, 4), 0);
        let available = free_memory_for(&state, node_id(1), &info, instance_id(1), MiB(1_001));
        assert_eq!(available, MiB(0), "more than maxmem needs a new reservation");
    }

    #[test]
    fn after_a_boot_the_first_guest_leaves_the_others_their_minimum() {
        let (state, info) = node_with(&[1, 2], &[], 1_500);
        assert_eq!(free_for_instance(&state, &info, 1), 800);
    }

    #[test]
    fn a_reservation_covers_only_the_minimum_and_nothing_on_an_overcommitted_node() {
        let is_covered = |memory_free, needed| {
            let (state, info) = node_with(&[1, 2], &[], memory_free);
            let first = &state.instances[&instance_id(1)];
            is_covered_by_reservation(&state, node_id(1), &info, first, MiB(needed))
        };
        assert!(is_covered(1_700, 700));
        assert!(!is_covered(1_699, 700));
        assert!(!is_covered(5_000, 701));
    }

    #[test]
    fn starts_are_parallel_only_if_all_instances_can_have_their_maximum() {
        let limit = |memory_free, needed| {
            let (mut state, info) = node_with(&[1], &[(1, 800)], memory_free);
            let started = Arc::make_mut(state.instances.get_mut(&instance_id(2)).expect("added"));
            started.admin_state = AdminState::Up;
            limit_for_parallel_start(&state, &info, &state.instances[&instance_id(3)], MiB(needed))
        };
        assert_eq!(limit(3_200, 1_000), Some(MiB(4_000)));
        assert_eq!(limit(3_199, 1_000), None);
        assert_eq!(limit(9_000, 1_001), None);
    }

    #[test]
    fn instances_that_are_down_do_not_serialize_the_starts_of_those_that_are_up() {
        let is_parallel = |memory_free, number| {
            let (state, info) = node_with(&[1, 2], &[], memory_free);
            let started = &state.instances[&instance_id(number)];
            limit_for_parallel_start(&state, &info, started, MiB(1_000)).is_some()
        };
        assert!(is_parallel(2_000, 1));
        assert!(!is_parallel(1_999, 1));
        assert!(!is_parallel(3_000, 3));
    }

    #[test]
    fn a_start_that_replaces_a_leftover_guest_is_parallel_only_up_to_its_minimum() {
        let (state, info) = node_with(&[1], &[(1, 100)], 9_000);
        let started = &state.instances[&instance_id(1)];
        assert!(limit_for_parallel_start(&state, &info, started, MiB(700)).is_some());
        assert!(limit_for_parallel_start(&state, &info, started, MiB(701)).is_none());
    }

    #[test]
    fn the_memory_of_a_leftover_guest_is_free_for_its_next_run() {
        let (state, info) = node_with(&[1], &[(1, 1_000)], 200);
        assert_eq!(free_for_instance(&state, &info, 1), 1_200);
        assert_eq!(free_for_instance(&state, &info, 2), 200);
    }
}
