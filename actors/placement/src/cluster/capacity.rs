//! The capacity of a node.

use crate::description::{Node, Policy};
use crate::index::GroupIdx;
use crate::score::{Lanes, lane_factors};
use crate::tags::TagRules;

/// The properties of a node that do not depend on the layout.
#[derive(Clone, Debug)]
pub struct Capacity {
    /// The node group that the node belongs to.
    pub group: GroupIdx,
    /// Whether the node cannot take instances: it is offline, drained or has no data.
    pub is_offline: bool,
    /// Total physical memory.
    pub total_memory_mib: f64,
    /// Memory for instances: the total without the node's own memory and the missing memory.
    pub memory_mib: i64,
    /// Memory in use that neither the node nor an instance accounts for. Negative if instances use
    /// less than their allocation.
    pub missing_memory_mib: i64,
    /// Total disk space.
    pub total_disk_mib: f64,
    /// Disk space that must stay free.
    pub disk_reserve_mib: i64,
    /// The number of logical CPUs.
    pub n_cpus: f64,
    /// CPU speed relative to a standard node, which has 1.
    pub cpu_speed: f64,
    /// The vCPUs per CPU that the instance policy allows.
    pub vcpu_ratio: f64,
    /// `vcpu_ratio` times `n_cpus`, rounded down.
    pub n_vcpus_policy: i64,
    /// The highest vCPU count that passes the ratio check.
    pub n_vcpus_max: i64,
    /// The number of spindles.
    pub n_spindles: i64,
    /// The total spindle use that the instance policy allows.
    pub spindle_use_policy: f64,
    /// `spindle_use_policy`, rounded down.
    pub spindle_use_max: i64,
    /// Whether each disk gets dedicated spindles.
    pub exclusive_storage: bool,
    /// The node's failure domains, as sorted interned tags.
    pub(crate) locations: Box<[u32]>,
    pub(crate) migration_tags: Box<[u32]>,
    pub(crate) accepted_migration_tags: Box<[u32]>,
    /// The factors that convert an instance's demand into the lanes of the score.
    pub(crate) lane_factors: Lanes,
}

/// Rounds down. Values outside the range of `i64` saturate.
#[expect(clippy::cast_possible_truncation, reason = "a float-to-integer cast saturates")]
pub(crate) fn floor_to_i64(value: f64) -> i64 {
    value.floor() as i64
}

/// Converts a count or size. These are far below 2^53, so the result is exact.
#[expect(clippy::cast_precision_loss, reason = "the parsers limit all numbers")]
pub(crate) fn to_f64(value: i64) -> f64 {
    value as f64
}

impl Capacity {
    pub(super) fn new(
        node: &Node,
        policy: &Policy,
        tags: &mut TagRules,
        disk_reserve_ratio: f64,
    ) -> Self {
        let spindle_use_policy = policy.spindle_ratio * to_f64(node.n_spindles);
        let mut capacity = Self {
            group: node.group,
            is_offline: node.is_offline,
            total_memory_mib: node.total_memory_mib,
            memory_mib: 0,
            missing_memory_mib: 0,
            total_disk_mib: node.total_disk_mib,
            disk_reserve_mib: floor_to_i64(disk_reserve_ratio * node.total_disk_mib),
            n_cpus: node.n_cpus,
            cpu_speed: node.cpu_speed,
            vcpu_ratio: policy.vcpu_ratio,
            n_vcpus_policy: floor_to_i64(policy.vcpu_ratio * node.n_cpus),
            n_vcpus_max: n_vcpus_max(policy.vcpu_ratio, node.n_cpus),
            n_spindles: node.n_spindles,
            spindle_use_policy,
            spindle_use_max: floor_to_i64(spindle_use_policy),
            exclusive_storage: node.exclusive_storage,
            locations: tags.locations(node),
            migration_tags: tags.migration_tags(node),
            accepted_migration_tags: tags.accepted_migration_tags(node),
            lane_factors: Lanes::default(),
        };
        capacity.lane_factors = lane_factors(&capacity);
        capacity
    }
}

/// The highest vCPU count whose ratio to `n_cpus` does not exceed `ratio`. This can differ from the
/// product, because Ganeti compares the rounded floating-point quotient.
fn n_vcpus_max(ratio: f64, n_cpus: f64) -> i64 {
    if n_cpus <= 0.0 {
        return 0;
    }
    let mut n = floor_to_i64(ratio * n_cpus).saturating_add(1);
    while n > 0 && ratio < to_f64(n) / n_cpus {
        n -= 1;
    }
    n
}
