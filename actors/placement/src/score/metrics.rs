//! The metrics of the cluster score and the per-node measurements behind them.

use crate::cluster::{Capacity, Demand, Load, Resources, to_f64};

/// How a metric aggregates the nodes' measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aggregation {
    /// The standard deviation over online nodes of this lane.
    Deviation(usize),
    /// A count of violations, or a sum.
    Sum,
}

/// A component of the score.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The name that Ganeti's htools use.
    pub name: &'static str,
    /// The factor by which the metric's value enters the score.
    pub weight: f64,
    kind: Aggregation,
}

/// The length of [`METRICS`].
pub const N_METRICS: usize = 20;

const fn deviation(name: &'static str, weight: f64, lane: usize) -> Metric {
    Metric { name, weight, kind: Aggregation::Deviation(lane) }
}

const fn sum(name: &'static str, weight: f64) -> Metric {
    Metric { name, weight, kind: Aggregation::Sum }
}

/// All components of the score, in the order in which they are summed.
pub const METRICS: [Metric; N_METRICS] = [
    deviation("free_mem_cv", 0.5, MEMORY),
    deviation("free_disk_cv", 0.5, DISK),
    sum("n1_cnt", 1.0),
    deviation("reserved_mem_cv", 1.0, RESERVED),
    sum("offline_all_cnt", 4.0),
    sum("offline_pri_cnt", 16.0),
    deviation("vcpu_ratio_cv", 0.5, VCPUS),
    deviation("cpu_load_cv", 1.0, CPU_LOAD),
    deviation("mem_load_cv", 1.0, MEMORY_LOAD),
    deviation("disk_load_cv", 1.0, DISK_LOAD),
    deviation("net_load_cv", 1.0, NETWORK_LOAD),
    sum("pri_tags_score", 2.0),
    deviation("spindles_cv", 0.5, SPINDLES),
    deviation("free_mem_cv_forth", 0.5, PLANNED_MEMORY),
    deviation("free_disk_cv_forth", 0.5, PLANNED_DISK),
    deviation("vcpu_ratio_cv_forth", 0.5, PLANNED_VCPUS),
    deviation("spindles_cv_forth", 0.5, PLANNED_SPINDLES),
    sum("location_score", 1.0),
    sum("location_exclusion_score", 1.0),
    sum("reserved_mem_rtotal", RESERVED_TOTAL_WEIGHT),
];

/// The weight of the sum of the reserved memory ratios.
pub(crate) const RESERVED_TOTAL_WEIGHT: f64 = 0.25;

/// The number of measurements per node: 13, padded so that the compiler can use SIMD lanes. The
/// first half depends on disks and the second on guests, because most moves change only one half.
pub(crate) const LANES: usize = 16;

/// The first lane of the guest half.
pub(crate) const FIRST_GUEST_LANE: usize = 8;

/// The number of distinct lanes per half in most clusters. Without forthcoming instances, planned
/// usage equals real usage; without load measurements, every load equals the instance count.
pub(crate) const DISTINCT_LANES_PER_HALF: usize = 4;

/// The number of lanes per half.
pub(crate) const LANES_PER_HALF: usize = 8;

const DISK: usize = 0;
const DISK_LOAD: usize = 1;
const SPINDLES: usize = 2;
/// The lane of reserved memory. Its sum is also a metric.
pub(crate) const RESERVED: usize = 3;
const PLANNED_DISK: usize = 4;
const PLANNED_SPINDLES: usize = 5;
const MEMORY: usize = FIRST_GUEST_LANE;
const VCPUS: usize = FIRST_GUEST_LANE + 1;
const CPU_LOAD: usize = FIRST_GUEST_LANE + 2;
const PLANNED_MEMORY: usize = FIRST_GUEST_LANE + 3;
const MEMORY_LOAD: usize = FIRST_GUEST_LANE + 4;
const NETWORK_LOAD: usize = FIRST_GUEST_LANE + 5;
const PLANNED_VCPUS: usize = FIRST_GUEST_LANE + 6;

/// One value per lane, such as the measurements of a node.
pub(crate) type Lanes = [f64; LANES];

/// The weight of each lane's standard deviation.
pub(super) const WEIGHTS: Lanes = {
    let mut weights = [0.0; LANES];
    let mut index = 0;
    while index < N_METRICS {
        if let Aggregation::Deviation(lane) = METRICS[index].kind {
            weights[lane] = METRICS[index].weight;
        }
        index += 1;
    }
    weights
};

