//! Derives the spec of a running KVM guest from Ganeti's runtime file, and decides whether the
//! guest can change its QEMU.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use gantry_host::NodeResources;
use gantry_model::config::MacAddress;
use gantry_model::config::machine::{
    Attachment, DeviceLabel, Devices, DiskDevice, NicDevice, PciAddress,
};
use gantry_model::config::running::parameter_waits_for_restart;
use gantry_model::config::{GuestSpec, Nic, NicOverrides, Volume};
use gantry_model::ids::{DiskUuid, NetworkUuid, NicUuid};
use gantry_model::params::{DiskType, HvParams, KvmOverrides, KvmParams, NicType, RawHvParams};
use gantry_model::units::MiB;
use serde::Deserialize;

/// Why a guest cannot move between Ganeti's process and ours while it runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NeedsRestart(pub String);

impl NeedsRestart {
    /// The reason of all guests that are not QEMU processes.
    pub fn not_kvm() -> Self {
        Self("only KVM guests can change their process while they run".to_owned())
    }
}

/// The content of `conf/NAME.runtime`, which is a list of these four.
#[derive(Debug, Deserialize)]
pub struct Runtime {
    /// Without disks, NICs and QMP.
    command_line: Vec<Argument>,
    nics: Vec<RuntimeNic>,
    /// As they were at the start.
    hvparams: RawHvParams,
    disks: Vec<LinkedDisk>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Argument {
    Text(String),
    Number(u64),
}

#[derive(Debug, Deserialize)]
struct RuntimeNic {
    uuid: NicUuid,
    mac: MacAddress,
    ip: Option<IpAddr>,
    network: Option<NetworkUuid>,
    nicparams: NicOverrides,
    #[serde(default)]
    hvinfo: DeviceOptions,
}

#[derive(Debug, Deserialize)]
struct LinkedDisk {
    disk: RuntimeDisk,
    /// The symbolic link through which QEMU has opened it.
    link: Option<PathBuf>,
    _uri: Option<String>,
}

#[derive(Debug, Deserialize)]
struct RuntimeDisk {
    uuid: DiskUuid,
    #[serde(default)]
    hvinfo: DeviceOptions,
}

#[derive(Debug, Default, Deserialize)]
struct DeviceOptions {
    addr: Option<String>,
    #[serde(rename = "scsi-id")]
    scsi_id: Option<u32>,
    serial: Option<DeviceLabel>,
    device_id: Option<DeviceLabel>,
    romfile: Option<String>,
    ctrl_vlan: Option<String>,
}

impl DeviceOptions {
    fn attachment(&self, index: u32) -> Attachment {
        let digits = self.addr.as_deref().map(|addr| addr.trim_start_matches("0x"));
        let pci =
            digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()).map(PciAddress::Slot);
        Attachment { position: self.scsi_id.unwrap_or(index), pci, boots: index == 0 }
    }
}

impl Runtime {
    /// The addresses of the guest's disks and NICs. `configured` supplies the SCSI ids, which
    /// depend on the version of Ganeti.
    pub fn devices(&self, configured: &Devices) -> Devices {
        let mut devices = Devices::default();
        for (index, LinkedDisk { disk, .. }) in (0..).zip(&self.disks) {
            let usual_id = || configured.disks.get(&disk.uuid)?.device_id.clone();
            let device = DiskDevice {
                attachment: disk.hvinfo.attachment(index),
                serial: disk.hvinfo.serial.clone(),
                device_id: disk.hvinfo.device_id.clone().or_else(usual_id),
                ..DiskDevice::default()
            };
            devices.disks.insert(disk.uuid, device);
        }
        for (index, nic) in (0..).zip(&self.nics) {
            let device = NicDevice {
                attachment: nic.hvinfo.attachment(index),
                has_rom: nic.hvinfo.romfile.is_none(),
                has_vlan_filter: nic.hvinfo.ctrl_vlan.is_none(),
                model: None,
            };
            devices.nics.insert(nic.uuid, device);
        }
        devices
    }

    /// Returns the spec with which our QEMU continues the guest that runs as process `pid`.
    /// `path_of` returns the device of a disk, if it is known.
    ///
    /// # Errors
    /// The first reason why the guest cannot move.
    pub fn plan_adoption(
        &self,
        configured: &GuestSpec,
        pid: u32,
        path_of: impl Fn(&Volume) -> Option<PathBuf>,
    ) -> Result<GuestSpec, NeedsRestart> {
        let spec = self.running_spec(configured)?;
        check_movable(&spec)?;
        let open_files = list_open_files(pid);
        for (volume, LinkedDisk { link, .. }) in spec.disks.iter().zip(&self.disks) {
            let Some(path) = path_of(volume) else { continue };
            let device = resolve(&path);
            // After hotplug, Ganeti's links can lead to another disk of the instance.
            if link.as_deref().map(resolve).as_ref() != Some(&device)
                || !open_files.contains(&device)
            {
                return Err(NeedsRestart(format!(
                    "Ganeti's link or QEMU's open files do not show that its disk {} is {}",
                    volume.index,
                    path.display()
                )));
            }
        }
        Ok(spec)
    }

