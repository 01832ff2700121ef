//! Requests for new disks and NICs, and for changes to existing ones.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::PARAMETER_DEFAULT;
use crate::config::firewall::{AntiSpoof, RuleSetList};
use crate::config::metadata::NIC_PREFIX;
use crate::config::{
    AddressError, DiskMode, DiskTemplate, NicMode, NicOverrides, OrDefault, OrNone,
};
use crate::ids::DiskUuid;
use crate::names::NetworkName;
use crate::text::as_text;
use crate::units::MiB;

/// A new disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DiskRequest {
    /// Its size; more than 0, unless it is adopted.
    #[serde(default)]
    pub size: MiB,
    /// Whether the guest may write.
    #[serde(default, skip_serializing_if = "DiskMode::is_rw")]
    pub mode: DiskMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The volume group, if not the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vg: Option<String>,
    /// The volume group for DRBD's metadata, if it differs from the disk parameter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metavg: Option<String>,
    /// The number of dedicated physical volumes. Required with exclusive storage, else refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spindles: Option<u32>,
    /// An existing volume that becomes the disk, with its content and size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adopt: Option<String>,
    /// For template `ext`: `provider`, and the parameters for its scripts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ext_params: BTreeMap<String, String>,
}

impl DiskRequest {
    /// Whether it is a [`FirmwareDisk`](crate::config::FirmwareDisk).
    #[must_use]
    pub fn is_firmware(&self) -> bool {
        crate::config::FirmwareDisk::from_name(self.name.as_deref()).is_some()
    }
}

/// The values of a disk that is added to an instance, or the changes to an existing disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DiskValues {
    /// Only for a new disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<MiB>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<DiskMode>,
    /// `none` removes the name. When attaching, this is the name of the detached disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Only for a new disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vg: Option<String>,
    /// Only for a new disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metavg: Option<String>,
    /// Only for a new disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spindles: Option<u32>,
    /// The template of the first disk of a diskless instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dev_type: Option<DiskTemplate>,
    /// The detached disk to attach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uuid: Option<DiskUuid>,
    /// For template `ext`: parameters of the provider. `default` removes one from an existing disk.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ext_params: BTreeMap<String, String>,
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

/// The values of a new NIC, or the changes to an existing NIC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NicRequest {
    /// `auto` and `generate` ask for a generated address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<IpChoice>,
    /// An IPv6 address, `pool` or `none`. If it is unset, `ip=pool` takes an address of each
    /// family that the network has. Not in Ganeti.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip6: Option<IpChoice>,
    /// `none` removes the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Cannot be combined with `mode`, `link` or `vlan`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<OrNone<NetworkName>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<OrDefault<NicMode>>,
    /// `default` restores the cluster's value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// `default` restores the cluster's value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vlan: Option<String>,
    /// The default is `ip` for an address from a pool, and else `off`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub antispoof: Option<AntiSpoof>,
    /// Replaces the NIC's rule sets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firewall: Option<RuleSetList>,
}

impl NicRequest {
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
