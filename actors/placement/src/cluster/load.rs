//! The load of a node, and the checks whether another instance fits.
//!
//! The checks run in Ganeti's order, because a failure is counted under the first check that fails.
//! The planned load, which includes forthcoming instances, is tracked next to the real load.

use super::{Capacity, Demand};
use crate::failure::FailMode;

/// The disk and CPU usage of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Resources {
    /// Free disk space.
    pub free_disk_mib: i64,
    /// Free spindles, with exclusive storage.
    pub n_free_spindles: i64,
    /// The total `spindle_use` of the instances, without exclusive storage.
    pub spindle_use: i64,
    /// The vCPUs in use, including those of the node's own system.
    pub n_vcpus: i64,
}

impl Resources {
    /// Accounts for the disks of an instance.
    #[inline]
    pub(super) fn take_disks(&mut self, capacity: &Capacity, demand: &Demand) {
        if demand.is_local {
            self.free_disk_mib -= demand.disk_mib;
        }
        if capacity.exclusive_storage {
            // An instance with an unknown spindle count must not fit.
            self.n_free_spindles = demand.n_spindles.map_or(-1, |n| self.n_free_spindles - n);
            self.spindle_use = 0;
        } else {
            self.n_free_spindles = 0;
            self.spindle_use += if demand.is_local { demand.spindle_use } else { 0 };
        }
    }

    /// Returns a copy that also accounts for the disks of an instance.
    #[inline]
    fn with_disks(mut self, capacity: &Capacity, demand: &Demand) -> Self {
        self.take_disks(capacity, demand);
        self
    }

    /// Releases the disks of an instance.
    fn release_disks(&mut self, capacity: &Capacity, demand: &Demand) {
        if demand.is_local {
            self.free_disk_mib += demand.disk_mib;
        }
        if capacity.exclusive_storage {
            self.n_free_spindles += demand.n_spindles.unwrap_or(0);
            self.spindle_use = 0;
        } else {
            self.n_free_spindles = 0;
            self.spindle_use -= if demand.is_local { demand.spindle_use } else { 0 };
        }
    }

    /// Checks that the disks accounted for so far fit. `strict` also enforces the disk reserve and
    /// the policy's spindle ratio.
    #[inline]
    fn check_disks(
        &self,
        capacity: &Capacity,
        strict: bool,
        may_be_full: bool,
    ) -> Result<(), FailMode> {
        let is_full = self.free_disk_mib <= 0 && !may_be_full;
        if is_full || (strict && self.free_disk_mib < capacity.disk_reserve_mib) {
            return Err(FailMode::Disk);
        }
        if capacity.exclusive_storage && self.n_free_spindles < 0 {
            return Err(FailMode::Spindles);
        }
        if strict && self.spindle_use > capacity.spindle_use_max {
            return Err(FailMode::Disk);
        }
        Ok(())
    }
}

/// The resources that instances use on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The memory of the running primary instances.
    pub instance_memory_mib: i64,
    /// The memory that must stay free to take over the instances of any one peer.
    pub reserved_memory_mib: i64,
    /// Whether the node lacks that reserve.
    pub fails_n1: bool,
    /// The usage by existing instances.
    pub real: Resources,
    /// The usage by existing and forthcoming instances.
    pub planned: Resources,
    /// The free memory if all instances ran, including forthcoming ones.
    pub planned_free_memory_mib: i64,
    /// CPU, memory, disk and network load of the primary instances. The disk load also includes the
    /// secondary instances.
    pub utilisation: [f64; 4],
    /// The number of primary instances.
    pub n_primaries: i64,
    /// The number of secondary instances.
    pub n_secondaries: i64,
    /// The number of exclusion tag conflicts: each use of a tag after the first counts once.
    pub n_conflicts: i64,
    /// The sum of the location penalties of the primary instances.
    pub misplacement: i64,
}

/// The index of the disk load in `utilisation`.
const DISK_LOAD_INDEX: usize = 2;

