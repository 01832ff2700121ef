//! The settings of a guest that change only when it restarts, and their comparison.
//!
//! They are read from the serialized spec, so a new field needs no code here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::Grants;
use super::rules::{FieldRules, may_differ, parameter_waits_for_restart};
use crate::config::{GuestSpec, Nic, NicMode, Volume};
use crate::ids::{DiskUuid, NicUuid};
use crate::params::{CDROM_PARAMS, HvParams, HypervisorKind};

/// The longest value that is kept in full; a longer one becomes its checksum. A lower limit would
/// hide ordinary paths; a higher one would cost the master memory for every guest.
const VALUE_BYTES_MAX: usize = 100;

/// The fields of a spec that are not compared as a whole.
const SEPARATE_FIELDS: [&str; 3] = ["hvparams", "disks", "nics"];

/// The settings of a guest that change only when it restarts. They contain no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestSettings {
    guest: Values,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    disks: Vec<(Uuid, Values)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    nics: Vec<(Uuid, Values)>,
}

/// A setting in which a running guest differs from its configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PendingChange {
    /// Such as `be/vcpus`, `hv/acpi`, `disk/1` or `nic/0/mac`. A device that is not configured any
    /// more has its UUID instead of an index.
    pub name: String,
    /// The value that the guest has; empty if it has none.
    pub running: String,
    /// The value after a restart; empty if it will have none.
    pub configured: String,
}

impl PendingChange {
    fn new(name: String, running: &str, configured: &str) -> Self {
        Self { name, running: running.to_owned(), configured: configured.to_owned() }
    }
}

impl fmt::Display for PendingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [running, configured] = [self.running.as_str(), self.configured.as_str()]
            .map(|value| if value.is_empty() { "none" } else { value });
        write!(f, "{} from {running} to {configured}", self.name)
    }
}

impl GuestSettings {
    /// Extracts the settings from the spec that a guest runs with.
    #[must_use]
    pub fn new(spec: &GuestSpec) -> Self {
        let fields = json!(spec);
        let mut guest = Values::from_fields::<GuestSpec>(&fields);
        // Most parameters have their built-in defaults, which every reader knows.
        let declared = spec.hvparams.kind().specs();
        for ((name, value), declared) in spec.hvparams.values().into_iter().zip(declared) {
            if value != declared.default && parameter_waits_for_restart(name) {
                guest.add(&format!("hv/{name}"), &value.to_text());
            }
        }
        let mut disks = Vec::new();
        for (index, disk) in spec.disks.iter().enumerate() {
            disks.push((disk.uuid.0, Values::from_fields::<Volume>(&fields["disks"][index])));
        }
        let mut nics = Vec::new();
        for (index, nic) in spec.nics.iter().enumerate() {
            nics.push((nic.uuid.0, Values::from_fields::<Nic>(&fields["nics"][index])));
        }
        Self { guest, disks, nics }
    }

    /// The disks that the guest has.
    pub fn disks(&self) -> impl Iterator<Item = DiskUuid> {
        self.disks.iter().map(|(uuid, _)| DiskUuid(*uuid))
    }

    /// Whether a hypervisor parameter differs from its built-in default.
    #[must_use]
    pub fn sets_parameter(&self, name: &str) -> bool {
        self.guest.to_map().contains_key(format!("hv/{name}").as_str())
    }

    /// Whether the guest has PCI devices from a pool.
    #[must_use]
    pub fn has_host_devices(&self) -> bool {
        let is_virtual_function = |(_, nic): &(Uuid, Values)| {
            nic.to_map().get("nicparams.mode") == Some(&NicMode::Sriov.as_str())
        };
        self.guest.to_map().contains_key("pci_devices") || self.nics.iter().any(is_virtual_function)
    }

    /// Whether the guest has this medium, as a spec names it, in one of its CD drives.
    #[must_use]
    pub fn has_cd(&self, medium: &str) -> bool {
        let values = self.guest.to_map();
        let medium = shorten(medium);
        CDROM_PARAMS
            .iter()
            .any(|name| values.get(format!("hv/{name}").as_str()) == Some(&medium.as_str()))
    }

    /// Returns a hypervisor parameter with which the guest uses a file, device or address of its
    /// node that is in neither `configured` nor `grants`. No other node may take such a guest.
    #[must_use]
    pub fn find_unconfigured_resource(
        &self,
        configured: &HvParams,
        grants: &Grants,
    ) -> Option<&'static str> {
        let values = self.guest.to_map();
        let specs = configured.kind().specs();
        specs.iter().zip(configured.values()).find_map(|(declared, (name, value))| {
            let running = *values.get(format!("hv/{name}").as_str())?;
            let value = value.to_text();
            let is_allowed = running == shorten(&value)
                || may_differ(declared, running, &value)
                || grants.has_parameter(name, running);
            (!is_allowed).then_some(name)
        })
    }

    /// Whether the guest has a NIC that is neither among the `grants` nor, apart from its link,
    /// among the `configured` ones, which are those of a spec.
    #[must_use]
    pub fn has_unconfigured_nic(&self, configured: &[Nic], grants: &Grants) -> bool {
        self.nics.iter().any(|(uuid, running)| {
            let uuid = NicUuid(*uuid);
            !grants.allows_nic(uuid, running, configured.iter().find(|nic| nic.uuid == uuid))
        })
    }

    /// Returns what changes if the guest restarts with `configured`.
    #[must_use]
    pub fn pending_changes(&self, configured: &GuestSpec) -> Vec<PendingChange> {
        let next = Self::new(configured);
        let kind = configured.hvparams.kind();
        let mut changes = Vec::new();
        for (name, running, configured) in self.guest.differences(&next.guest) {
            let default = default_text(kind, name);
            let running = running.unwrap_or(&default);
            let configured = configured.unwrap_or(&default);
            if running != configured && !is_resolved_form(name, running, configured) {
                changes.push(PendingChange::new(public_name(name).to_owned(), running, configured));
            }
        }
        changes.extend(compare_devices("disk", &self.disks, &next.disks));
        changes.extend(compare_devices("nic", &self.nics, &next.nics));
        changes
    }

    /// Roughly the bytes that these settings take in a message.
    pub(crate) fn n_bytes(&self) -> usize {
        let devices = self.disks.iter().chain(&self.nics);
        let in_devices: usize = devices.map(|(_, values)| size_of::<Uuid>() + values.0.len()).sum();
        self.guest.0.len() + in_devices
    }
}

