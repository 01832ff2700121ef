//! Checks whether a running guest would survive a migration.

use gantry_model::config::GuestSpec;

use crate::error::HvError;
use crate::kvm::cmdline::memory::is_plain;
use crate::kvm::cmdline::{Accelerator, kvm_params};
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::machine::QueryVersion;

/// Whether a live migration could corrupt the memory of an emulated guest. TCG loses writes unless
/// the memory size is padded; see `cmdline/memory.rs`. QEMU 9 has a fix, but under 10.0.13 a Linux
/// guest with two NUMA nodes still broke occasionally, with one CPU as well as with three.
pub(crate) fn tcg_may_lose_writes(spec: &GuestSpec, qemu_major: u64) -> Result<bool, HvError> {
    let is_unpadded = spec.machine.board.has_exact_memory && qemu_major < 9;
    Ok(is_unpadded || !is_plain(spec, kvm_params(spec)?))
}

/// Returns the reason if a live migration could corrupt the guest's memory.
pub(crate) async fn find_non_live_reason(
    guest: &AttachedGuest,
) -> Result<Option<&'static str>, HvError> {
    let record = guest.record();
    let is_unsafe = record.accelerator == Accelerator::Tcg
        && tcg_may_lose_writes(&record.spec, guest.execute(QueryVersion).await?.qemu.major)?;
    let reason = "QEMU can corrupt the memory of an emulated guest with mem_path, numa_nodes, \
                  added memory or an exact memory size";
    Ok(is_unsafe.then_some(reason))
}

/// Fails if a live migration could corrupt the guest's memory.
pub(crate) async fn check_live_migration_safe(attached: &AttachedGuest) -> Result<(), HvError> {
    let Some(reason) = find_non_live_reason(attached).await? else { return Ok(()) };
    let reason = format!("{reason}; use --non-live");
    Err(HvError::NotSent { instance: attached.instance(), reason })
}
