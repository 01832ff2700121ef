//! Names, levels and modes of locks.

use serde::{Deserialize, Serialize};

use crate::ids::{GroupUuid, NetworkUuid, NodeUuid};
use crate::names::InstanceName;

/// Lock levels, in the order in which they are acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LockLevel {
    /// The big cluster lock (BGL) and other cluster-wide locks.
    Cluster,
    /// Instances, by name.
    Instance,
    Nodegroup,
    Node,
    /// Resources of nodes.
    NodeRes,
    Network,
}

impl LockLevel {
    /// All levels, in order.
    pub const ALL: [Self; 6] =
        [Self::Cluster, Self::Instance, Self::Nodegroup, Self::Node, Self::NodeRes, Self::Network];

    /// The prefix of the level's lock names.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Instance => "instance",
            Self::Nodegroup => "nodegroup",
            Self::Node => "node",
            Self::NodeRes => "node-res",
            Self::Network => "network",
        }
    }
}

/// One lock. The derived order *is* the global acquisition order: level by level, in each level the
/// set before its members, members by name.
///
/// A name need not belong to an existing object: objects are locked before they are created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LockName {
    pub level: LockLevel,
    /// Which lock of the level.
    pub member: LockMember,
}

/// A set lock or a member of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LockMember {
    /// The whole level.
    Set,
    /// A single lock, by name or ID.
    One(String),
}

impl LockName {
    /// The big lock, `cluster/BGL`.
    #[must_use]
    pub fn bgl() -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One("BGL".into()) }
    }

    /// The settings of the cluster, `cluster/settings`.
    #[must_use]
    pub fn settings() -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One("settings".into()) }
    }

    /// A firewall rule set, existing or not.
    #[must_use]
    pub fn rule_set(name: &crate::names::RuleSetName) -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One(format!("firewall:{name}")) }
    }

    /// The rules that a network gives to its NICs. It is acquired after all rule sets.
    #[must_use]
    pub fn network_rules(network: NetworkUuid) -> Self {
        let member = LockMember::One(format!("network-rules:{network}"));
        Self { level: LockLevel::Cluster, member }
    }

    /// All receivers of notifications, and the silences.
    #[must_use]
    pub fn notifications() -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One("notifications".to_owned()) }
    }

    /// All pools of PCI devices. They share a lock, because a device may be in only one of them.
    #[must_use]
    pub fn pci_pools() -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One("pci-pools".to_owned()) }
    }

    /// A repository of backups, existing or not.
    #[must_use]
    pub fn repository(name: &crate::names::RepositoryName) -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One(format!("repository:{name}")) }
    }

    /// The exports with this name, on any node.
    #[must_use]
    pub fn export(name: &str) -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One(format!("export:{name}")) }
    }

    /// An image of the cluster, existing or not.
    #[must_use]
    pub fn image(name: &str) -> Self {
        Self { level: LockLevel::Cluster, member: LockMember::One(format!("image:{name}")) }
    }

    /// A network and its addresses.
    #[must_use]
    pub fn network(network: NetworkUuid) -> Self {
        Self { level: LockLevel::Network, member: LockMember::One(network.to_string()) }
    }

    /// An IP address that belongs to no network.
    #[must_use]
    pub fn address(ip: std::net::IpAddr) -> Self {
        Self { level: LockLevel::Network, member: LockMember::One(ip.to_string()) }
    }

    /// The disks that belong to no instance. No instance can have this name.
    #[must_use]
    pub fn detached_disks() -> Self {
        Self { level: LockLevel::Instance, member: LockMember::One("(detached)".to_owned()) }
    }

    /// All locks of a level.
    #[must_use]
    pub fn set(level: LockLevel) -> Self {
        Self { level, member: LockMember::Set }
    }

    /// An instance, existing or not.
    #[must_use]
    pub fn instance(name: &InstanceName) -> Self {
        Self { level: LockLevel::Instance, member: LockMember::One(name.to_string()) }
    }

    /// A node group.
    #[must_use]
    pub fn nodegroup(group: GroupUuid) -> Self {
        Self { level: LockLevel::Nodegroup, member: LockMember::One(group.to_string()) }
    }

    /// A node.
    #[must_use]
    pub fn node(node: NodeUuid) -> Self {
        Self { level: LockLevel::Node, member: LockMember::One(node.to_string()) }
    }

    /// The resources of a node.
    #[must_use]
    pub fn node_res(node: NodeUuid) -> Self {
        Self { level: LockLevel::NodeRes, member: LockMember::One(node.to_string()) }
    }
}

/// As `gnt-debug locks` prints it: `node/<uuid>`, `node/[lockset]`.
impl std::fmt::Display for LockName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.member {
            LockMember::Set => write!(f, "{}/[lockset]", self.level.as_str()),
            LockMember::One(name) => write!(f, "{}/{name}", self.level.as_str()),
        }
    }
}

/// How a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LockMode {
    Shared,
    Exclusive,
}

impl LockMode {
    /// The name of the mode in Ganeti.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::Exclusive => "exclusive",
        }
    }
}

/// The change that a request makes to one lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LockChange {
    /// Acquires the lock in this mode, or converts it to this mode.
    Hold(LockMode),
    Release,
}

/// One line of `gnt-debug locks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LockRow {
    pub name: LockName,
    /// The mode it is held in, if it is held.
    pub mode: Option<LockMode>,
    /// Jobs that hold it.
    pub owners: Vec<crate::ids::JobId>,
    /// Jobs that wait for the lock, by requested mode.
    pub pending: Vec<(LockMode, Vec<crate::ids::JobId>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: L1 L2 L3 L4 L5 L6
    #[test]
    fn the_derived_order_is_the_acquisition_order() {
        let name = InstanceName::new("a").expect("valid");
        let ordered = [
            LockName::set(LockLevel::Cluster),
            LockName::bgl(),
            LockName::set(LockLevel::Instance),
            LockName::instance(&name),
            LockName::set(LockLevel::Nodegroup),
            LockName::set(LockLevel::Node),
            LockName::set(LockLevel::NodeRes),
            LockName::set(LockLevel::Network),
        ];
        assert!(ordered.is_sorted());
    }

    // covers: L74
    #[test]
    fn names_are_printed_as_ganeti_prints_them() {
        assert_eq!(LockName::bgl().to_string(), "cluster/BGL");
        assert_eq!(LockName::set(LockLevel::NodeRes).to_string(), "node-res/[lockset]");
    }
}
