//! The description of a machine that every reader produces, and that becomes a `config.ini`.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::path::PathBuf;

use gantry_model::config::exports::{ORIGINAL_NAME_KEY, Section};
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::config::{DISKS_MAX, FirmwareDisk, MacAddress, NICS_MAX, NicMode};
use gantry_model::names::{NameError, is_device_name};
use gantry_model::opcodes::IpChoice;
use gantry_model::params::{BackendOverrides, HypervisorKind, ParamError};
use gantry_model::tags::{TagError, check_tags};

use crate::settings::Settings;

/// The settings of an interface: the key in `config.ini`, and the element in Ganeti's section.
/// Ganeti ignores the last three.
pub(crate) const NIC_FIELDS: [(&str, &str); 10] = [
    ("mode", "Mode"),
    ("mac", "MACAddress"),
    ("ip", "IPAddress"),
    ("link", "Link"),
    ("network", "Net"),
    ("name", "Name"),
    ("vlan", "Vlan"),
    ("ip6", "IPv6Address"),
    ("antispoof", "AntiSpoof"),
    ("firewall", "Firewall"),
];

/// An IDE controller has two buses with two drives each.
pub(crate) const IDE_DISKS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Machine {
    /// Not necessarily a valid instance name.
    pub(crate) name: String,
    /// Empty if the machine has no OS.
    pub(crate) os: String,
    /// Only the public OS parameters.
    pub(crate) os_params: Section,
    pub(crate) hypervisor: Option<String>,
    pub(crate) hv_params: Section,
    /// Parameters that still have their default values. They are hidden from Ganeti, which does not
    /// know all of them.
    pub(crate) hv_defaults: Section,
    pub(crate) backend: Section,
    /// Protection, notes, start order, snapshot schedule and limits. The cluster checks them.
    pub(crate) settings: Section,
    /// The stored machine: its identity, its board and its devices. The cluster checks it.
    pub(crate) stored: Section,
    pub(crate) template: Option<String>,
    pub(crate) tags: Vec<String>,
    /// Each has the keys of [`NIC_FIELDS`]. The cluster chooses the values of missing keys.
    pub(crate) nics: Vec<Section>,
    pub(crate) disks: Vec<Disk>,
    /// For an interface that is on no bridge: the name that the source has for its network.
    pub(crate) networks: BTreeMap<usize, String>,
    /// What has become of each setting of the source.
    pub(crate) report: Settings,
}

#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) name: Option<String>,
    pub(crate) mode: Option<String>,
    /// 0 if the capacity must be taken from the image.
    pub(crate) capacity_bytes: u64,
    /// `None` for an empty disk.
    pub(crate) image: Option<Image>,
    /// The first bytes of a disk without an image.
    pub(crate) content: Vec<u8>,
    /// The name that the source has for the storage of the disk.
    pub(crate) storage: Option<String>,
}

/// The file with the content of a disk.
#[derive(Debug, Default)]
pub(crate) struct Image {
    pub(crate) file: String,
    pub(crate) file_bytes: Option<u64>,
    /// The value of `ovf:format`.
    pub(crate) format: String,
    pub(crate) is_gzip: bool,
    /// Where the image is, if the operator allows that it is not beside the descriptor.
    pub(crate) host_path: Option<PathBuf>,
    /// If there are any, they have the content one after the other, and `file` only lists them.
    pub(crate) extents: Vec<Extent>,
}

/// A part of a VMware disk.
#[derive(Debug)]
pub(crate) struct Extent {
    pub(crate) file: String,
    /// Where its raw content begins in the file, in bytes. `None` if the file is sparse.
    pub(crate) offset: Option<u64>,
    /// In bytes.
    pub(crate) length: u64,
}

/// Why a machine cannot become an instance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MachineError {
    #[error("{0}; use --name")]
    Name(NameError),
    #[error(
        "an instance can have at most {DISKS_MAX} disks and {NICS_MAX} interfaces, but this one \
         has {n_disks} and {n_nics}; remove some from the source, or use --no-nics"
    )]
    TooManyDevices { n_disks: usize, n_nics: usize },
    #[error("hypervisor {0:?} is unknown; choose another one with -H")]
    UnknownHypervisor(String),
    #[error("{0}; -B overrides it")]
    Backend(ParamError),
    #[error("{0}; --tags replaces them")]
    Tags(TagError),
    #[error("interface {index}: {problem}; --net replaces it")]
    Nic { index: usize, problem: NicError },
    #[error("disk {index}: {problem}")]
    Disk { index: usize, problem: DiskError },
    #[error(
        "parameter name {0:?} must start with a letter, and contain only letters, digits, '_', \
         '-' and '.'"
    )]
    ParameterName(String),
}

/// The reason why the settings of a disk are rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error("name {0:?} must be a short text other than a number")]
    Name(String),
    #[error("mode {0:?} must be rw or ro")]
    Mode(String),
    #[error("an empty disk needs a size")]
    NoSize,
}

