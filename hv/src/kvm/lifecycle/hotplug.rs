//! Hotplug of disks and NICs.
//!
//! A device is added to the guest's record before QEMU gets it, and removed only after QEMU has
//! dropped it. So a crash leaks nothing, and a retry finishes the change. Devices never move on
//! their bus: the record stores their addresses, which are also sent to the target of a migration.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::machine::{Attachment, Devices, DiskDevice, NicDevice};
use gantry_model::config::{GuestSpec, Nic, Volume};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{BootDevice, DiskType, NicType};
use tokio::time::Instant;
use uuid::Uuid;

use super::rate_limits::limit_new_disks;
use super::records::GuestRecord;
use super::start::disk_path;
use super::watch::AttachedGuest;
use crate::contract::Device;
use crate::contract::capabilities::{DeviceId, Hotplug, NewDevice};
use crate::error::HvError;
use crate::kvm::block::mirror::current_disk_node;
use crate::kvm::cmdline::devices::{blockdev_options, disk_device, is_on_usual_bus};
use crate::kvm::cmdline::firmware::is_firmware_store_by_id;
use crate::kvm::cmdline::machine::placed_machine;
use crate::kvm::cmdline::netdev::{NetdevBackend, netdev_option, nic_device};
use crate::kvm::cmdline::{check, device_id, kvm_params};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::block::BlockdevDel;
use crate::kvm::qmp::machine::{DeviceAdd, DeviceDel, NetdevDel, Properties, Property, QomList};

/// How long a guest may take to release a device. Linux needs well under a second, plus the time to
/// flush the disk. A higher value holds the job's locks longer for a guest that will never answer.
const UNPLUG_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between unplug requests. A guest that is still booting misses the first one.
const UNPLUG_RETRY_INTERVAL: Duration = Duration::from_secs(6);

/// The interval at which QEMU is polled for the removal of a device.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn device_uuid(device: DeviceId) -> Uuid {
    match device {
        DeviceId::Disk(id) => id.0,
        DeviceId::Nic(id) => id.0,
    }
}

/// Returns QEMU's id of a device.
pub(super) fn qemu_device_id(guest: &AttachedGuest, device: DeviceId) -> String {
    match device {
        DeviceId::Disk(id) => {
            device_id("disk", &guest.record().disk_ops.replaced.get(&id).unwrap_or(&id).to_string())
        }
        DeviceId::Nic(id) => device_id("nic", &id.to_string()),
    }
}

/// Returns all disks and NICs of a guest.
fn device_ids(spec: &GuestSpec) -> impl Iterator<Item = DeviceId> {
    let disks = spec.disks.iter().map(|disk| DeviceId::Disk(disk.uuid));
    disks.chain(spec.nics.iter().map(|nic| DeviceId::Nic(nic.uuid)))
}

/// Rejects a hotplug that QEMU cannot do, or whose result a migration target could not reproduce.
fn check_hotpluggable(record: &GuestRecord, device: DeviceId) -> Result<(), HvError> {
    let spec = &record.spec;
    let isolation = record.isolation;
    let params = kvm_params(spec)?;
    let is_disk = matches!(device, DeviceId::Disk(_));
    let on_pci = !is_disk || params.disk_type == DiskType::Paravirtual;
    let is_virtual_function =
        |nic: &Nic| DeviceId::Nic(nic.uuid) == device && nic.pci_pool().is_some();
    let reason = if spec.nics.iter().any(is_virtual_function) {
        "with mode=sriov"
    } else if is_disk && params.disk_type == DiskType::Ide {
        "with disk_type=ide"
    } else if !is_disk && params.nic_type == NicType::Ne2kIsa {
        "with nic_type=ne2k_isa"
    } else if on_pci && !params.acpi {
        "with acpi=false"
    } else if !is_disk && isolation.uid.is_some() && !isolation.is_jailed {
        // This includes unplugging: a NIC that is only being modified could not be plugged back in.
        "for interfaces if QEMU runs as another user without use_chroot"
    } else if !is_disk && isolation.is_jailed && params.boot_order == BootDevice::Network {
        "for interfaces of an isolated guest that boots from the network"
    } else {
        return Ok(());
    };
    Err(HvError::NoHotplug { reason: reason.to_owned() })
}

