//! A virtual machine, as far as both an OVF descriptor and a `config.ini` can describe it.

use gantry_model::exports::Section;
use gantry_model::names::is_device_name;
use gantry_model::objects::{DISKS_MAX, NICS_MAX, NicMode, parse_mac};
use gantry_model::opcodes::IpChoice;
use gantry_model::params::{BackendOverrides, HypervisorKind};
use gantry_model::tags::check_tags;

/// The settings of an interface: the key in `config.ini`, and the element in Ganeti's section.
pub(crate) const NIC_FIELDS: [(&str, &str); 7] = [
    ("mode", "Mode"),
    ("mac", "MACAddress"),
    ("ip", "IPAddress"),
    ("link", "Link"),
    ("network", "Net"),
    ("name", "Name"),
    ("vlan", "Vlan"),
];

#[derive(Debug, Default)]
pub(crate) struct Machine {
    /// Not necessarily a valid instance name.
    pub(crate) name: String,
    /// Empty if it has none.
    pub(crate) os: String,
    /// Only the public ones.
    pub(crate) os_params: Section,
    pub(crate) hypervisor: Option<String>,
    pub(crate) hv_params: Section,
    /// Parameters that nobody had changed. Ganeti must not see them, as it lacks some.
    pub(crate) hv_defaults: Section,
    pub(crate) backend: Section,
    pub(crate) template: Option<String>,
    pub(crate) tags: Vec<String>,
    /// With the keys of [`NIC_FIELDS`]; what is missing is left to the cluster.
    pub(crate) nics: Vec<Section>,
    pub(crate) disks: Vec<Disk>,
}

#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) name: Option<String>,
    pub(crate) mode: Option<String>,
    /// 0 if only the image knows it.
    pub(crate) capacity_bytes: u64,
    /// `None` for an empty disk.
    pub(crate) image: Option<Image>,
}

/// The file with the content of a disk.
#[derive(Debug, Default)]
pub(crate) struct Image {
    pub(crate) file: String,
    pub(crate) file_bytes: Option<u64>,
    /// The value of `ovf:format`.
    pub(crate) format: String,
    pub(crate) is_gzip: bool,
}

/// `None` for the words with which Ganeti leaves a value open.
pub(crate) fn given(text: &str) -> Option<String> {
    let is_open = ["", "auto", "none"].iter().any(|word| text.eq_ignore_ascii_case(word));
    (!is_open).then(|| text.to_owned())
}

/// Whether this can be both a key in `config.ini` and the name of an XML element.
fn is_parameter_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "_-.".contains(it))
}

impl Machine {
    /// Refuses what an import would refuse, before any disk is converted.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.disks.len() > DISKS_MAX as usize || self.nics.len() > NICS_MAX {
            return Err(format!(
                "an instance can have at most {DISKS_MAX} disks and {NICS_MAX} interfaces, but \
                 this one has {} and {}; --disk and --net replace them",
                self.disks.len(),
                self.nics.len()
            ));
        }
        if let Some(name) = &self.hypervisor
            && HypervisorKind::from_word(name).is_none()
        {
            return Err(format!("hypervisor {name:?} is unknown; choose another one with -H"));
        }
        let mut backend = BackendOverrides::default();
        for (name, value) in &self.backend {
            backend.set(name, value).map_err(|error| format!("{error}; -B overrides it"))?;
        }
        check_tags(&self.tags).map_err(|error| format!("{error}; --tags replaces them"))?;
        for (index, nic) in self.nics.iter().enumerate() {
            check_nic(nic).map_err(|why| format!("interface {index}: {why}; --net replaces it"))?;
        }
        for (index, disk) in self.disks.iter().enumerate() {
            disk.check().map_err(|why| format!("disk {index}: {why}"))?;
        }
        self.check_parameters()
    }

    pub(crate) fn check_parameters(&self) -> Result<(), String> {
        let all = [&self.os_params, &self.hv_params, &self.hv_defaults, &self.backend];
        match all.into_iter().flat_map(Section::keys).find(|name| !is_parameter_name(name)) {
            Some(name) => Err(format!(
                "parameter name {name:?} must start with a letter, and contain only letters, \
                 digits, '_', '-' and '.'"
            )),
            None => Ok(()),
        }
    }
}

impl Disk {
    pub(crate) fn check(&self) -> Result<(), String> {
        match (self.name.as_deref(), self.mode.as_deref()) {
            (Some(name), _) if !is_device_name(name) => {
                Err(format!("name {name:?} must be a short text other than a number"))
            }
            (_, Some(mode)) if !["rw", "ro"].contains(&mode) => {
                Err(format!("mode {mode:?} must be rw or ro"))
            }
            _ if self.image.is_none() && self.capacity_bytes == 0 => {
                Err("an empty disk needs a size".to_owned())
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_nic(nic: &Section) -> Result<(), String> {
    for (key, value) in nic {
        let expected = match key.as_str() {
            "mac" if value != "generate" && parse_mac(value).is_err() => "a unicast MAC address",
            "ip" if value.parse::<IpChoice>().is_err() => "an IP address or pool",
            "mode" if NicMode::from_word(value).is_none() => "bridged, routed or openvswitch",
            "name" if !is_device_name(value) => "a short text other than a number",
            _ => continue,
        };
        return Err(format!("{key} {value:?} must be {expected}"));
    }
    Ok(())
}
