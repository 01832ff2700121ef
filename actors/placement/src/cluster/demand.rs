//! The resources that an instance needs.

use crate::description::Instance;
use crate::tags::TagRules;

/// The properties of an instance that do not depend on its placement.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The memory allocated to the instance.
    pub memory_mib: i64,
    /// The disk space needed on each node that holds the disks.
    pub disk_mib: i64,
    /// The number of vCPUs, or 0 if the instance is marked offline.
    pub n_vcpus: i64,
    /// The `spindle_use` backend parameter, a measure of disk I/O.
    pub spindle_use: i64,
    /// The total number of spindles of the disks, if known.
    pub n_spindles: Option<i64>,
    /// Whether the instance currently occupies memory on its primary node.
    pub uses_memory: bool,
    /// The memory that the secondary node reserves for a failover.
    pub failover_memory_mib: i64,
    /// Whether the disks use the disk space that nodes report.
    pub is_local: bool,
    /// Whether the disks are replicated to a secondary node.
    pub has_secondary: bool,
    /// Whether the instance is forthcoming: it reserves resources but does not exist yet.
    pub is_forthcoming: bool,
    /// Whether balancing may move the instance.
    pub is_movable: bool,
    /// Whether the instance needs PCI devices. The description says which.
    pub needs_devices: bool,
    /// Whether a rule keeps the instance with others. The description says which.
    pub is_kept_together: bool,
    /// CPU, memory, disk and network load, in arbitrary units.
    pub utilisation: [f64; 4],
    pub(crate) exclusion_tags: Box<[u32]>,
    pub(crate) desired_locations: Box<[u32]>,
}

impl Demand {
    pub(crate) fn new(instance: &Instance, tags: &mut TagRules) -> Self {
        let is_in_use = instance.status != crate::description::InstanceStatus::AdminOffline;
        let needs_reserve = is_in_use && instance.auto_balance;
        Self {
            memory_mib: instance.memory_mib,
            disk_mib: instance.disk_mib,
            n_vcpus: if is_in_use { instance.n_vcpus } else { 0 },
            spindle_use: instance.spindle_use,
            n_spindles: instance.spindles(),
            uses_memory: instance.uses_memory(),
            failover_memory_mib: if needs_reserve { instance.memory_mib } else { 0 },
            is_local: instance.template.is_local(),
            has_secondary: instance.template.has_secondary(),
            is_forthcoming: instance.is_forthcoming,
            is_movable: instance.template.is_balanced()
                && instance.auto_balance
                && !instance.is_pinned,
            needs_devices: !instance.constraints.devices.is_empty(),
            is_kept_together: instance.constraints.together.is_some(),
            utilisation: [1.0; 4],
            exclusion_tags: tags.exclusion_tags(instance),
            desired_locations: tags.desired_locations(instance),
        }
    }

    /// Whether the score needs all its lanes, because this instance makes lanes differ that would
    /// otherwise be equal.
    pub(crate) fn needs_all_lanes(&self) -> bool {
        let [cpu, memory, _, network] = self.utilisation;
        self.is_forthcoming || cpu != memory || cpu != network
    }
}
