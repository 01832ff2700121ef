//! Requests for new disks and NICs, and for changes to existing ones.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::PARAMETER_DEFAULT;
use super::device_options::{DeviceOption, DeviceOptionError, device_options};
use crate::config::firewall::{AntiSpoof, RuleSetList};
use crate::config::metadata::NIC_PREFIX;
use crate::config::{
    AddressError, DiskMode, DiskTemplate, NicMode, NicOverrides, OrDefault, OrNone,
};
use crate::ids::DiskUuid;
use crate::names::{DEVICE_NAME_EXPECTED, NetworkName};
use crate::text::as_text;
use crate::units::MiB;

device_options! {
    options {
        /// A name for the disk; `none` removes it.
        name: String = DEVICE_NAME_EXPECTED;
        /// The volume group of a new disk, if not the cluster's.
        vg: String = "the name of a volume group";
        /// The volume group for DRBD's metadata, if it differs from the disk parameter.
        metavg: String = "the name of a volume group";
        /// The number of dedicated physical volumes of a new disk. It is required with exclusive
        /// storage, and otherwise refused.
        spindles: u32 = "a number from 1 on";
    }

    /// A new disk.
    pub struct DiskRequest {
        /// Its size; more than 0, unless it is adopted.
        #[serde(default)]
        pub size: MiB,
        /// Whether the guest may write.
        #[serde(default, skip_serializing_if = "DiskMode::is_rw")]
        pub mode: DiskMode,
        /// An existing volume that becomes the disk, with its content and size.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub adopt: Option<String>,
        /// For template `ext`: `provider`, and the parameters for its scripts.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub ext_params: BTreeMap<String, String>,
    }

    /// The values of a disk that is added to an instance, or the changes to an existing disk. When
    /// attaching, `name` is the name of the detached disk.
    pub struct DiskValues {
        /// Only for a new disk.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub size: Option<MiB>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub mode: Option<DiskMode>,
        /// The template of the first disk of a diskless instance.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub dev_type: Option<DiskTemplate>,
        /// The detached disk to attach.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub uuid: Option<DiskUuid>,
        /// For `ext`: parameters of the provider. `default` removes one from an existing disk.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub ext_params: BTreeMap<String, String>,
    }
}

impl DiskRequest {
    /// Whether it is a [`FirmwareDisk`](crate::config::FirmwareDisk).
    #[must_use]
    pub fn is_firmware(&self) -> bool {
        crate::config::FirmwareDisk::from_name(self.name.as_deref()).is_some()
    }
}

/// The IP address of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IpChoice {
    /// The cluster records no address.
    None,
    /// The lowest free address of the NIC's network.
    Pool,
    /// The address that the instance's name resolves to.
    Auto,
    Address(IpAddr),
}

impl FromStr for IpChoice {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        match text.to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "pool" => Ok(Self::Pool),
            "auto" => Ok(Self::Auto),
            _ => (text.parse().map(Self::Address))
                .map_err(|_| AddressError::new(text, "an IP address, pool, auto or none")),
        }
    }
}

impl fmt::Display for IpChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.pad("none"),
            Self::Pool => f.pad("pool"),
            Self::Auto => f.pad("auto"),
            Self::Address(ip) => ip.fmt(f),
        }
    }
}

as_text!(IpChoice);

device_options! {
    options {
        /// The MAC address; `auto` and `generate` ask for a generated one.
        mac: String = "auto, generate, or a unicast address such as aa:00:00:12:34:56";
        /// The IP address; `pool` takes the lowest free address of the network, and `auto` the one
        /// that the instance's name resolves to.
        ip: IpChoice = "an IP address, pool, auto or none";
        /// An additional IPv6 address. Without it, `ip=pool` takes an address of each family that
        /// the network has.
        ip6: IpChoice = "an IPv6 address, pool or none";
        /// The network. It cannot be combined with `mode`, `link` or `vlan`.
        network: OrNone<NetworkName> = "a name, or none";
        /// How an interface without a network is connected.
        mode: OrDefault<NicMode> = "one of bridged, routed, openvswitch, user, sriov, default";
        /// The bridge or the routing table; `default` restores the cluster's value.
        link: String = "a name, or default";
        /// The VLANs: `N` is untagged, and `:A:B` are tagged.
        vlan: String = "N, .N, :A:B, .N:A or default";
        /// A name for the interface; `none` removes it.
        name: String = DEVICE_NAME_EXPECTED;
        /// Limits the guest to the interface's addresses, at once. The default is `ip` for an
        /// address from a pool where that is supported, and else `off`.
        antispoof: AntiSpoof = "off, mac or ip";
        /// Replaces the interface's rule sets, at once.
        firewall: RuleSetList = "names of rule sets joined by +, or none";
    }

    /// The values of a new NIC, or the changes to an existing NIC.
    pub struct NicRequest {}
}

impl NicRequest {
    /// The options that Ganeti has too. Its output formats have fixed places for them.
    pub const GANETI_KEYS: [&str; 7] = ["mac", "ip", "network", "mode", "link", "vlan", "name"];

    /// The options that are set, and that Ganeti lacks.
    #[must_use]
    pub fn extra_options(&self) -> Vec<(&'static str, String)> {
        let mut options = self.options();
        options.retain(|(key, _)| !Self::GANETI_KEYS.contains(key));
        options
    }