/// Rejects adding or removing a device of `spec` whose bus has no hotplug.
fn check_bus_has_hotplug(spec: &GuestSpec, device: DeviceId) -> Result<(), HvError> {
    let machine = placed_machine(spec);
    // Its controller would stay behind, and the target of a migration would lack it.
    if let DeviceId::Disk(id) = device
        && let Some(disk) = machine.devices.disks.get(&id)
        && !is_on_usual_bus(kvm_params(spec)?, disk)
    {
        let reason =
            format!("at {} of an imported machine; stop it first", disk.describe_address());
        return Err(HvError::NoHotplug { reason });
    }
    let address = match device {
        DeviceId::Disk(id) => machine.devices.disks.get(&id).and_then(|disk| disk.attachment.pci),
        DeviceId::Nic(id) => machine.devices.nics.get(&id).and_then(|nic| nic.attachment.pci),
    };
    match address {
        Some(address) if !machine.board.has_hotplug_at(address) => {
            Err(HvError::NoHotplug { reason: format!("in {address} of this machine") })
        }
        _ => Ok(()),
    }
}

/// Returns the spec with explicit addresses for all devices, so that reordering cannot move them.
pub(crate) fn with_fixed_positions(spec: &GuestSpec) -> GuestSpec {
    GuestSpec { machine: placed_machine(spec), ..spec.clone() }
}

/// Checks that the stored address of a new device is free in the running guest, and returns the
/// attachment for it. The guest keeps the boot device that it has, until it is restarted.
fn fit_attachment(
    devices: &Devices,
    device: DeviceId,
    stored: Attachment,
) -> Result<Attachment, HvError> {
    let disks: Vec<Attachment> = devices.disks.values().map(|disk| disk.attachment).collect();
    let nics: Vec<Attachment> = devices.nics.values().map(|nic| nic.attachment).collect();
    let (same_kind, other_kind) = match device {
        DeviceId::Disk(_) => (disks, nics),
        DeviceId::Nic(_) => (nics, disks),
    };
    if same_kind.iter().any(|other| other.collides_with(&stored))
        || other_kind.iter().any(|other| other.shares_pci_address(&stored))
    {
        let reason = format!("while the guest has another device in {stored}");
        return Err(HvError::NoHotplug { reason });
    }
    let boots = stored.boots && same_kind.iter().all(|other| !other.boots);
    Ok(Attachment { boots, ..stored })
}

/// Returns the spec with the new device added and placed.
fn with_device(record: &GuestRecord, new: &NewDevice) -> Result<GuestSpec, HvError> {
    let id = new_device_id(new);
    check_hotpluggable(record, id)?;
    let mut spec = with_fixed_positions(&record.spec);
    let devices = &mut spec.machine.devices;
    match new {
        NewDevice::Disk(disk, _, stored) => {
            if let Some(stored) = stored {
                let attachment = fit_attachment(devices, id, stored.attachment)?;
                devices.disks.insert(disk.uuid, DiskDevice { attachment, ..stored.clone() });
            }
            spec.disks.push(disk.clone());
        }
        NewDevice::Nic { nic, index, variables, stored } => {
            if let Some(stored) = stored {
                let attachment = fit_attachment(devices, id, stored.attachment)?;
                // An isolated QEMU could not read the ROM.
                devices.nics.insert(nic.uuid, NicDevice { attachment, has_rom: false, ..*stored });
            }
            spec.nics.insert(record.spec.nics.len().min(*index), nic.clone());
            spec.networks.extend(nic.network.map(|network| (network, variables.clone())));
        }
    }
    check(&spec)?;
    check_bus_has_hotplug(&spec, id)?;
    Ok(with_fixed_positions(&spec))
}

fn new_device_id(new: &NewDevice) -> DeviceId {
    match new {
        NewDevice::Disk(disk, ..) => DeviceId::Disk(disk.uuid),
        NewDevice::Nic { nic, .. } => DeviceId::Nic(nic.uuid),
    }
}

/// Converts a command-line option to typed QMP arguments. `implied_key` is the key of the value
/// before the first comma. None of our values contains a comma.
fn to_qmp_arguments(implied_key: &str, option: &str) -> Properties {
    let parse_property = |part: &str| {
        let (key, text) = part.split_once('=').unwrap_or((implied_key, part));
        let value = match key {
            "vhost" | "vnet_hdr" | "mq" | "ctrl_vlan" => Property::Flag(text == "on"),
            "queues" | "num-queues" | "hubid" | "vectors" | "bootindex" | "scsi-id" | "lun"
            | "rotation_rate" | "wwn" | "host_mtu" => {
                text.parse().map_or_else(|_| Property::Text(text.to_owned()), Property::Number)
            }
            _ => Property::Text(text.to_owned()),
        };
        (key.to_owned(), value)
    };
    option.split(',').map(parse_property).collect()
}