/// Returns the name under which an operator sets a field.
fn public_name(field: &str) -> &str {
    match field {
        "memory" => "be/maxmem",
        "vcpus" => "be/vcpus",
        other => other,
    }
}

/// The value of a setting that is not listed.
fn default_text(kind: HypervisorKind, name: &str) -> String {
    if name.starts_with("limits.") {
        return "0".to_owned();
    }
    let parameter = name.strip_prefix("hv/");
    let declared = kind.specs().iter().find(|declared| Some(declared.name) == parameter);
    declared.map(|declared| declared.default.to_text()).unwrap_or_default()
}

/// Whether `running` is what a migration makes of `configured`. It writes down the machine type and
/// the accelerator that the first node has chosen, and that is not a change.
fn is_resolved_form(name: &str, running: &str, configured: &str) -> bool {
    match (name, configured) {
        ("hv/kvm_flag", "") => true,
        ("hv/machine_version", "") => running.starts_with("pc-"),
        ("hv/machine_version", "pc") => running.starts_with("pc-i440fx-"),
        ("hv/machine_version", "q35") => running.starts_with("pc-q35-"),
        _ => false,
    }
}

fn compare_devices(
    kind: &str,
    running: &[(Uuid, Values)],
    configured: &[(Uuid, Values)],
) -> Vec<PendingChange> {
    let mut changes = Vec::new();
    for (index, (uuid, next)) in configured.iter().enumerate() {
        let Some((_, current)) = running.iter().find(|(other, _)| other == uuid) else {
            changes.push(PendingChange::new(format!("{kind}/{index}"), "absent", "present"));
            continue;
        };
        for (name, old, new) in current.differences(next) {
            let name = format!("{kind}/{index}/{name}");
            changes.push(PendingChange::new(
                name,
                old.unwrap_or_default(),
                new.unwrap_or_default(),
            ));
        }
    }
    for (uuid, _) in running {
        if configured.iter().all(|(other, _)| other != uuid) {
            changes.push(PendingChange::new(format!("{kind}/{uuid}"), "present", "absent"));
        }
    }
    changes
}

/// Lines of the form `name=value`. The master keeps them for every guest, and a map would take
/// several times as much memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub(super) struct Values(String);

impl Values {
    pub(super) fn from_nic(nic: &Nic) -> Self {
        Self::from_fields::<Nic>(&json!(nic))
    }

    /// Whether two NICs are the same, apart from their mode, link and VLAN.
    pub(super) fn differs_only_in_link(&self, other: &Self) -> bool {
        self.differences(other).all(|(name, ..)| name.starts_with("nicparams."))
    }

    /// Collects the fields of a serialized `T` that wait for a restart.
    fn from_fields<T: FieldRules>(fields: &Value) -> Self {
        let mut values = Self::default();
        for (name, value) in fields.as_object().into_iter().flatten() {
            let name = name.as_str();
            if !T::NEVER_PENDING.contains(&name) && !SEPARATE_FIELDS.contains(&name) {
                values.add_json(name, value);
            }
        }
        values
    }

    fn add_json(&mut self, name: &str, value: &Value) {
        match value {
            Value::Object(fields) => {
                for (field, value) in fields {
                    self.add_json(&format!("{name}.{field}"), value);
                }
            }
            Value::Null => {}
            Value::String(text) if text.is_empty() => {}
            Value::Array(items) if items.is_empty() => {}
            Value::String(text) => self.add(name, text),
            other => self.add(name, &other.to_string()),
        }
    }

    fn add(&mut self, name: &str, value: &str) {
        self.0.extend([name, "=", shorten(value).as_str(), "\n"]);
    }

    fn to_map(&self) -> BTreeMap<&str, &str> {
        self.0.lines().filter_map(|line| line.split_once('=')).collect()
    }

    /// Returns the name of each value that differs, with its value here and in `other`.
    fn differences<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a str, Option<&'a str>, Option<&'a str>)> {
        let here = self.to_map();
        let there = other.to_map();
        let names: BTreeSet<&str> = here.keys().chain(there.keys()).copied().collect();
        names
            .into_iter()
            .map(move |name| (name, here.get(name).copied(), there.get(name).copied()))
            .filter(|(_, here, there)| here != there)
    }
}

/// Replaces a value by its checksum unless it is one short line. Grants rely on different values
/// staying different, so a value that looks like a checksum is replaced too.
pub(super) fn shorten(value: &str) -> String {
    if value.len() <= VALUE_BYTES_MAX
        && !value.contains(char::is_control)
        && !value.starts_with('(')
    {
        return value.to_owned();
    }
    let checksum = blake3::hash(value.as_bytes()).to_hex();
    format!("({} bytes, checksum {})", value.len(), &checksum.as_str()[..32])
}
