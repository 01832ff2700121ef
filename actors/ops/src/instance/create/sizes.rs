//! Limits on a guest's memory and vCPU count.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::BackendOverrides;

/// Maximum guest memory in MiB, which is that of QEMU's largest machine type.
pub(super) const MEMORY_MAX: u32 = 16 * 1024 * 1024;
/// The limit for all hypervisors. The parameter rules of kvm have a lower one.
pub(super) const VCPUS_MAX: u32 = 1_024;

/// Fails with `WrongInput` if a memory size or the vCPU count is out of range.
pub(crate) fn check_sizes(beparams: &BackendOverrides) -> Result<(), Fault> {
    let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
    for memory in [beparams.maxmem, beparams.minmem].into_iter().flatten() {
        if memory == 0 || memory > MEMORY_MAX {
            return refuse(format!(
                "memory must be between 1 and {MEMORY_MAX} MiB, not {memory} MiB"
            ));
        }
    }
    match beparams.vcpus.filter(|vcpus| *vcpus == 0 || *vcpus > VCPUS_MAX) {
        Some(vcpus) => refuse(format!(
            "the number of virtual CPUs must be between 1 and {VCPUS_MAX}, not {vcpus}"
        )),
        None => Ok(()),
    }
}
