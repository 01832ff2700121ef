//! Network interfaces (NICs) of guests, and the cluster's default NIC parameters.

use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::firewall::{NicFirewall, RuleSetList};
use super::nic_mode::{LinkKind, NicMode};
use super::{OrDefault, OrNone};
use crate::ids::{NetworkUuid, NicUuid};
use crate::names::NetworkName;
use crate::opcodes::{IpChoice, NicRequest};
use crate::params::is_interface;
use crate::text::as_text;

/// Maximum number of NICs of an instance, as in Ganeti. Fields such as `nic.mac/7` rely on it.
pub const NICS_MAX: usize = 8;

/// Highest VLAN ID (IEEE 802.1Q; 0 and 4095 are reserved).
pub const VLAN_MAX: u16 = 4_094;

/// Why the requested NIC settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NicError {
    /// A bridged or Open vSwitch NIC has an empty link.
    #[error("mode {0} needs a link")]
    NoLink(NicMode),
    /// The mode would ignore the link.
    #[error("link cannot be used with mode {0}")]
    UnusedLink(NicMode),
    /// The mode comes only with a network.
    #[error("mode {0} cannot be chosen; use a network from `gantry network create`")]
    NotSelectable(NicMode),
    /// A routed NIC has no IP address.
    #[error("Routed nic mode requires an ip address")]
    NoAddress,
    /// The link is not a valid interface or routing table name.
    #[error("link {0:?} is not the name of an interface or table of at most 15 characters")]
    BadLink(String),
    #[error("link {0:?} is not the name of a pool of PCI devices")]
    BadPool(String),
    #[error("Specified VLAN parameter is invalid : {0:?} is not N, .N, :A:B or .N:A of 1 to 4094")]
    BadVlan(String),
    /// The mode cannot carry a VLAN tag.
    #[error("vlan cannot be used with mode {0}")]
    NoVlans(NicMode),
    /// Without a VLAN of its own, a virtual function passes whatever tags its guest sets.
    #[error("vlan must be a single number with mode {0}, or the guest could join any VLAN")]
    NoSingleVlan(NicMode),
    #[error("mac {0:?} is not a unicast MAC address such as aa:00:00:12:34:56")]
    BadMac(String),
}

/// A complete set of NIC parameters: the defaults, or the effective values of one NIC.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NicParams {
    pub mode: NicMode,
    pub link: String,
    /// In the syntax of [`Vlans`]; may be empty.
    pub vlan: String,
}

impl Default for NicParams {
    fn default() -> Self {
        Self { mode: NicMode::Bridged, link: "xen-br0".into(), vlan: String::new() }
    }
}

impl NicParams {
    /// Checks the parameters. `is_nic` is true for an actual NIC with the address `ip`, and false
    /// for defaults, which need no address.
    ///
    /// # Errors
    /// The [`NicError`] of the first parameter that does not suit the mode.
    pub fn check(&self, ip: Option<IpAddr>, is_nic: bool) -> Result<(), NicError> {
        let features = self.mode.features();
        if !is_nic {
            self.mode.check_selectable()?;
        }
        let is_pool = features.link == LinkKind::PciPool;
        if (features.link.is_interface() || is_pool) && self.link.is_empty() {
            return Err(NicError::NoLink(self.mode));
        }
        if features.link == LinkKind::None && !self.link.is_empty() {
            return Err(NicError::UnusedLink(self.mode));
        }
        if features.needs_address && is_nic && ip.is_none() {
            return Err(NicError::NoAddress);
        }
        if is_pool && self.pci_pool().is_none() {
            return Err(NicError::BadPool(self.link.clone()));
        }
        if !is_pool && !self.link.is_empty() && !is_interface(&self.link) {
            return Err(NicError::BadLink(self.link.clone()));
        }
        let vlans: Vlans = self.vlan.parse()?;
        if !vlans.is_empty() && !features.has_vlans {
            return Err(NicError::NoVlans(self.mode));
        }
        if is_pool && (vlans.untagged.is_none() || !vlans.tagged.is_empty()) {
            return Err(NicError::NoSingleVlan(self.mode));
        }
        Ok(())
    }
}

/// The parsed `vlan` parameter: `N` or `.N` is an access port, `:A:B` a trunk, `.N:A` both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vlans {
    /// The VLAN of the frames that the guest sends and gets without a tag.
    pub untagged: Option<u16>,
    /// The tags that the guest may use.
    pub tagged: Vec<u16>,
}

