//! Shrinking an instance for tiered allocation.

use crate::description::{Disk, Instance};
use crate::failure::FailMode;

/// The memory reduction per step.
const MEMORY_STEP_MIB: i64 = 64;

/// The reduction of each disk per step.
const DISK_STEP_MIB: i64 = 256;

/// Reduces the `lacking` resource by `n_steps` steps. Returns `None` if the instance would become
/// too small or the resource cannot be reduced.
pub(super) fn shrink(instance: &Instance, lacking: FailMode, n_steps: i64) -> Option<Instance> {
    let mut smaller = instance.clone();
    match lacking {
        FailMode::Mem => {
            smaller.memory_mib -= n_steps * MEMORY_STEP_MIB;
            (smaller.memory_mib >= MEMORY_STEP_MIB).then_some(smaller)
        }
        FailMode::Disk => {
            for disk in &mut smaller.disks {
                disk.size_mib -= n_steps * DISK_STEP_MIB;
                smaller.disk_mib -= n_steps * DISK_STEP_MIB;
            }
            let is_possible = smaller.disks.iter().all(|disk| disk.size_mib >= DISK_STEP_MIB);
            (is_possible && !smaller.disks.is_empty()).then_some(smaller)
        }
        FailMode::Cpu => {
            smaller.n_vcpus -= n_steps;
            (smaller.n_vcpus >= 1).then_some(smaller)
        }
        FailMode::Spindles => match smaller.disks.as_mut_slice() {
            [Disk { n_spindles: Some(n), .. }] => {
                *n -= n_steps;
                (*n >= 1).then_some(smaller)
            }
            _ => None,
        },
        FailMode::N1
        | FailMode::Tags
        | FailMode::Mig
        | FailMode::DiskCount
        | FailMode::Devices
        | FailMode::Together
        | FailMode::Internal => None,
    }
}
