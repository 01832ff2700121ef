//! Checks whether a running guest would survive a migration.

use crate::error::HvError;
use crate::kvm::cmdline::{Accelerator, kvm_params};
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::machine::QueryVersion;

/// Returns the reason if a live migration could corrupt the guest's memory. TCG loses writes unless
/// the memory size is padded; see `cmdline/memory.rs`. QEMU 9 has a fix, but under 10.0.13 a Linux
/// guest with two NUMA nodes still broke occasionally, with one CPU as well as with three.
pub(crate) async fn find_non_live_reason(
    guest: &AttachedGuest,
) -> Result<Option<&'static str>, HvError> {
    let record = guest.record();
    let is_plain = crate::kvm::cmdline::memory::is_plain(&record.spec, kvm_params(&record.spec)?);
    let is_exact = record.spec.machine.board.has_exact_memory
        && guest.execute(QueryVersion).await?.qemu.major < 9;
    let reason = "QEMU can corrupt the memory of an emulated guest with mem_path, numa_nodes, \
                  added memory or an exact memory size";
    Ok((record.accelerator == Accelerator::Tcg && (!is_plain || is_exact)).then_some(reason))
}

/// Fails if a live migration could corrupt the guest's memory.
pub(crate) async fn check_live_migration_safe(attached: &AttachedGuest) -> Result<(), HvError> {
    let Some(reason) = find_non_live_reason(attached).await? else { return Ok(()) };
    let reason = format!("{reason}; use --non-live");
    Err(HvError::NotSent { instance: attached.instance(), reason })
}