impl Vlans {
    /// All VLAN IDs, untagged and tagged.
    pub fn all(&self) -> impl Iterator<Item = u16> {
        self.untagged.iter().chain(&self.tagged).copied()
    }

    /// Whether the link's own default applies.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }
}

impl std::str::FromStr for Vlans {
    type Err = NicError;

    fn from_str(text: &str) -> Result<Self, NicError> {
        let invalid = || NicError::BadVlan(text.to_owned());
        let id = |digits: &str| {
            let id = digits.parse().ok().filter(|_| !digits.starts_with('+'));
            id.filter(|id| (1..=VLAN_MAX).contains(id)).ok_or_else(invalid)
        };
        let mut parts = text.split(':');
        let first = parts.next().unwrap_or_default();
        let mut tagged = parts.map(id).collect::<Result<Vec<_>, _>>()?;
        let untagged = match first.strip_prefix('.') {
            Some(digits) => Some(id(digits)?),
            None if first.is_empty() => None,
            None if tagged.is_empty() => Some(id(first)?),
            None => return Err(invalid()),
        };
        tagged.retain(|id| Some(*id) != untagged);
        Ok(Self { untagged, tagged })
    }
}

/// The parameters in which one NIC differs from the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NicOverrides {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<NicMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vlan: Option<String>,
}

impl NicOverrides {
    /// Returns `defaults` with these overrides applied.
    #[must_use]
    pub fn apply_to(&self, defaults: &NicParams) -> NicParams {
        // A routed NIC must not inherit a bridge name as its routing table.
        let mode = self.mode.unwrap_or(defaults.mode);
        let inherits = mode == defaults.mode || mode.link_kind().is_interface();
        let empty = NicParams { mode, link: String::new(), vlan: String::new() };
        let defaults = if inherits { defaults } else { &empty };
        NicParams {
            mode,
            link: self.link.clone().unwrap_or_else(|| defaults.link.clone()),
            vlan: self.vlan.clone().unwrap_or_else(|| defaults.vlan.clone()),
        }
    }
}

/// A unicast MAC address, written as six hexadecimal bytes with colons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MacAddress(pub [u8; 6]);

impl std::str::FromStr for MacAddress {
    type Err = NicError;

    fn from_str(text: &str) -> Result<Self, NicError> {
        let byte = |digits: &str| {
            let is_byte = digits.len() == 2 && digits.bytes().all(|b| b.is_ascii_hexdigit());
            u8::from_str_radix(digits, 16).ok().filter(|_| is_byte)
        };
        let bytes: Option<Vec<u8>> = text.split(':').map(byte).collect();
        match bytes.map(<[u8; 6]>::try_from) {
            // The lowest bit of the first byte marks a multicast address.
            Some(Ok(bytes)) if bytes[0] & 1 == 0 => Ok(Self(bytes)),
            _ => Err(NicError::BadMac(text.to_owned())),
        }
    }
}

impl std::fmt::Display for MacAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

as_text!(MacAddress);

/// A network interface of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Nic {
    pub uuid: NicUuid,
    pub mac: MacAddress,
    /// The IP address, if known. It can be an IPv6 address only while `ip6` is unset.
    pub ip: Option<IpAddr>,
    /// An IPv6 address in addition to `ip`. Not in Ganeti.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip6: Option<IpAddr>,
    /// The MTU of the NIC's network in bytes; only set in a [`GuestSpec`](super::GuestSpec). It is
    /// recorded for each NIC, because a guest keeps the MTU that it got with the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// A name given by the user.
    pub name: Option<String>,
    /// The NIC's network. If set, the parameters come from the node group's connection to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkUuid>,
    /// The NIC's own parameters. In a [`GuestSpec`](super::GuestSpec) they are all filled in, and a
    /// NIC without a mode is not connected.
    pub nicparams: NicOverrides,
    #[serde(default, skip_serializing_if = "NicFirewall::is_unset")]
    pub firewall: NicFirewall,
}

impl Nic {
    /// A NIC without an address, a network or parameters of its own.
    #[must_use]
    pub fn new(uuid: NicUuid, mac: MacAddress) -> Self {
        Self {
            uuid,
            mac,
            ip: None,
            ip6: None,
            mtu: None,
            name: None,
            network: None,
            nicparams: NicOverrides::default(),
            firewall: NicFirewall::default(),
        }
    }

