//! Changes the memory of a running guest with the balloon and with hotplug.
//!
//! Both need the guest's cooperation, so reports show the larger of the requested size and the
//! actual size.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::units::MiB;
use tokio::time::Instant;

use super::hotplug::list_devices;
use super::watch::AttachedGuest;
use crate::contract::capabilities::Balloon;
use crate::error::{HvError, invalid};
use crate::kvm::cmdline::kvm_params;
use crate::kvm::cmdline::memory::{DIMMS_MAX, dimm_backend_and_device};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::machine::{DeviceAdd, ObjectAdd, ObjectDel, QueryBalloon};

/// DIMM sizes are multiples of this. Linux only uses added memory in whole blocks of this size, and
/// often of 2 GiB on large guests.
const DIMM_UNIT: MiB = MiB(128);

/// How long the balloon may make no progress. A lower value gives up on a guest that has to swap
/// first; a higher value holds the job's locks longer for a guest without a balloon driver.
const BALLOON_STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for the whole change, because a guest could give up one page at a time.
const BALLOON_TIMEOUT: Duration = Duration::from_secs(100);

/// The interval at which the balloon is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the guest's actual memory size, which excludes the balloon.
pub(crate) async fn query_actual_memory(guest: &AttachedGuest) -> Result<MiB, HvError> {
    Ok(MiB::from_bytes_floor(guest.execute(QueryBalloon).await?.actual))
}

/// Returns the memory size that the guest was told to use.
pub(crate) fn target_memory(spec: &GuestSpec) -> MiB {
    spec.balloon.unwrap_or(spec.memory).min(spec.memory)
}

/// Sets the balloon's target without waiting for the guest to reach it.
pub(crate) async fn send_balloon_target(guest: &AttachedGuest, memory: MiB) -> Result<(), HvError> {
    guest.execute(crate::kvm::qmp::machine::Balloon { value: memory.bytes() }).await
}

/// Returns the spec with one more DIMM, which brings the memory to `total`.
fn with_added_dimm(spec: &GuestSpec, total: MiB) -> Result<GuestSpec, HvError> {
    let max_memory = MiB(kvm_params(spec)?.max_memory.into());
    let added = total.0.saturating_sub(spec.memory.0);
    let reject = |reason: String| Err(HvError::NoHotplug { reason });
    if added == 0 {
        return reject(format!("to {total}: the guest has {}", spec.memory));
    }
    if total > max_memory {
        return reject(format!("to {total}: the guest was started with max_memory {max_memory}"));
    }
    if !added.is_multiple_of(DIMM_UNIT.0) {
        return reject(format!("for {}: memory comes in units of {DIMM_UNIT}", MiB(added)));
    }
    if spec.dimms.len() >= DIMMS_MAX {
        return reject(format!("more than {DIMMS_MAX} times for memory"));
    }
    let dimms = spec.dimms.iter().copied().chain([MiB(added)]).collect();
    // The target grows too, so that the balloon keeps its size.
    let balloon = spec.balloon.map(|memory| MiB(memory.0 + added));
    Ok(GuestSpec { memory: total, dimms, balloon, ..spec.clone() })
}

impl KvmHypervisor {
    /// Hot-plugs a DIMM that brings the memory to `total`. The DIMM is recorded before QEMU gets
    /// it, so that a retry adds it after a crash in between.
    pub(crate) async fn add_dimm(&self, guest: &AttachedGuest, total: MiB) -> Result<(), HvError> {
        if guest.record().spec.memory != total {
            crate::kvm::migration::post_copy::check_hotplug_allowed(guest).await?;
            self.forget_missing_dimm(guest).await?;
            let spec = with_added_dimm(&guest.record().spec, total)?;
            self.update_record(guest, |record| record.spec = spec).await?;
        }
        let record = guest.record();
        let Some((index, size)) = find_missing_dimm(guest).await? else { return Ok(()) };
        let (backend, device) = dimm_backend_and_device(kvm_params(&record.spec)?, index, size);
        // This fails unless an earlier attempt has left the backend behind.
        let _missing = guest.execute(ObjectDel { id: &backend.id }).await;
        let add = async {
            guest.execute_slow(ObjectAdd(backend)).await?;
            guest.execute_slow(DeviceAdd(device)).await
        };
        let added = add.await;
        added.and(self.forget_missing_dimm(guest).await)
    }

    async fn forget_missing_dimm(&self, guest: &AttachedGuest) -> Result<(), HvError> {
        let Some((index, size)) = find_missing_dimm(guest).await? else { return Ok(()) };
        // A migration target would not have this backend, and would reject the guest.
        let _missing = guest.execute(ObjectDel { id: &format!("ram-dimm{index}") }).await;
        self.update_record(guest, |record| {
            record.spec.dimms.truncate(index);
            record.spec.memory.0 -= size.0;
            record.spec.balloon =
                record.spec.balloon.map(|target| MiB(target.0.saturating_sub(size.0)));
        })
        .await
    }

    async fn set_balloon_target(&self, guest: &AttachedGuest, memory: MiB) -> Result<(), HvError> {
        self.update_record(guest, |record| record.spec.balloon = Some(memory)).await?;
        send_balloon_target(guest, memory).await
    }

    async fn resize_balloon(&self, instance: InstanceUuid, wanted: MiB) -> Result<(), HvError> {
        let set_target = async |guest: &AttachedGuest| {
            let memory_max = guest.record().spec.memory;
            if wanted.0 == 0 || wanted > memory_max {
                let accepted =
                    format!("1 MiB to {memory_max}, which is all that the running guest has");
                return Err(invalid("memory", wanted, &accepted));
            }
            if wanted != memory_max && guest.record().spec.has_host_devices() {
                let accepted = format!("{memory_max}, because PCI devices lock all of it");
                return Err(invalid("memory", wanted, &accepted));
            }
            let before = target_memory(&guest.record().spec);
            self.set_balloon_target(guest, wanted).await?;
            let has = query_actual_memory(guest).await?;
            // If a crash interrupted an earlier attempt, the record already has the new target.
            Ok((if before == wanted { has } else { before }, has))
        };
        let (before, mut has) = self.with_guest(instance, set_target).await?;
        let started = Instant::now();
        let mut progressed_at = Instant::now();
        while has != wanted {
            if progressed_at.elapsed() > BALLOON_STALL_TIMEOUT
                || started.elapsed() > BALLOON_TIMEOUT
            {
                // Otherwise the guest could still change its size after the job has failed.
                self.with_guest(instance, async |guest| {
                    self.set_balloon_target(guest, before).await
                })
                .await?;
                return Err(HvError::NotResized {
                    has,
                    wanted,
                    seconds: started.elapsed().as_secs(),
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let current = self.with_guest(instance, query_actual_memory).await?;
            if current != has {
                has = current;
                progressed_at = Instant::now();
            }
        }
        Ok(())
    }
}

/// Returns the index and size of the last recorded DIMM, if QEMU does not have it.
async fn find_missing_dimm(guest: &AttachedGuest) -> Result<Option<(usize, MiB)>, HvError> {
    let last = guest.record().spec.dimms.iter().copied().enumerate().next_back();
    let present = list_devices(guest).await?;
    Ok(last.filter(|(index, _)| !present.contains(&format!("dimm{index}"))))
}

impl Balloon for KvmHypervisor {
    fn set_memory(
        &self,
        instance: InstanceUuid,
        memory: MiB,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resize_balloon(instance, memory))
    }
}
