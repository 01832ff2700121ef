//! The modes of a NIC, and what each one means outside the node's network backend.
//!
//! Code asks for a mode's [`ModeFeatures`] instead of comparing the mode, so that a new mode is
//! treated correctly everywhere once it has its row here.

use serde::{Deserialize, Serialize};

use super::nic::NicError;

/// How a node connects an interface.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NicMode {
    /// Attached to the bridge that `link` names.
    #[default]
    Bridged,
    /// Reached by a route to the NIC's address, in the routing table that `link` names.
    Routed,
    /// Attached to the Open vSwitch bridge that `link` names.
    Openvswitch,
    /// Attached to the bridge of a private network. Only such a network gives a NIC this mode.
    Private,
    /// QEMU's user-mode networking, which needs no privileges. The guest connects out as a process
    /// of its node, and other guests cannot reach it.
    User,
    /// An SR-IOV virtual function from the pool of PCI devices that `link` names.
    Sriov,
}

impl NicMode {
    /// The modes that a user can choose.
    pub const SELECTABLE: [Self; 5] =
        [Self::Bridged, Self::Routed, Self::Openvswitch, Self::User, Self::Sriov];

    /// The name of the mode, which is Ganeti's for the modes that it has.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bridged => "bridged",
            Self::Routed => "routed",
            Self::Openvswitch => "openvswitch",
            Self::Private => "private",
            Self::User => "user",
            Self::Sriov => "sriov",
        }
    }

    /// What the master, the firewall and the hypervisors need to know about the mode.
    #[must_use]
    pub fn features(self) -> ModeFeatures {
        match self {
            Self::Bridged => ModeFeatures {
                link: LinkKind::Bridge,
                needs_address: false,
                has_vlans: true,
                filter: Some(PacketFilter::Bridge),
            },
            Self::Routed => ModeFeatures {
                link: LinkKind::RoutingTable,
                needs_address: true,
                has_vlans: false,
                filter: Some(PacketFilter::Inet),
            },
            Self::Openvswitch => ModeFeatures {
                link: LinkKind::Switch,
                needs_address: false,
                has_vlans: true,
                filter: None,
            },
            Self::User => ModeFeatures {
                link: LinkKind::None,
                needs_address: false,
                has_vlans: false,
                filter: None,
            },
            Self::Sriov => ModeFeatures {
                link: LinkKind::PciPool,
                needs_address: false,
                has_vlans: true,
                filter: None,
            },
            Self::Private => ModeFeatures {
                link: LinkKind::OwnBridge,
                needs_address: true,
                has_vlans: false,
                filter: Some(PacketFilter::Bridge),
            },
        }
    }

    /// What the parameter `link` names in this mode.
    #[must_use]
    pub fn link_kind(self) -> LinkKind {
        self.features().link
    }

    /// Checks that a user can choose the mode.
    ///
    /// # Errors
    /// [`NicError::NotSelectable`] otherwise.
    pub fn check_selectable(self) -> Result<(), NicError> {
        if Self::SELECTABLE.contains(&self) { Ok(()) } else { Err(NicError::NotSelectable(self)) }
    }

    /// Parses the name of a mode that a user can choose.
    #[must_use]
    pub fn from_name(word: &str) -> Option<Self> {
        Self::SELECTABLE.into_iter().find(|mode| mode.as_str() == word)
    }
}

impl std::str::FromStr for NicMode {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(serde::de::value::StrDeserializer::new(text))
    }
}

impl std::fmt::Display for NicMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// The properties of a [`NicMode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModeFeatures {
    pub link: LinkKind,
    /// Whether a NIC cannot work without an IP address in the configuration.
    pub needs_address: bool,
    /// Whether the parameter `vlan` may be set.
    pub has_vlans: bool,
    /// `None` if anti-spoofing and rule sets cannot be enforced.
    pub filter: Option<PacketFilter>,
}

/// What the parameter `link` of a NIC names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// A Linux bridge that the operator has created.
    Bridge,
    /// An Open vSwitch bridge that the operator has created.
    Switch,
    /// A routing table; an empty link is the main one.
    RoutingTable,
    /// A Linux bridge that Gantry creates on every node.
    OwnBridge,
    /// A pool of virtual functions. Their packets bypass the node's kernel.
    PciPool,
    /// Nothing: the NIC has no interface on the node.
    None,
}

impl LinkKind {
    /// Whether the operator provides the link. Only then may a network script connect the NIC.
    #[must_use]
    pub fn is_external(self) -> bool {
        match self {
            Self::Bridge | Self::Switch | Self::RoutingTable => true,
            Self::OwnBridge | Self::PciPool | Self::None => false,
        }
    }

    /// Whether the link is a network interface of the node.
    #[must_use]
    pub fn is_interface(self) -> bool {
        match self {
            Self::Bridge | Self::Switch | Self::OwnBridge => true,
            Self::RoutingTable | Self::PciPool | Self::None => false,
        }
    }

    /// Whether the link is a Linux bridge, to which other programs can add ports too.
    #[must_use]
    pub fn is_linux_bridge(self) -> bool {
        match self {
            Self::Bridge | Self::OwnBridge => true,
            Self::Switch | Self::RoutingTable | Self::PciPool | Self::None => false,
        }
    }
}

/// The nftables family that sees the packets of a NIC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketFilter {
    Bridge,
    Inet,
}
