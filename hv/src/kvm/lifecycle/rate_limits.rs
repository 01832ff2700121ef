//! Applies a guest's rate limits to its disks and taps.
//!
//! A disk limit belongs to QEMU's device, not to a block node. It therefore stays when the disk is
//! switched to a copy, does not slow down backups or copies, and is not part of the command line.

use futures_util::future::BoxFuture;
use gantry_model::config::{GuestSpec, RateLimits};
use gantry_model::ids::InstanceUuid;

use super::hotplug::qemu_device_id;
use super::watch::AttachedGuest;
use crate::contract::capabilities::{DeviceId, Throttle};
use crate::error::{HvError, invalid};
use crate::kvm::cmdline::kvm_params;
use crate::kvm::cmdline::netdev::{NetdevBackend, tap_name};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::block::{BlockSetIoThrottle, QueryBlock};

/// Sets the limits of all disks that the guest has as devices. Firmware disks are not devices.
async fn throttle_disks(guest: &AttachedGuest, limits: RateLimits) -> Result<(), HvError> {
    let record = guest.record();
    let disks = record.spec.disks.iter();
    let ids: Vec<String> =
        disks.map(|disk| qemu_device_id(guest, DeviceId::Disk(disk.uuid))).collect();
    for drive in guest.execute_slow(QueryBlock).await? {
        // The drive of a virtio disk is at `/machine/peripheral/ID/virtio-backend`.
        let Some(path) = drive.qdev else { continue };
        let Some(id) = ids.iter().find(|id| path.split('/').any(|part| part == id.as_str())) else {
            continue;
        };
        let throttle = BlockSetIoThrottle {
            id: &path,
            group: id,
            bps: 0,
            bps_rd: limits.disk_read_bytes,
            bps_wr: limits.disk_write_bytes,
            iops: 0,
            iops_rd: limits.disk_read_iops,
            iops_wr: limits.disk_write_iops,
        };
        guest.execute_slow(throttle).await?;
    }
    Ok(())
}

/// Gives new disks the limits in the guest's record.
pub(super) async fn limit_new_disks(guest: &AttachedGuest) -> Result<(), HvError> {
    let limits = guest.record().spec.limits;
    if limits.limits_disks() { throttle_disks(guest, limits).await } else { Ok(()) }
}

impl KvmHypervisor {
    /// Checks that the limits of `spec` would have an effect on NICs with these backends, and on
    /// its disks.
    pub(super) fn check_rate_limits(
        &self,
        spec: &GuestSpec,
        backends: &[NetdevBackend],
    ) -> Result<(), HvError> {
        let disk_type = kvm_params(spec)?.disk_type;
        if spec.limits.limits_disks() && disk_type.is_passthrough() {
            let accepted = "another type, because passed-through commands bypass disk limits";
            return Err(invalid("disk_type", disk_type, accepted));
        }
        if !spec.limits.limits_network() {
            return Ok(());
        }
        let rate = spec.limits.net_in_bytes.max(spec.limits.net_out_bytes);
        if backends.contains(&NetdevBackend::VirtualFunction) {
            let accepted = "none, because the packets of a virtual function bypass the node";
            return Err(invalid("limit_net_in or limit_net_out", rate, accepted));
        }
        if backends.contains(&NetdevBackend::User) {
            let accepted = "none, because the guest has user mode networking";
            return Err(invalid("limit_net_in or limit_net_out", rate, accepted));
        }
        self.nic_setup().find_tc().map(drop)
    }

    async fn change_limits(&self, guest: &AttachedGuest, new: RateLimits) -> Result<(), HvError> {
        let spec = GuestSpec { limits: new, ..guest.record().spec.clone() };
        let old = guest.record().spec.limits;
        let backends = if old.limits_network() || new.limits_network() {
            self.nic_setup().plan(&spec.nics, 0, kvm_params(&spec)?).await?.backends
        } else {
            Vec::new()
        };
        self.check_rate_limits(&spec, &backends)?;
        // The record names each limit that may be in force, so that a later call removes it even if
        // this one is interrupted.
        let possible = old.or(new);
        self.update_record(guest, |record| record.spec.limits = possible).await?;
        if possible.limits_disks() {
            throttle_disks(guest, new).await?;
        }
        for (nic, backend) in spec.nics.iter().zip(&backends) {
            if matches!(backend, NetdevBackend::Tap { .. }) {
                self.nic_setup().shape(&tap_name(nic), possible, new).await?;
            }
        }
        self.update_record(guest, |record| record.spec.limits = new).await
    }
}

impl Throttle for KvmHypervisor {
    fn set_limits(
        &self,
        instance: InstanceUuid,
        limits: RateLimits,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(
            self.with_guest(instance, async move |guest| self.change_limits(guest, limits).await),
        )
    }
}