    /// The request that creates such a NIC. It names the network, because another cluster does not
    /// know its UUID. Backups, clones and `instance info` all read a NIC through this.
    #[must_use]
    pub fn to_request(&self, network: Option<NetworkName>) -> NicRequest {
        let Self { uuid: _, mac, ip, ip6, mtu: _, name, network: _, nicparams, firewall } =
            self.clone();
        let NicOverrides { mode, link, vlan } = nicparams;
        let NicFirewall { antispoof, rule_sets, rules: _ } = firewall;
        NicRequest {
            mac: Some(mac.to_string()),
            ip: ip.map(IpChoice::Address),
            ip6: ip6.map(IpChoice::Address),
            name,
            network: network.map(|name| OrNone(Some(name))),
            mode: mode.map(OrDefault::Own),
            link,
            vlan,
            antispoof,
            firewall: (!rule_sets.is_empty()).then_some(RuleSetList(rule_sets)),
        }
    }

    /// Whether the node reaches the guest by routes to its addresses. The mode must be filled in.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        self.nicparams.mode.is_some_and(|mode| mode.link_kind() == LinkKind::RoutingTable)
    }

    /// Whether the NIC is a port of a Linux bridge. The mode must be filled in.
    #[must_use]
    pub fn is_on_linux_bridge(&self) -> bool {
        self.nicparams.mode.is_some_and(|mode| mode.link_kind().is_linux_bridge())
    }

    /// The link-local address that a guest derives from the MAC address (RFC 4291, appendix A).
    #[must_use]
    pub fn link_local_address(&self) -> Ipv6Addr {
        let [a, b, c, d, e, f] = self.mac.0;
        Ipv6Addr::from([0xfe, 0x80, 0, 0, 0, 0, 0, 0, a ^ 2, b, c, 0xff, 0xfe, d, e, f])
    }

    /// The NIC's addresses: at most one of each family, IPv4 first.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ip.into_iter().chain(self.ip6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C221
    #[test]
    fn vlans_have_four_forms() {
        for good in ["", "10", ".10", ":10", ":10:20", ".10:20", ".10:20:30", "4094"] {
            assert!(good.parse::<Vlans>().is_ok(), "{good}");
        }
        for bad in ["0", "4095", "x", ".", ":", "10:20", ".10:", "-1", "+1", "10,20"] {
            assert!(bad.parse::<Vlans>().is_err(), "{bad}");
        }
    }

    // covers: P17
    #[test]
    fn each_mode_requires_its_link_or_address() {
        let params = |mode, link: &str| NicParams { mode, link: link.into(), vlan: String::new() };
        let ip = "192.0.2.7".parse().ok();
        assert_eq!(params(NicMode::Bridged, "br0").check(None, true), Ok(()));
        let error = params(NicMode::Bridged, "").check(None, true);
        assert_eq!(error, Err(NicError::NoLink(NicMode::Bridged)));
        assert_eq!(params(NicMode::Routed, "").check(None, true), Err(NicError::NoAddress));
        assert_eq!(params(NicMode::Routed, "").check(None, false), Ok(()), "a cluster's default");
        assert_eq!(params(NicMode::Routed, "").check(ip, true), Ok(()));
        let error = params(NicMode::Bridged, "a/b").check(None, true);
        assert_eq!(error, Err(NicError::BadLink("a/b".into())));
    }

    // covers: C221
    #[test]
    fn only_well_formed_unicast_macs_are_accepted() {
        let mac: MacAddress = "AA:00:00:12:34:5F".parse().expect("valid");
        assert_eq!(mac.to_string(), "aa:00:00:12:34:5f");
        for bad in [
            "",
            "aa:00:00:12:34",
            "ab:00:00:12:34:56",
            "aa-00-00-12-34-56",
            "aa:0:0:1:2:3",
            "aa:00:00:12:34:56,x=y",
        ] {
            assert!(bad.parse::<MacAddress>().is_err(), "{bad}");
        }
    }

    // covers: P11
    #[test]
    fn unset_parameters_come_from_the_cluster() {
        let own = NicOverrides { link: Some("br7".into()), ..NicOverrides::default() };
        let filled = own.apply_to(&NicParams::default());
        assert_eq!((filled.mode, filled.link.as_str()), (NicMode::Bridged, "br7"));
    }
}