impl Load {
    /// The memory that is not allocated to any instance.
    #[must_use]
    pub fn unallocated_memory_mib(&self, capacity: &Capacity) -> i64 {
        capacity.memory_mib - self.instance_memory_mib
    }

    /// The memory available to new instances, after subtracting the N+1 reserve.
    #[must_use]
    pub fn available_memory_mib(&self, capacity: &Capacity) -> i64 {
        (self.unallocated_memory_mib(capacity) - self.reserved_memory_mib).max(0)
    }

    fn update_n1(&mut self, capacity: &Capacity) {
        self.fails_n1 = self.unallocated_memory_mib(capacity) <= self.reserved_memory_mib;
    }

    /// Removes a primary instance. `n_conflicts` counts its exclusion tags that other instances on
    /// the node also have.
    pub(crate) fn remove_primary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
        misplacement: i64,
    ) {
        if !demand.is_forthcoming {
            if demand.uses_memory {
                self.instance_memory_mib -= demand.memory_mib;
            }
            self.update_n1(capacity);
            self.real.release_disks(capacity, demand);
            self.real.n_vcpus -= demand.n_vcpus;
            for (sum, value) in self.utilisation.iter_mut().zip(demand.utilisation) {
                *sum -= value;
            }
            self.n_primaries -= 1;
            self.misplacement -= misplacement;
        }
        self.planned.release_disks(capacity, demand);
        self.planned.n_vcpus -= demand.n_vcpus;
        self.planned_free_memory_mib += demand.memory_mib;
        self.n_conflicts -= n_conflicts;
    }

    /// Removes a secondary instance. `reserved` is the node's N+1 reserve without it, in MiB.
    pub(crate) fn remove_secondary(&mut self, capacity: &Capacity, demand: &Demand, reserved: i64) {
        if !demand.is_forthcoming {
            self.real.release_disks(capacity, demand);
            self.reserved_memory_mib = reserved;
            self.update_n1(capacity);
            self.utilisation[DISK_LOAD_INDEX] -= demand.utilisation[DISK_LOAD_INDEX];
            self.n_secondaries -= 1;
        }
        self.planned.release_disks(capacity, demand);
    }

    /// Checks whether a primary instance fits. `n_conflicts` counts its exclusion tags that are
    /// already on the node. `force` ignores the soft limits.
    #[inline]
    pub(crate) fn check_primary(
        &self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
        force: bool,
    ) -> Result<(), FailMode> {
        if !demand.is_forthcoming {
            let memory = if demand.uses_memory { demand.memory_mib } else { 0 };
            let unallocated = self.unallocated_memory_mib(capacity) - memory;
            if unallocated <= 0 {
                return Err(FailMode::Mem);
            }
            if demand.is_local {
                self.real.with_disks(capacity, demand).check_disks(capacity, !force, false)?;
            }
            if !force {
                if unallocated <= self.reserved_memory_mib && !self.fails_n1 {
                    return Err(FailMode::Mem);
                }
                if self.real.n_vcpus + demand.n_vcpus > capacity.n_vcpus_max {
                    return Err(FailMode::Cpu);
                }
                if n_conflicts > 0 {
                    return Err(FailMode::Tags);
                }
            }
        }
        if force { Ok(()) } else { self.check_planned_primary(capacity, demand) }
    }

    #[inline]
    fn check_planned_primary(&self, capacity: &Capacity, demand: &Demand) -> Result<(), FailMode> {
        if self.planned_free_memory_mib <= demand.memory_mib {
            return Err(FailMode::Mem);
        }
        if demand.is_local {
            self.planned.with_disks(capacity, demand).check_disks(capacity, true, false)?;
        }
        if self.planned.n_vcpus + demand.n_vcpus > capacity.n_vcpus_max {
            Err(FailMode::Cpu)
        } else {
            Ok(())
        }
    }

    /// The change in an online node's penalties if it gets this primary instance.
    #[inline]
    pub(crate) fn penalty_delta_with(
        &self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
    ) -> i64 {
        let tag_penalty = 2 * n_conflicts;
        if demand.is_forthcoming {
            return tag_penalty;
        }
        let n_instances = self.n_primaries + self.n_secondaries;
        let memory = if demand.uses_memory { demand.memory_mib } else { 0 };
        let fails_n1 = self.unallocated_memory_mib(capacity) - memory <= self.reserved_memory_mib;
        let n_failing = if fails_n1 { n_instances + 1 } else { 0 };
        tag_penalty + n_failing - if self.fails_n1 { n_instances } else { 0 }
    }

    /// Adds a primary instance without checking that it fits.
    pub(crate) fn add_primary_unchecked(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
        misplacement: i64,
    ) {
        if !demand.is_forthcoming {
            if demand.uses_memory {
                self.instance_memory_mib += demand.memory_mib;
            }
            self.update_n1(capacity);
            self.real.take_disks(capacity, demand);
            self.real.n_vcpus += demand.n_vcpus;
            for (sum, value) in self.utilisation.iter_mut().zip(demand.utilisation) {
                *sum += value;
            }
            self.n_primaries += 1;
            self.misplacement += misplacement;
        }
        self.planned.take_disks(capacity, demand);
        self.planned.n_vcpus += demand.n_vcpus;
        self.planned_free_memory_mib -= demand.memory_mib;
        self.n_conflicts += n_conflicts;
    }

    /// Adds a primary instance.
    ///
    /// # Errors
    /// The [`FailMode`] of the first check that fails.
    pub(crate) fn add_primary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
        misplacement: i64,
        force: bool,
    ) -> Result<(), FailMode> {
        self.check_primary(capacity, demand, n_conflicts, force)?;
        self.add_primary_unchecked(capacity, demand, n_conflicts, misplacement);
        Ok(())
    }

    /// Checks whether a secondary instance fits. `peer_memory` is what the node would then reserve
    /// for the instance's primary node, in MiB. `has_disks` allows a full disk, for a failover that
    /// leaves the disks where they are. `force` ignores the soft limits.
    #[inline]
    pub(crate) fn check_secondary(
        &self,
        capacity: &Capacity,
        demand: &Demand,
        peer_memory: i64,
        has_disks: bool,
        force: bool,
    ) -> Result<(), FailMode> {
        if !demand.has_secondary && (!demand.is_forthcoming || !force) {
            return Err(FailMode::Disk);
        }
        let failover_memory = demand.failover_memory_mib;
        if !demand.is_forthcoming {
            let real = self.real.with_disks(capacity, demand);
            real.check_disks(capacity, !force, has_disks)?;
            let unallocated = self.unallocated_memory_mib(capacity);
            let fails_n1 = unallocated <= self.reserved_memory_mib.max(peer_memory);
            if !force && (failover_memory >= unallocated || (fails_n1 && !self.fails_n1)) {
                return Err(FailMode::Mem);
            }
        }
        if force {
            return Ok(());
        }
        self.planned.with_disks(capacity, demand).check_disks(capacity, true, false)?;
        if failover_memory >= self.planned_free_memory_mib { Err(FailMode::Mem) } else { Ok(()) }
    }

    /// Adds a secondary instance without checking that it fits.
    pub(crate) fn add_secondary_unchecked(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        peer_memory: i64,
    ) {
        self.planned.take_disks(capacity, demand);
        if !demand.is_forthcoming {
            self.real.take_disks(capacity, demand);
            self.reserved_memory_mib = self.reserved_memory_mib.max(peer_memory);
            self.update_n1(capacity);
            self.utilisation[DISK_LOAD_INDEX] += demand.utilisation[DISK_LOAD_INDEX];
            self.n_secondaries += 1;
        }
    }

    /// Adds a secondary instance.
    ///
    /// # Errors
    /// The [`FailMode`] of the first check that fails.
    pub(crate) fn add_secondary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        peer_memory: i64,
        has_disks: bool,
        force: bool,
    ) -> Result<(), FailMode> {
        self.check_secondary(capacity, demand, peer_memory, has_disks, force)?;
        self.add_secondary_unchecked(capacity, demand, peer_memory);
        Ok(())
    }
}
