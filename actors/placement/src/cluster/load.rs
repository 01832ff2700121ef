//! What the instances on a node take of it, and whether one more fits.
//!
//! The order of the checks is Ganeti's, because failures are counted by the first that says no.
//! What is planned for forthcoming instances is kept beside what is real.

use super::{Capacity, Demand};
use crate::failure::FailMode;

/// Disks and processors of a node, as instances use them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Resources {
    /// Free disk space.
    pub free_disk_mib: i64,
    /// Free spindles, with exclusive storage.
    pub n_free_spindles: i64,
    /// Weight on spindles, without exclusive storage.
    pub spindle_use: i64,
    /// Virtual processors in use, those of the node's own system included.
    pub n_vcpus: i64,
}

impl Resources {
    /// Takes what the disks of an instance need.
    #[inline]
    pub(super) fn take_disks(&mut self, capacity: &Capacity, demand: &Demand) {
        if demand.is_local {
            self.free_disk_mib -= demand.disk_mib;
        }
        if capacity.exclusive_storage {
            // Without a word of how many it needs, the instance must not come here.
            self.n_free_spindles = demand.n_spindles.map_or(-1, |n| self.n_free_spindles - n);
            self.spindle_use = 0;
        } else {
            self.n_free_spindles = 0;
            self.spindle_use += if demand.is_local { demand.spindle_use } else { 0 };
        }
    }

    /// The same after that.
    #[inline]
    fn with_disks(mut self, capacity: &Capacity, demand: &Demand) -> Self {
        self.take_disks(capacity, demand);
        self
    }

    /// Gives it back.
    fn give_disks(&mut self, capacity: &Capacity, demand: &Demand) {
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

    /// Whether disks that have been taken fit. Strictly: within what is kept free and what the
    /// policy allows.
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

/// All that instances take of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// Memory of the instances that run on it.
    pub instance_memory_mib: i64,
    /// Memory that it needs free, should the worst other node fail.
    pub reserved_memory_mib: i64,
    /// Whether it has less than that.
    pub fails_n1: bool,
    /// What is real.
    pub real: Resources,
    /// The same with what is planned.
    pub planned: Resources,
    /// Free memory when all instances run, planned ones included.
    pub planned_free_memory_mib: i64,
    /// Sum of what its primary instances use; of disks, its secondary ones, too.
    pub utilisation: [f64; 4],
    /// Instances that run on it.
    pub n_primaries: i64,
    /// Instances that it has copies of.
    pub n_secondaries: i64,
    /// Exclusion tags of primary instances that are there more than once, counted without the
    /// first.
    pub n_conflicts: i64,
    /// Sum of what counts against the places of its primary instances.
    pub misplacement: i64,
}

/// The position of disks in what is measured of instances.
const DISK: usize = 2;

impl Load {
    /// Memory that no instance on the node has.
    #[must_use]
    pub fn unallocated_memory_mib(&self, capacity: &Capacity) -> i64 {
        capacity.memory_mib - self.instance_memory_mib
    }

    /// Memory that new instances could have.
    #[must_use]
    pub fn available_memory_mib(&self, capacity: &Capacity) -> i64 {
        (self.unallocated_memory_mib(capacity) - self.reserved_memory_mib).max(0)
    }

    fn judge_n1(&mut self, capacity: &Capacity) {
        self.fails_n1 = self.unallocated_memory_mib(capacity) <= self.reserved_memory_mib;
    }

