//! The configuration of the master IP, the floating address at which clients reach the master.
//!
//! The master decides which node has it (`master/src/reconcilers/master_ip.rs`), and the node agent
//! sets it up.

use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ClusterSettings;
use crate::ids::MasterTerm;
use crate::params::is_interface;

/// All settings of the master IP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MasterIpSettings {
    /// `None` if the cluster has no master IP.
    pub ip: Option<IpAddr>,
    /// The network interface; `None` means the one through which the address is routed.
    pub netdev: Option<String>,
    /// The prefix length; `None` means a single address (/32 or /128).
    pub netmask: Option<u8>,
    /// Whether the operator's script sets up the address.
    pub use_external_script: bool,
    /// The master term in which the address was deactivated. It is active again in the next term.
    pub off_in: Option<MasterTerm>,
}

/// The master IP as it is sent to a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MasterIp {
    pub ip: IpAddr,
    /// The prefix length.
    pub netmask: u8,
    /// The network interface; `None` means the one through which the address is routed.
    pub netdev: Option<String>,
    /// Whether the operator's script sets up the address.
    pub use_external_script: bool,
}

gantry_wire::stored!(MasterIp);

impl MasterIp {
    /// The IP version of the address: 4 or 6.
    #[must_use]
    pub fn ip_version(&self) -> u8 {
        if self.ip.is_ipv6() { 6 } else { 4 }
    }
}

/// Why the master IP settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MasterIpError {
    /// The address is unspecified, loopback, multicast or broadcast.
    #[error("{0} cannot be the master IP: it does not identify a single machine")]
    Ip(IpAddr),
    /// The prefix length is out of range. The message is the same as in Ganeti.
    #[error("CIDR netmask ({0}) not valid")]
    Netmask(u8),
    /// The interface name is invalid.
    #[error("master_netdev: {0:?} is not the name of a network interface")]
    Netdev(String),
}

/// The length of an address of this IP version, in bits.
fn address_bits(version: u8) -> u8 {
    if version == 6 { 128 } else { 32 }
}

impl MasterIpSettings {
    /// Validates the settings. `version` is the IP version of the nodes' addresses, which applies
    /// while there is no master IP.
    ///
    /// # Errors
    /// A [`MasterIpError`] for the first invalid value.
    pub fn check(&self, version: u8) -> Result<(), MasterIpError> {
        let version = self.ip.map_or(version, |ip| if ip.is_ipv6() { 6 } else { 4 });
        if let Some(ip) = self.ip.filter(|ip| !is_host_address(ip)) {
            return Err(MasterIpError::Ip(ip));
        }
        if let Some(netmask) =
            self.netmask.filter(|length| *length == 0 || *length > address_bits(version))
        {
            return Err(MasterIpError::Netmask(netmask));
        }
        match self.netdev.as_ref().filter(|netdev| !is_interface(netdev)) {
            Some(netdev) => Err(MasterIpError::Netdev(netdev.clone())),
            None => Ok(()),
        }
    }
}

fn is_host_address(ip: &IpAddr) -> bool {
    let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_broadcast)
}

impl ClusterSettings {
    /// Collects the master IP settings.
    #[must_use]
    pub fn master_ip_settings(&self) -> MasterIpSettings {
        MasterIpSettings {
            ip: self.master_ip,
            netdev: self.master_netdev.clone(),
            netmask: self.master_netmask,
            use_external_script: self.use_external_mip_script,
            off_in: self.master_ip_off_in,
        }
    }

    /// Replaces all master IP settings.
    pub fn set_master_ip(&mut self, settings: &MasterIpSettings) {
        self.master_ip = settings.ip;
        self.master_netdev.clone_from(&settings.netdev);
        self.master_netmask = settings.netmask;
        self.use_external_mip_script = settings.use_external_script;
        self.master_ip_off_in = settings.off_in;
    }

    /// The address that the master should have in this master term. `None` if there is none or it
    /// has been deactivated.
    #[must_use]
    pub fn desired_master_ip(&self, term: MasterTerm) -> Option<MasterIp> {
        let ip = self.master_ip.filter(|_| self.master_ip_off_in != Some(term))?;
        let netmask = self.master_netmask.unwrap_or(address_bits(if ip.is_ipv6() { 6 } else { 4 }));
        let netdev = self.master_netdev.clone();
        let use_external_script = self.use_external_mip_script;
        Some(MasterIp { ip, netmask, netdev, use_external_script })
    }
}