/// Returns the ids of the devices that QEMU currently has.
pub(crate) async fn list_devices(guest: &AttachedGuest) -> Result<BTreeSet<String>, HvError> {
    let listed = guest.execute(QomList { path: "/machine/peripheral" }).await?;
    Ok(listed.into_iter().map(|property| property.name).collect())
}

impl KvmHypervisor {
    /// Updates the record of a guest, first on disk and then in memory.
    pub(crate) async fn update_record(
        &self,
        guest: &AttachedGuest,
        change: impl FnOnce(&mut GuestRecord),
    ) -> Result<(), HvError> {
        let mut record = GuestRecord::clone(&guest.record());
        change(&mut record);
        let written = record.clone();
        self.in_run_dir(&self.run_dir(guest.instance()), move |dir| dir.rewrite_record(&written))
            .await?;
        guest.set_record(record);
        Ok(())
    }

    async fn plug_device(&self, instance: InstanceUuid, new: NewDevice) -> Result<(), HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let guest = self.refresh_slot(&self.run_dir(instance), &mut slot).await?;
        let guest = guest.ok_or(HvError::NotRunning { instance })?;
        let id = new_device_id(&new);
        // Firmware disks are not devices, and must never be exposed to the guest as disks.
        let spec = &guest.record().spec;
        let params = kvm_params(spec)?;
        if matches!(id, DeviceId::Disk(id) if is_firmware_store_by_id(spec, params, id))
            || list_devices(guest).await?.contains(&qemu_device_id(guest, id))
        {
            // An earlier attempt may have ended before it set the limits.
            return limit_new_disks(guest).await;
        }
        crate::kvm::migration::post_copy::check_hotplug_allowed(guest).await?;
        // An earlier attempt may have left the backend of the device behind.
        self.clean_up_device(guest, id).await?;
        let spec = with_device(&guest.record(), &new)?;
        self.update_record(guest, |record| record.spec = spec).await?;
        let added = match &new {
            NewDevice::Disk(disk, device, _) => self.add_disk(guest, disk, device).await,
            NewDevice::Nic { nic, index, .. } => self.add_nic(guest, nic, *index).await,
        };
        // QEMU may have added the device even though its reply timed out.
        if added.is_err()
            && list_devices(guest)
                .await
                .is_ok_and(|devices| !devices.contains(&qemu_device_id(guest, id)))
        {
            self.clean_up_device(guest, id).await?;
        }
        added?;
        limit_new_disks(guest).await
    }

    async fn add_nic(
        &self,
        guest: &AttachedGuest,
        nic: &Nic,
        nic_idx: usize,
    ) -> Result<(), HvError> {
        let spec = &guest.record().spec;
        let params = kvm_params(spec)?;
        let netdev_kind = self
            .nic_setup()
            .plan(std::slice::from_ref(nic), nic_idx, params)
            .await?
            .backends
            .pop()
            .unwrap_or(NetdevBackend::Unconnected);
        if netdev_kind == NetdevBackend::VirtualFunction {
            return Err(HvError::NoHotplug { reason: "with mode=sriov".to_owned() });
        }
        self.check_rate_limits(spec, &[netdev_kind])?;
        self.nic_setup().create_tap(&guest.record(), params, nic_idx, nic, netdev_kind).await?;
        let position = spec.machine.devices.nics[&nic.uuid].attachment.position as usize;
        let backend = to_qmp_arguments("type", &netdev_option(params, nic, netdev_kind, position));
        self.open_tap(guest, backend).await?;
        let device =
            to_qmp_arguments("driver", &nic_device(params, &spec.machine, nic, netdev_kind));
        guest.execute(DeviceAdd(device)).await
    }

    /// Removes the backend and the record of a device that the guest no longer has.
    async fn clean_up_device(
        &self,
        guest: &AttachedGuest,
        device: DeviceId,
    ) -> Result<(), HvError> {
        let mut spec = with_fixed_positions(&guest.record().spec);
        if device_ids(&spec).all(|known| known != device) {
            return Ok(());
        }
        match device {
            DeviceId::Disk(id) => {
                close_image(guest, &current_disk_node(&guest.record(), id)?).await?;
                spec.disks.retain(|disk| disk.uuid != id);
                spec.machine.devices.disks.remove(&id);
            }
            DeviceId::Nic(id) => {
                let delete = NetdevDel { id: &format!("net-{}", qemu_device_id(guest, device)) };
                // QEMU cannot list netdevs, and this fails only if the netdev does not exist.
                let _missing = guest.execute(delete).await;
                let removed: Vec<Nic> = spec.nics.extract_if(.., |nic| nic.uuid == id).collect();
                spec.machine.devices.nics.remove(&id);
                self.nic_setup().remove_taps(&removed).await?;
            }
        }
        self.update_record(guest, |record| {
            record.spec = spec;
            record.disk_ops.replaced.retain(|disk, _| disk.0 != device_uuid(device));
        })
        .await
    }

    async fn unplug_device(&self, instance: InstanceUuid, device: DeviceId) -> Result<(), HvError> {
        let started = Instant::now();
        let mut requested_at: Option<Instant> = None;
        while started.elapsed() < UNPLUG_TIMEOUT {
            let slot = self.slot(instance);
            let mut slot = slot.lock().await;
            let guest = self.refresh_slot(&self.run_dir(instance), &mut slot).await?;
            let guest = guest.ok_or(HvError::NotRunning { instance })?;
            if matches!(device, DeviceId::Disk(_)) {
                self.close_fleecing_images(guest).await?;
            }
            let name = qemu_device_id(guest, device);
            let spec = &guest.record().spec;
            let params = kvm_params(spec)?;
            if matches!(device, DeviceId::Disk(id) if is_firmware_store_by_id(spec, params, id)) {
                return Err(HvError::NoHotplug {
                    reason: "for UEFI's variables and the TPM's state".to_owned(),
                });
            }
            if !list_devices(guest).await?.contains(&name) {
                return self.clean_up_device(guest, device).await;
            }
            if requested_at.is_none_or(|time| time.elapsed() >= UNPLUG_RETRY_INTERVAL) {
                check_hotpluggable(&guest.record(), device)?;
                check_bus_has_hotplug(spec, device)?;
                // Some QEMU versions reject this while an earlier request is pending.
                if let Err(error) = guest.execute(DeviceDel { id: &name }).await {
                    tracing::debug!(%error, name, "QEMU did not pass a request on to its guest");
                }
                requested_at = Some(Instant::now());
            }
            // Let others query the guest while we wait.
            drop(slot);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(HvError::NotReleased { seconds: UNPLUG_TIMEOUT.as_secs() })
    }

    async fn add_disk(
        &self,
        guest: &AttachedGuest,
        disk: &Volume,
        device: &Device,
    ) -> Result<(), HvError> {
        let spec = &guest.record().spec;
        let params = &guest.record().qemu_params()?;
        let position = spec.machine.devices.disks[&disk.uuid].attachment.position as usize;
        self.open_image(guest, blockdev_options(params, disk, &disk_path(device)?, position))
            .await?;
        let device = to_qmp_arguments("driver", &disk_device(params, &spec.machine, disk));
        guest.execute(DeviceAdd(device)).await
    }
}