    /// Takes a primary instance away. `n_conflicts` of its tags are also those of others here.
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
            self.judge_n1(capacity);
            self.real.give_disks(capacity, demand);
            self.real.n_vcpus -= demand.n_vcpus;
            for (sum, one) in self.utilisation.iter_mut().zip(demand.utilisation) {
                *sum -= one;
            }
            self.n_primaries -= 1;
            self.misplacement -= misplacement;
        }
        self.planned.give_disks(capacity, demand);
        self.planned.n_vcpus -= demand.n_vcpus;
        self.planned_free_memory_mib += demand.memory_mib;
        self.n_conflicts -= n_conflicts;
    }

    /// Takes a secondary instance away. `reserved` is what the node then has to keep free.
    pub(crate) fn remove_secondary(&mut self, capacity: &Capacity, demand: &Demand, reserved: i64) {
        if !demand.is_forthcoming {
            self.real.give_disks(capacity, demand);
            self.reserved_memory_mib = reserved;
            self.judge_n1(capacity);
            self.utilisation[DISK] -= demand.utilisation[DISK];
            self.n_secondaries -= 1;
        }
        self.planned.give_disks(capacity, demand);
    }

    /// Whether a primary instance fits, `n_conflicts` of whose tags are there already. With `force`
    /// only what cannot be is refused; what should not be is not.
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
            match () {
                () if force => {}
                () if unallocated <= self.reserved_memory_mib && !self.fails_n1 => {
                    return Err(FailMode::Mem);
                }
                () if self.real.n_vcpus + demand.n_vcpus > capacity.n_vcpus_max => {
                    return Err(FailMode::Cpu);
                }
                () if n_conflicts > 0 => return Err(FailMode::Tags),
                () => {}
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

    /// How many faults more an online node has with a primary instance.
    #[inline]
    pub(crate) fn new_faults_with(
        &self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
    ) -> i64 {
        let of_tags = 2 * n_conflicts;
        if demand.is_forthcoming {
            return of_tags;
        }
        let n_instances = self.n_primaries + self.n_secondaries;
        let memory = if demand.uses_memory { demand.memory_mib } else { 0 };
        let fails_n1 = self.unallocated_memory_mib(capacity) - memory <= self.reserved_memory_mib;
        let n_failing = if fails_n1 { n_instances + 1 } else { 0 };
        of_tags + n_failing - if self.fails_n1 { n_instances } else { 0 }
    }

    /// Counts a primary instance, whether it fits or not.
    pub(crate) fn put_primary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        (n_conflicts, misplacement): (i64, i64),
    ) {
        if !demand.is_forthcoming {
            if demand.uses_memory {
                self.instance_memory_mib += demand.memory_mib;
            }
            self.judge_n1(capacity);
            self.real.take_disks(capacity, demand);
            self.real.n_vcpus += demand.n_vcpus;
            for (sum, one) in self.utilisation.iter_mut().zip(demand.utilisation) {
                *sum += one;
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
    /// When it does not fit.
    pub(crate) fn add_primary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        (n_conflicts, misplacement): (i64, i64),
        force: bool,
    ) -> Result<(), FailMode> {
        self.check_primary(capacity, demand, n_conflicts, force)?;
        self.put_primary(capacity, demand, (n_conflicts, misplacement));
        Ok(())
    }

    /// Whether a secondary instance fits; `peer_memory` is what the node keeps for its primary node
    /// from then on. `disks_are_there` is for the node that an instance has just left.
    #[inline]
    pub(crate) fn check_secondary(
        &self,
        capacity: &Capacity,
        demand: &Demand,
        peer_memory: i64,
        (disks_are_there, force): (bool, bool),
    ) -> Result<(), FailMode> {
        if !demand.has_secondary && (!demand.is_forthcoming || !force) {
            return Err(FailMode::Disk);
        }
        let kept = demand.kept_memory_mib;
        if !demand.is_forthcoming {
            let real = self.real.with_disks(capacity, demand);
            real.check_disks(capacity, !force, disks_are_there)?;
            let unallocated = self.unallocated_memory_mib(capacity);
            let fails_n1 = unallocated <= self.reserved_memory_mib.max(peer_memory);
            if !force && (kept >= unallocated || (fails_n1 && !self.fails_n1)) {
                return Err(FailMode::Mem);
            }
        }
        if force {
            return Ok(());
        }
        self.planned.with_disks(capacity, demand).check_disks(capacity, true, false)?;
        if kept >= self.planned_free_memory_mib { Err(FailMode::Mem) } else { Ok(()) }
    }

    /// Counts a secondary instance, whether it fits or not.
    pub(crate) fn put_secondary(&mut self, capacity: &Capacity, demand: &Demand, peer_memory: i64) {
        self.planned.take_disks(capacity, demand);
        if !demand.is_forthcoming {
            self.real.take_disks(capacity, demand);
            self.reserved_memory_mib = self.reserved_memory_mib.max(peer_memory);
            self.judge_n1(capacity);
            self.utilisation[DISK] += demand.utilisation[DISK];
            self.n_secondaries += 1;
        }
    }

    /// Adds a secondary instance.
    ///
    /// # Errors
    /// When it does not fit.
    pub(crate) fn add_secondary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        peer_memory: i64,
        flags: (bool, bool),
    ) -> Result<(), FailMode> {
        self.check_secondary(capacity, demand, peer_memory, flags)?;
        self.put_secondary(capacity, demand, peer_memory);
        Ok(())
    }
}