/// A new value for the master IP. As text, it is an address or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(feature = "schema", schemars(with = "String"))]
pub enum MasterIpChoice {
    /// The cluster has no master IP.
    Disabled,
    /// The cluster uses this address.
    Ip(IpAddr),
}

/// Text that is neither an IP address nor `none`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither an IP address nor none")]
pub struct InvalidMasterIp(String);

impl FromStr for MasterIpChoice {
    type Err = InvalidMasterIp;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "none" => Ok(Self::Disabled),
            _ => text
                .parse()
                .map(Self::Ip)
                .map_err(|_| InvalidMasterIp(text.chars().take(80).collect())),
        }
    }
}

impl TryFrom<String> for MasterIpChoice {
    type Error = InvalidMasterIp;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<MasterIpChoice> for String {
    fn from(choice: MasterIpChoice) -> Self {
        choice.ip().map_or_else(|| "none".to_owned(), |ip| ip.to_string())
    }
}

impl MasterIpChoice {
    /// The address, unless the master IP is disabled.
    #[must_use]
    pub fn ip(self) -> Option<IpAddr> {
        match self {
            Self::Disabled => None,
            Self::Ip(ip) => Some(ip),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(ip: &str) -> MasterIpSettings {
        MasterIpSettings { ip: ip.parse().ok(), ..MasterIpSettings::default() }
    }

    // covers: C6 P63
    #[test]
    fn a_single_address_has_the_longest_prefix_unless_another_is_set() {
        for (ip, netmask) in [("192.0.2.9", 32), ("2001:db8::9", 128)] {
            let mut cluster = ClusterSettings::default();
            cluster.set_master_ip(&settings(ip));
            let desired = cluster.desired_master_ip(MasterTerm(3)).expect("it has one");
            assert_eq!((desired.ip.to_string().as_str(), desired.netmask), (ip, netmask));
            cluster.master_netmask = Some(24);
            assert_eq!(cluster.desired_master_ip(MasterTerm(3)).map(|ip| ip.netmask), Some(24));
        }
    }

    // covers: C30
    #[test]
    fn a_deactivated_address_is_active_again_in_the_next_term() {
        let mut cluster = ClusterSettings::default();
        cluster.set_master_ip(&MasterIpSettings {
            off_in: Some(MasterTerm(3)),
            ..settings("192.0.2.9")
        });
        assert_eq!(cluster.desired_master_ip(MasterTerm(3)), None);
        assert!(cluster.desired_master_ip(MasterTerm(4)).is_some());
        assert_eq!(cluster.master_ip_settings().off_in, Some(MasterTerm(3)));
    }

    // covers: P63 P80
    #[test]
    fn invalid_settings_are_rejected() {
        let text = |settings: MasterIpSettings, version| {
            settings.check(version).map_err(|error| error.to_string())
        };
        for ip in ["0.0.0.0", "127.0.0.1", "224.0.0.1", "255.255.255.255", "::1", "ff02::1"] {
            assert!(text(settings(ip), 4).is_err_and(|text| text.starts_with(ip)), "{ip}");
        }
        let masked = |ip, bits| MasterIpSettings { netmask: Some(bits), ..settings(ip) };
        assert_eq!(text(masked("192.0.2.9", 33), 6), Err("CIDR netmask (33) not valid".into()));
        assert_eq!(text(masked("2001:db8::9", 64), 4), Ok(()));
        assert_eq!(text(masked("", 64), 4), Err("CIDR netmask (64) not valid".into()));
        let netdev = Some("a b".to_owned());
        let named = MasterIpSettings { netdev, ..MasterIpSettings::default() };
        assert!(text(named, 4).is_err_and(|text| text.contains("\"a b\"")));
    }

    #[test]
    fn a_choice_survives_a_round_trip_through_text() {
        for text in ["none", "192.0.2.9", "2001:db8::9"] {
            let choice: MasterIpChoice = text.parse().expect(text);
            assert_eq!(String::from(choice), text);
        }
        for bad in ["", "None", "192.0.2", "host"] {
            bad.parse::<MasterIpChoice>().expect_err(bad);
        }
    }
}
