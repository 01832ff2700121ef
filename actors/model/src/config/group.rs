//! Node groups and the settings that their nodes and instances inherit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    DiskTemplate, NicParams, NodeOverrides, PolicyChange, Ratio, ResourceStates, SpecBounds,
};
use crate::config::disks::DiskOverrides;
use crate::ids::{GroupUuid, NetworkUuid, Serial};
use crate::names::GroupName;
use crate::units::Timestamp;

/// A node group as configured.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeGroup {
    /// Never changes.
    pub uuid: GroupUuid,
    pub name: GroupName,
    pub settings: GroupSettings,
    /// The networks that its instances may use, and how its nodes reach each of them.
    pub networks: BTreeMap<NetworkUuid, NicParams>,
    pub ctime: Timestamp,
    pub mtime: Timestamp,
    pub serial: Serial,
    /// Tags, sorted.
    pub tags: Vec<String>,
}

impl NodeGroup {
    /// A new group that inherits everything from the cluster.
    #[must_use]
    pub fn new(uuid: GroupUuid, name: GroupName, at: Timestamp) -> Self {
        let settings = GroupSettings::default();
        let networks = BTreeMap::new();
        let serial = Serial(1);
        let tags = Vec::new();
        Self { uuid, name, settings, networks, ctime: at, mtime: at, serial, tags }
    }
}

/// The values in which a group differs from the cluster. [`Defaults`](super::Defaults) combines
/// the two.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupSettings {
    pub alloc_policy: AllocPolicy,
    pub ndparams: NodeOverrides,
    pub diskparams: DiskOverrides,
    /// Only stored, as in Ganeti.
    pub hv_state: ResourceStates,
    /// Only stored, as in Ganeti.
    pub disk_state: ResourceStates,
    /// Never contains the `std` specification.
    pub policy: PolicyChange,
}

/// Whether allocators put new instances into a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AllocPolicy {
    #[default]
    Preferred,
    /// Only if no preferred group has enough capacity.
    LastResort,
    Unallocable,
}

impl AllocPolicy {
    /// All policies.
    pub const ALL: [Self; 3] = [Self::Preferred, Self::LastResort, Self::Unallocable];

    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Preferred => "preferred",
            Self::LastResort => "last_resort",
            Self::Unallocable => "unallocable",
        }
    }
}

/// An explicit value, or the keyword `default` to inherit the value again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum OrDefault<T> {
    #[serde(rename = "default")]
    Default,
    #[serde(untagged)]
    Own(T),
}

impl<T> OrDefault<T> {
    /// The value, unless it is inherited.
    pub fn into_own(self) -> Option<T> {
        match self {
            Self::Default => None,
            Self::Own(value) => Some(value),
        }
    }
}

impl<T: std::str::FromStr> std::str::FromStr for OrDefault<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text == "default" { Ok(Self::Default) } else { text.parse().map(Self::Own) }
    }
}

impl<T: std::fmt::Display> std::fmt::Display for OrDefault<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Default => f.pad("default"),
            Self::Own(value) => value.fmt(f),
        }
    }
}

/// Changes of the instance policy of a group. Absent values stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct GroupPolicyChange {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minmax: Option<OrDefault<Vec<SpecBounds>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_templates: Option<OrDefault<Vec<DiskTemplate>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vcpu_ratio: Option<OrDefault<Ratio>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spindle_ratio: Option<OrDefault<Ratio>>,
}

impl GroupPolicyChange {
    /// Applies this change to the group's current overrides.
    #[must_use]
    pub fn apply_to(self, current: PolicyChange) -> PolicyChange {
        PolicyChange {
            minmax: self.minmax.map_or(current.minmax, OrDefault::into_own),
            std: current.std,
            disk_templates: self.disk_templates.map_or(current.disk_templates, OrDefault::into_own),
            vcpu_ratio: self.vcpu_ratio.map_or(current.vcpu_ratio, OrDefault::into_own),
            spindle_ratio: self.spindle_ratio.map_or(current.spindle_ratio, OrDefault::into_own),
        }
    }
}