    /// Whether it asks for an instance communication NIC.
    #[must_use]
    pub fn is_for_communication(&self) -> bool {
        self.name.as_ref().is_some_and(|name| name.starts_with(NIC_PREFIX))
    }

    /// Applies the requested parameters to the `current` overrides of a NIC.
    #[must_use]
    pub fn apply_nicparams_to(&self, current: &NicOverrides) -> NicOverrides {
        let merge = |requested: &Option<String>, current: &Option<String>| {
            requested.clone().or_else(|| current.clone()).filter(|text| text != PARAMETER_DEFAULT)
        };
        NicOverrides {
            mode: self.mode.map_or(current.mode, OrDefault::into_own),
            link: merge(&self.link, &current.link),
            vlan: merge(&self.vlan, &current.vlan),
        }
    }

    /// The parameters of a new interface.
    #[must_use]
    pub fn nicparams(&self) -> NicOverrides {
        self.apply_nicparams_to(&NicOverrides::default())
    }

    /// The requested MAC address; `None` if it is unset or should be generated.
    #[must_use]
    pub fn requested_mac(&self) -> Option<&str> {
        self.mac.as_deref().filter(|mac| !["auto", "generate"].contains(mac))
    }

    /// The addresses that the request gives literally.
    pub fn requested_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ip.into_iter().chain(self.ip6).filter_map(|choice| match choice {
            IpChoice::Address(ip) => Some(ip),
            IpChoice::None | IpChoice::Pool | IpChoice::Auto => None,
        })
    }

    /// The requested network; `None` if it is unset or `none`.
    #[must_use]
    pub fn requested_network(&self) -> Option<&NetworkName> {
        self.network.as_ref()?.0.as_ref()
    }
}

/// The kind of a change to a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DeviceAction {
    Add,
    Modify,
    Remove,
    /// A detached disk is added.
    Attach,
    /// A disk is removed from the instance, and keeps its data.
    Detach,
}

/// A device of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum DeviceRef {
    /// From 0; -1 is the last device, or the position after it for a new one.
    Index(i64),
    /// The device's name or UUID.
    Name(String),
}

impl DeviceRef {
    /// The end of the list.
    pub const LAST: Self = Self::Index(-1);

    /// Parses an index, or else takes `text` as a name.
    #[must_use]
    pub fn new(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::Name(text.to_owned()), Self::Index)
    }

    fn from_json(value: &Value) -> Option<Self> {
        value.as_i64().map(Self::Index).or_else(|| value.as_str().map(Self::new))
    }
}

impl fmt::Display for DeviceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => index.fmt(f),
            Self::Name(name) => f.pad(name),
        }
    }
}

/// One change of the disks or interfaces of an instance, written as `[action, device, values]`.
/// Ganeti's older forms `["add", values]` and `[index, values]` are read, too.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeviceChange<V> {
    pub action: DeviceAction,
    pub device: DeviceRef,
    pub values: V,
}

impl<V: Serialize> Serialize for DeviceChange<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Deserialization goes through JSON values, which have no bytes, so UUIDs must be strings.
        let values = serde_json::to_value(&self.values).map_err(serde::ser::Error::custom)?;
        (&self.action, &self.device, values).serialize(serializer)
    }
}

impl<'de, V: DeserializeOwned> Deserialize<'de> for DeviceChange<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parts = Vec::<Value>::deserialize(deserializer)?;
        let (action, device, values) = match parts.as_slice() {
            [action, device, values] => {
                (DeviceAction::deserialize(action), DeviceRef::from_json(device), values)
            }
            [index @ Value::Number(_), values] => {
                (Ok(DeviceAction::Modify), DeviceRef::from_json(index), values)
            }
            [action, values] => (DeviceAction::deserialize(action), Some(DeviceRef::LAST), values),
            _ => return Err(D::Error::custom("a change has two or three elements")),
        };
        Ok(Self {
            action: action.map_err(D::Error::custom)?,
            device: device.ok_or_else(|| D::Error::custom("a device is an index, name or id"))?,
            values: V::deserialize(values).map_err(D::Error::custom)?,
        })
    }
}

#[cfg(feature = "schema")]
impl<V: schemars::JsonSchema> schemars::JsonSchema for DeviceChange<V> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        format!("{}Change", V::schema_name()).into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        <(DeviceAction, DeviceRef, V)>::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // covers: O117
    #[test]
    fn old_and_new_forms_of_a_change_mean_the_same() {
        let read =
            |value| serde_json::from_value::<DeviceChange<NicRequest>>(value).expect("valid");
        let values = json!({ "link": "br1" });
        assert_eq!(read(json!(["add", values])), read(json!(["add", -1, values])));
        assert_eq!(read(json!([1, values])), read(json!(["modify", "1", values])));
    }

    #[test]
    fn a_change_round_trips_through_the_wire_encoding() {
        let values = json!({ "ip": "pool", "network": "none", "mode": "default" });
        for values in [values, json!({ "ip": "2001:db8::1", "mode": "routed" })] {
            let change: DeviceChange<NicRequest> =
                serde_json::from_value(json!(["modify", "dmz", values])).expect("valid");
            let bytes = gantry_wire::encode(&change).expect("encodes");
            assert_eq!(gantry_wire::decode(&bytes).ok(), Some(change));
        }
    }
}