/// The weights if the first lanes of each half also stand in for their duplicates.
pub(super) const FIRST_LANES_WEIGHTS: Lanes = {
    let mut weights = WEIGHTS;
    let same = [
        (PLANNED_DISK, DISK),
        (PLANNED_SPINDLES, SPINDLES),
        (MEMORY_LOAD, CPU_LOAD),
        (NETWORK_LOAD, CPU_LOAD),
        (PLANNED_VCPUS, VCPUS),
    ];
    let mut index = 0;
    while index < same.len() {
        let (lane, first) = same[index];
        weights[first] += weights[lane];
        weights[lane] = 0.0;
        index += 1;
    }
    weights
};

/// The ratio of `free` to `total`. A total of zero counts as entirely free.
fn free_ratio(free: i64, total: f64) -> f64 {
    if total == 0.0 { 1.0 } else { to_f64(free) / total }
}

/// The free fraction of disk space, or of spindles with exclusive storage.
#[inline]
pub(crate) fn free_disk(capacity: &Capacity, resources: &Resources) -> f64 {
    if capacity.exclusive_storage {
        free_ratio(resources.n_free_spindles, to_f64(capacity.n_spindles))
    } else {
        free_ratio(resources.free_disk_mib, capacity.total_disk_mib)
    }
}

/// The fraction of memory that is not allocated to any instance.
#[inline]
pub(crate) fn free_memory(capacity: &Capacity, load: &Load) -> f64 {
    to_f64(load.unallocated_memory_mib(capacity)) / capacity.total_memory_mib
}

/// Free disk space, used vCPUs and spindle use, each relative to the node's capacity.
#[inline]
fn resource_ratios(capacity: &Capacity, resources: &Resources) -> (f64, f64, f64) {
    let vcpus = to_f64(resources.n_vcpus) / capacity.n_cpus / capacity.cpu_speed;
    (
        free_disk(capacity, resources),
        vcpus,
        to_f64(resources.spindle_use) / capacity.spindle_use_policy,
    )
}

/// Measures the first `N` lanes of each half for a node.
#[inline]
pub(crate) fn measure<const N: usize>(capacity: &Capacity, load: &Load) -> Lanes {
    let total = capacity.total_memory_mib;
    let mut lanes = [0.0; LANES];
    (lanes[DISK], lanes[VCPUS], lanes[SPINDLES]) = resource_ratios(capacity, &load.real);
    lanes[RESERVED] = to_f64(load.reserved_memory_mib) / total;
    lanes[MEMORY] = free_memory(capacity, load);
    lanes[PLANNED_MEMORY] = to_f64(load.planned_free_memory_mib) / total;
    [lanes[CPU_LOAD], _, lanes[DISK_LOAD], _] = load.utilisation;
    if N > DISTINCT_LANES_PER_HALF {
        (lanes[PLANNED_DISK], lanes[PLANNED_VCPUS], lanes[PLANNED_SPINDLES]) =
            resource_ratios(capacity, &load.planned);
        [_, lanes[MEMORY_LOAD], _, lanes[NETWORK_LOAD]] = load.utilisation;
    }
    lanes
}

/// Measures all lanes for a node.
pub(crate) fn measure_all(capacity: &Capacity, load: &Load) -> Lanes {
    measure::<LANES_PER_HALF>(capacity, load)
}

/// The factor for each lane that converts an instance's footprint into a change on this node.
pub(crate) fn lane_factors(capacity: &Capacity) -> Lanes {
    let share = |total: f64| if total == 0.0 { 0.0 } else { 1.0 / total };
    let disk = if capacity.exclusive_storage {
        share(to_f64(capacity.n_spindles))
    } else {
        share(capacity.total_disk_mib)
    };
    let memory = 1.0 / capacity.total_memory_mib;
    let vcpus = 1.0 / capacity.n_cpus / capacity.cpu_speed;
    let spindles = 1.0 / capacity.spindle_use_policy;
    let mut units = [0.0; LANES];
    for (lanes, unit) in [
        ([DISK, PLANNED_DISK], disk),
        ([SPINDLES, PLANNED_SPINDLES], spindles),
        ([VCPUS, PLANNED_VCPUS], vcpus),
        ([MEMORY, PLANNED_MEMORY], memory),
        ([DISK_LOAD, CPU_LOAD], 1.0),
        ([MEMORY_LOAD, NETWORK_LOAD], 1.0),
        ([RESERVED, RESERVED], memory),
    ] {
        for lane in lanes {
            units[lane] = unit;
        }
    }
    units
}