/// Deletes a block node if it exists. QEMU keeps it busy for a moment after its device is gone.
pub(crate) async fn close_image(guest: &AttachedGuest, node: &str) -> Result<(), HvError> {
    let started = Instant::now();
    loop {
        let nodes = guest.query_block_nodes().await?;
        if !nodes.iter().any(|info| info.is_named(node)) {
            return Ok(());
        }
        match guest.execute(BlockdevDel { node_name: node }).await {
            Err(_) if started.elapsed() < UNPLUG_RETRY_INTERVAL => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            closed => return closed,
        }
    }
}

impl Hotplug for KvmHypervisor {
    fn plug(&self, instance: InstanceUuid, new: NewDevice) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.plug_device(instance, new))
    }

    fn unplug(&self, instance: InstanceUuid, id: DeviceId) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.unplug_device(instance, id))
    }

    fn change_medium<'a>(
        &'a self,
        instance: InstanceUuid,
        drive: usize,
        medium: &'a str,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            let slot = self.slot(instance);
            let mut slot = slot.lock().await;
            let guest = self.refresh_slot(&self.run_dir(instance), &mut slot).await?;
            let guest = guest.ok_or(HvError::NotRunning { instance })?;
            self.change_cd(guest, drive, medium).await
        })
    }

    fn devices(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Vec<DeviceId>, HvError>> {
        Box::pin(async move {
            let slot = self.slot(instance);
            let mut slot = slot.lock().await;
            let guest = self.refresh_slot(&self.run_dir(instance), &mut slot).await?;
            let guest = guest.ok_or(HvError::NotRunning { instance })?;
            let present = list_devices(guest).await?;
            let record = guest.record();
            let known = device_ids(&record.spec);
            let plugged = known.filter(|device| present.contains(&qemu_device_id(guest, *device)));
            let firmware = record.spec.disks.iter().filter(|disk| disk.firmware.is_some());
            Ok(plugged.chain(firmware.map(|disk| DeviceId::Disk(disk.uuid))).collect())
        })
    }
}