/// A rejected NIC setting, with its value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NicError {
    #[error("mac {0:?} must be a unicast MAC address")]
    Mac(String),
    #[error("ip {0:?} must be an IP address or pool")]
    Ip(String),
    #[error("ip6 {0:?} must be an IPv6 address or pool")]
    Ip6(String),
    #[error("antispoof {0:?} must be off, mac or ip")]
    AntiSpoof(String),
    #[error("firewall {0:?} must be names of rule sets, such as web+admin")]
    Firewall(String),
    #[error("mode {0:?} must be bridged, routed, openvswitch or user")]
    Mode(String),
    #[error("name {0:?} must be a short text other than a number")]
    Name(String),
}

/// Returns `text`, or `None` if it is one of Ganeti's words for an unset value.
pub(crate) fn explicit_value(text: &str) -> Option<String> {
    let is_unset = ["", "auto", "none"].iter().any(|word| text.eq_ignore_ascii_case(word));
    (!is_unset).then(|| text.to_owned())
}

/// Whether this can be both a key in `config.ini` and the name of an XML element.
fn is_parameter_name(name: &str) -> bool {
    name.starts_with(|character: char| character.is_ascii_alphabetic() || character == '_')
        && name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "_-.".contains(character))
}

impl Machine {
    /// Sets a parameter that makes this a kvm guest.
    pub(crate) fn set_kvm(&mut self, name: &str, value: &str) {
        self.hypervisor = Some(HypervisorKind::Kvm.to_string());
        self.hv_params.insert(name.to_owned(), value.to_owned());
    }

    /// Changes the name. The first name is recorded, so that the cluster can tell a copy.
    pub(crate) fn rename(&mut self, name: String) {
        let old_name = std::mem::replace(&mut self.name, name);
        if old_name != self.name && !self.stored.is_empty() {
            self.stored.entry(ORIGINAL_NAME_KEY.to_owned()).or_insert(old_name);
        }
    }

    /// Rejects what `gnt-backup import` would reject, before any disk is converted.
    pub(crate) fn check(&self) -> Result<(), MachineError> {
        let n_disks = self.disks.len();
        let n_nics = self.nics.len();
        if n_disks > DISKS_MAX as usize || n_nics > NICS_MAX {
            return Err(MachineError::TooManyDevices { n_disks, n_nics });
        }
        if let Some(name) = &self.hypervisor
            && HypervisorKind::from_name(name).is_none()
        {
            return Err(MachineError::UnknownHypervisor(name.clone()));
        }
        let mut backend = BackendOverrides::default();
        for (name, value) in &self.backend {
            backend.set(name, value).map_err(MachineError::Backend)?;
        }
        check_tags(&self.tags).map_err(MachineError::Tags)?;
        for (index, nic) in self.nics.iter().enumerate() {
            check_nic(nic).map_err(|problem| MachineError::Nic { index, problem })?;
        }
        for (index, disk) in self.disks.iter().enumerate() {
            disk.check().map_err(|problem| MachineError::Disk { index, problem })?;
        }
        self.check_parameters()
    }

    pub(crate) fn check_parameters(&self) -> Result<(), MachineError> {
        let sections = [
            &self.os_params,
            &self.hv_params,
            &self.hv_defaults,
            &self.backend,
            &self.settings,
            &self.stored,
        ];
        match sections.into_iter().flat_map(Section::keys).find(|name| !is_parameter_name(name)) {
            Some(name) => Err(MachineError::ParameterName(name.clone())),
            None => Ok(()),
        }
    }
}

impl Disk {
    pub(crate) fn firmware(&self) -> Option<FirmwareDisk> {
        let mut kinds = [FirmwareDisk::Variables, FirmwareDisk::Tpm].into_iter();
        kinds.find(|kind| self.name.as_deref() == Some(kind.name()))
    }

    pub(crate) fn check(&self) -> Result<(), DiskError> {
        match (self.name.as_deref(), self.mode.as_deref()) {
            (Some(name), _) if !is_device_name(name) => Err(DiskError::Name(name.to_owned())),
            (_, Some(mode)) if !["rw", "ro"].contains(&mode) => {
                Err(DiskError::Mode(mode.to_owned()))
            }
            _ if self.image.is_none() && self.capacity_bytes == 0 => Err(DiskError::NoSize),
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_nic(nic: &Section) -> Result<(), NicError> {
    for (key, value) in nic {
        let error = match key.as_str() {
            "mac" if value != "generate" && value.parse::<MacAddress>().is_err() => {
                NicError::Mac(value.clone())
            }
            "ip" if value.parse::<IpChoice>().is_err() => NicError::Ip(value.clone()),
            "ip6" if value != "pool" && value.parse::<Ipv6Addr>().is_err() => {
                NicError::Ip6(value.clone())
            }
            "antispoof" if value.parse::<AntiSpoof>().is_err() => {
                NicError::AntiSpoof(value.clone())
            }
            "firewall" if value.parse::<RuleSetList>().is_err() => {
                NicError::Firewall(value.clone())
            }
            "mode" if NicMode::from_name(value).is_none() => NicError::Mode(value.clone()),
            "name" if !is_device_name(value) => NicError::Name(value.clone()),
            _ => continue,
        };
        return Err(error);
    }
    Ok(())
}