/// The change that adding an instance causes in each lane, before scaling by [`lane_factors`]. The
/// first half is for its disks and the second for its guest. Reserved memory is not included.
pub(super) fn footprint(demand: &Demand, exclusive_storage: bool) -> Lanes {
    let mut lanes = [0.0; LANES];
    let (disk, spindles) = if exclusive_storage {
        (demand.n_spindles.unwrap_or_default(), 0)
    } else if demand.is_local {
        (demand.disk_mib, demand.spindle_use)
    } else {
        (0, 0)
    };
    lanes[PLANNED_DISK] = -to_f64(disk);
    lanes[PLANNED_SPINDLES] = to_f64(spindles);
    lanes[PLANNED_MEMORY] = -to_f64(demand.memory_mib);
    lanes[PLANNED_VCPUS] = to_f64(demand.n_vcpus);
    if !demand.is_forthcoming {
        (lanes[DISK], lanes[SPINDLES]) = (lanes[PLANNED_DISK], lanes[PLANNED_SPINDLES]);
        lanes[VCPUS] = lanes[PLANNED_VCPUS];
        lanes[MEMORY] = if demand.uses_memory { lanes[PLANNED_MEMORY] } else { 0.0 };
        [lanes[CPU_LOAD], lanes[MEMORY_LOAD], lanes[DISK_LOAD], lanes[NETWORK_LOAD]] =
            demand.utilisation;
    }
    lanes
}

/// The violation counts of one or more nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Penalties {
    n_failing_n1: i64,
    n_offline: i64,
    n_offline_primaries: i64,
    n_conflicts: i64,
    misplacement: i64,
}

impl Penalties {
    pub(crate) fn for_node(capacity: &Capacity, load: &Load) -> Self {
        let n_instances = load.n_primaries + load.n_secondaries;
        if capacity.is_offline {
            let n_offline_primaries = load.n_primaries;
            return Self { n_offline: n_instances, n_offline_primaries, ..Self::default() };
        }
        Self {
            n_failing_n1: if load.fails_n1 { n_instances } else { 0 },
            n_conflicts: load.n_conflicts,
            misplacement: load.misplacement,
            ..Self::default()
        }
    }

    fn zip(self, other: Self, f: impl Fn(i64, i64) -> i64) -> Self {
        Self {
            n_failing_n1: f(self.n_failing_n1, other.n_failing_n1),
            n_offline: f(self.n_offline, other.n_offline),
            n_offline_primaries: f(self.n_offline_primaries, other.n_offline_primaries),
            n_conflicts: f(self.n_conflicts, other.n_conflicts),
            misplacement: f(self.misplacement, other.misplacement),
        }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        self.zip(other, |a, b| a + b)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.zip(other, |a, b| a - b)
    }

    /// The weighted sum that these counts add to the score.
    pub(crate) fn weighted_sum(self) -> i64 {
        let heavy = 4 * self.n_offline + 16 * self.n_offline_primaries + 2 * self.n_conflicts;
        self.n_failing_n1 + heavy + self.misplacement
    }
}

/// The values of all metrics.
pub(super) fn metric_values(
    counts: Penalties,
    deviations: &Lanes,
    exclusion_surplus: i64,
    reserved: f64,
) -> [f64; N_METRICS] {
    let mut values = METRICS.map(|metric| match metric.kind {
        Aggregation::Deviation(lane) => deviations[lane],
        Aggregation::Sum => 0.0,
    });
    let sums = [
        counts.n_failing_n1,
        counts.n_offline,
        counts.n_offline_primaries,
        counts.n_conflicts,
        counts.misplacement,
        exclusion_surplus,
    ];
    let sum_indices = (0..N_METRICS).filter(|&index| METRICS[index].kind == Aggregation::Sum);
    for (index, sum) in sum_indices.zip(sums) {
        values[index] = to_f64(sum);
    }
    values[N_METRICS - 1] = reserved;
    values
}