    fn running_spec(&self, configured: &GuestSpec) -> Result<GuestSpec, NeedsRestart> {
        let HvParams::Kvm(params) = &configured.hvparams else {
            return Err(NeedsRestart::not_kvm());
        };
        let removed =
            |what| NeedsRestart(format!("it still has a {what} that was removed from it"));
        let mut spec = GuestSpec {
            hvparams: self.running_params(params)?.into(),
            memory: MiB(self.number_after("-m")?.into()),
            vcpus: self.number_after("-smp")?,
            disks: Vec::new(),
            nics: Vec::new(),
            ..configured.clone()
        };
        for LinkedDisk { disk, .. } in &self.disks {
            let volume = configured.disks.iter().find(|volume| volume.uuid == disk.uuid);
            spec.disks.push(volume.ok_or_else(|| removed("disk"))?.clone());
        }
        for running in &self.nics {
            let nic = configured.nics.iter().find(|nic| nic.uuid == running.uuid);
            spec.nics.push(Nic {
                mac: running.mac,
                ip: running.ip,
                network: running.network,
                nicparams: running.nicparams.clone(),
                ..nic.ok_or_else(|| removed("NIC"))?.clone()
            });
        }
        spec.machine.devices = self.devices(&configured.machine.devices);
        Ok(spec)
    }

    fn running_params(&self, configured: &KvmParams) -> Result<KvmParams, NeedsRestart> {
        let mut overrides = KvmOverrides::default();
        for (name, value) in self.hvparams.iter() {
            if parameter_waits_for_restart(name) {
                let set = overrides.set(name, &value.to_text());
                set.map_err(|error| {
                    NeedsRestart(format!("Gantry refuses what it was started with: {error}"))
                })?;
            }
        }
        let mut params = overrides.apply_to(configured);
        // Ganeti ignores the number without vhost.
        if !params.vhost_net {
            params.virtio_net_queues = 1;
        }
        Ok(params)
    }

    /// Parses the number with which the value of an option begins.
    fn number_after(&self, option: &str) -> Result<u32, NeedsRestart> {
        let number = self.command_line.windows(2).find_map(|pair| match pair {
            [Argument::Text(name), Argument::Number(number)] if name == option => {
                u32::try_from(*number).ok()
            }
            [Argument::Text(name), Argument::Text(text)] if name == option => {
                text.split(',').next()?.parse().ok()
            }
            _ => None,
        });
        number.ok_or_else(|| NeedsRestart(format!("its runtime file has no number after {option}")))
    }
}

/// Checks what keeps a guest from moving, in either direction.
pub(crate) fn check_movable(spec: &GuestSpec) -> Result<(), NeedsRestart> {
    let HvParams::Kvm(params) = &spec.hvparams else { return Err(NeedsRestart::not_kvm()) };
    // QEMU would not notice that a drive is on another port, so only known layouts may pass.
    let has_known_disks = matches!(params.disk_type, DiskType::Paravirtual | DiskType::ScsiHd);
    let different = [
        (!has_known_disks, format!("disk_type={}", params.disk_type)),
        (params.nic_type == NicType::Ne2kIsa, "nic_type=ne2k_isa".to_owned()),
        (params.cdroms().iter().any(|path| !path.is_empty()), "a CD".to_owned()),
        (!params.floppy_image_path.is_empty(), "a floppy".to_owned()),
        (!params.soundhw.is_empty(), "soundhw".to_owned()),
        (!params.usb_devices.is_empty(), "usb_devices".to_owned()),
        (params.virtio_net_queues > 1 && !params.vhost_net, "queues without vhost_net".to_owned()),
        (spec.disks.iter().any(|disk| disk.location.is_userspace()), "access=userspace".to_owned()),
    ];
    if let Some((_, what)) = different.iter().find(|(applies, _)| *applies) {
        return Err(NeedsRestart(format!("Ganeti and Gantry build other devices for {what}")));
    }
    if !params.spice_bind.is_empty() {
        return Err(NeedsRestart("a running QEMU cannot give up its SPICE port".to_owned()));
    }
    let node = NodeResources::measure().map_err(|error| NeedsRestart(error.to_string()))?;
    let free = if params.mem_path.is_empty() {
        node.memory_available_bytes
    } else {
        node.memory_huge_free_bytes
    };
    if free < spec.memory.bytes() {
        let needed = spec.memory;
        let free = MiB::from_bytes_floor(free);
        return Err(NeedsRestart(format!(
            "a move needs its {needed} again, and its node has {free}"
        )));
    }
    Ok(())
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn list_open_files(pid: u32) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.path().read_link().ok()).collect()
}
