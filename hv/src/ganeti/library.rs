//! Calls the Python library of the installed Ganeti, through `library.py`.
//!
//! Only that version knows which command line and which files it expects of a guest, and how it
//! has set up the guests of its other hypervisors.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use gantry_host::Command;
use gantry_model::config::machine::{Attachment, DeviceLabel};
use gantry_model::config::{DiskTemplate, GuestSpec, Nic, Volume};
use gantry_model::params::{HypervisorKind, ParamRef};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{GanetiGuest, GanetiHost};
use crate::error::HvError;

/// Longer than the start of a QEMU on a busy node. A higher value only delays the error.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A function of `library.py` with its arguments.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call<'a> {
    ListGuests { kinds: &'a [HypervisorKind] },
    Stop { guest: &'a GanetiGuest, force: bool },
    CleanUp { guest: &'a GanetiGuest },
    Accept { guest: IncomingGuest<'a>, socket: &'a Path },
    Route { guest: &'a GanetiGuest, tags: &'a [String] },
    CheckConfig { path: &'a Path },
}

/// What Ganeti needs to start a QEMU that has the devices of one of ours.
#[derive(Serialize)]
pub(crate) struct IncomingGuest<'a> {
    #[serde(flatten)]
    guest: GanetiGuest,
    hvparams: BTreeMap<&'a str, ParamRef<'a>>,
    network_port: Option<u16>,
    tags: &'a [String],
    disks: Vec<IncomingDisk<'a>>,
    nics: Vec<IncomingNic<'a>>,
}

#[derive(Serialize)]
struct IncomingDisk<'a> {
    #[serde(flatten)]
    volume: &'a Volume,
    template: DiskTemplate,
    logical_id: Vec<String>,
    path: &'a Path,
    hvinfo: DeviceOptions<'a>,
}

#[derive(Serialize)]
struct IncomingNic<'a> {
    #[serde(flatten)]
    nic: &'a Nic,
    variables: Option<&'a BTreeMap<String, String>>,
    hvinfo: DeviceOptions<'a>,
}

/// Properties of `-device`. Ganeti passes all of `hvinfo` on, also in its later migrations.
#[derive(Default, Serialize)]
struct DeviceOptions<'a> {
    addr: Option<String>,
    #[serde(rename = "scsi-id")]
    scsi_id: Option<u32>,
    serial: Option<&'a DeviceLabel>,
    device_id: Option<&'a DeviceLabel>,
    romfile: Option<&'a str>,
    ctrl_vlan: Option<&'a str>,
}

impl DeviceOptions<'_> {
    fn at(attachment: Attachment) -> Self {
        match attachment.pci {
            Some(pci) => Self { addr: Some(format!("{:#x}", pci.slot())), ..Self::default() },
            None => Self { scsi_id: Some(attachment.position), ..Self::default() },
        }
    }
}

impl<'a> IncomingGuest<'a> {
    /// All devices of `spec` must be placed. `paths` are those of its disks.
    pub(crate) fn new(spec: &'a GuestSpec, paths: &[&'a Path]) -> Self {
        let has_value = |name, text| spec.hvparams.get(name) == Some(ParamRef::Text(text));
        let disk = |(volume, path): (&'a Volume, &&'a Path)| {
            let device = &spec.machine.devices.disks[&volume.uuid];
            let hvinfo = DeviceOptions {
                serial: device.serial.as_ref(),
                device_id: device.device_id.as_ref().filter(|_| device.attachment.pci.is_none()),
                ..DeviceOptions::at(device.attachment)
            };
            let logical_id = volume.location.id().into_iter().map(|(_, part)| part).collect();
            IncomingDisk { volume, template: volume.template(), logical_id, path, hvinfo }
        };
        let boots_from_network = has_value("boot_order", "network") && has_value("kernel_path", "");
        let nic = |nic: &'a Nic| {
            let device = spec.machine.devices.nics[&nic.uuid];
            let has_rom = device.has_rom || (boots_from_network && device.attachment.boots);
            let lacks_filter = !device.has_vlan_filter && has_value("nic_type", "paravirtual");
            let hvinfo = DeviceOptions {
                romfile: (!has_rom).then_some(""),
                ctrl_vlan: lacks_filter.then_some("off"),
                ..DeviceOptions::at(device.attachment)
            };
            let variables = nic.network.and_then(|network| spec.networks.get(&network));
            IncomingNic { nic, variables, hvinfo }
        };
        Self {
            guest: spec.into(),
            hvparams: spec.hvparams.values().into_iter().collect(),
            network_port: spec.network_port,
            tags: &spec.tags,
            disks: spec.disks.iter().zip(paths).map(disk).collect(),
            nics: spec.nics.iter().map(nic).collect(),
        }
    }
}

/// The command that runs `library.py`. It must ignore the environment and the working directory.
pub(crate) fn python_command() -> Command {
    Command::new("/usr/bin/python3").args(["-I", "-"]).timeout(TIMEOUT)
}

impl GanetiHost {
    /// Returns the names of the guests that Ganeti finds under these hypervisors.
    ///
    /// # Errors
    /// [`HvError::Tool`] if Ganeti is not installed, or cannot list them.
    pub async fn list_guests(&self, kinds: &[HypervisorKind]) -> Result<BTreeSet<String>, HvError> {
        self.call(&Call::ListGuests { kinds }).await
    }

    /// Returns Ganeti's objections to the parameters in a configuration file.
    ///
    /// # Errors
    /// [`HvError::Tool`] if Ganeti is not installed, or cannot load the file.
    pub async fn check_config(&self, path: &Path) -> Result<Vec<String>, HvError> {
        self.call(&Call::CheckConfig { path }).await
    }

    /// Removes what is left of a guest whose process has ended, and then its record.
    pub(crate) async fn forget(&self, guest: &GanetiGuest) -> Result<(), HvError> {
        if let Err(error) = self.call::<()>(&Call::CleanUp { guest }).await {
            // What is left of a QEMU is only files. A container's disk may still be mounted.
            if guest.hypervisor != HypervisorKind::Kvm {
                return Err(error);
            }
            tracing::warn!(instance = %guest.name, %error, "cannot remove Ganeti's files");
        }
        self.remove_record(guest.instance)
    }

    pub(crate) async fn call<T: DeserializeOwned>(&self, call: &Call<'_>) -> Result<T, HvError> {
        self.call_with(python_command(), call).await
    }

    /// Like [`Self::call`], with a wrapped [`python_command`].
    pub(crate) async fn call_with<T: DeserializeOwned>(
        &self,
        command: Command,
        call: &Call<'_>,
    ) -> Result<T, HvError> {
        let json_error = |error: serde_json::Error| HvError::Unexpected {
            reason: format!("cannot exchange data with Ganeti's library: {error}"),
        };
        // A JSON string is also a Python string.
        let request = serde_json::to_string(call).and_then(|text| serde_json::to_string(&text));
        let script =
            format!("{}\nmain({})\n", include_str!("library.py"), request.map_err(json_error)?);
        let output = self.runner.run(command.input(script).die_with_parent(true)).await.map_err(
            |source| HvError::Tool { attempt: "call Ganeti's library", source: Box::new(source) },
        )?;
        serde_json::from_str(&output.text()).map_err(json_error)
    }
}
