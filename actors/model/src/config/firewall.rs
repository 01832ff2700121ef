//! The firewall settings of NICs: anti-spoofing and named rule sets.

mod rule;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::rule::{Action, Direction, PortRange, Protocol, Rule, RuleError};
use super::Nic;
use crate::names::{NameError, NetworkName, RuleSetName};
use crate::params::HypervisorKind;
use crate::text::as_text;

/// Maximum number of rules in a set. Each start of a guest writes its rules to the Raft log, and
/// the first packet of a connection is compared with one after the other.
pub const RULES_MAX: usize = 64;

/// Maximum number of rule sets of one NIC, and of one network, for the same reasons.
pub const ASSIGNED_SETS_MAX: usize = 4;

/// Maximum number of rule sets of a cluster. Each change of the cluster's settings contains all.
pub const RULE_SETS_MAX: usize = 256;

/// The word for an empty [`RuleSetList`]. No rule set may have this name.
pub const NO_RULE_SETS: &str = "none";

/// Which source addresses a guest may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AntiSpoof {
    /// Any.
    Off,
    /// Only the NIC's MAC address, with any IP address.
    Mac,
    /// Only the NIC's MAC address and IP addresses.
    Ip,
}

/// Text that is not an [`AntiSpoof`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("antispoof must be off, mac or ip")]
pub struct InvalidAntiSpoof;

impl FromStr for AntiSpoof {
    type Err = InvalidAntiSpoof;

    fn from_str(text: &str) -> Result<Self, InvalidAntiSpoof> {
        match text {
            "off" => Ok(Self::Off),
            "mac" => Ok(Self::Mac),
            "ip" => Ok(Self::Ip),
            _ => Err(InvalidAntiSpoof),
        }
    }
}

impl fmt::Display for AntiSpoof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Off => "off",
            Self::Mac => "mac",
            Self::Ip => "ip",
        })
    }
}

/// Names of rule sets in the order in which they apply, written as `web+ssh` or `none`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RuleSetList(pub Vec<RuleSetName>);

impl FromStr for RuleSetList {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.eq_ignore_ascii_case(NO_RULE_SETS) {
            return Ok(Self::default());
        }
        text.split('+').map(RuleSetName::new).collect::<Result<Vec<_>, _>>().map(Self)
    }
}

impl fmt::Display for RuleSetList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.pad(NO_RULE_SETS);
        }
        let names: Vec<&str> = self.0.iter().map(RuleSetName::as_str).collect();
        f.pad(&names.join("+"))
    }
}

as_text!(AntiSpoof, RuleSetList);

/// The firewall settings of one NIC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NicFirewall {
    /// `None` means off, until the NIC gets an address from a pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub antispoof: Option<AntiSpoof>,
    /// The NIC's own rule sets. They apply before those of its network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rule_sets: Vec<RuleSetName>,
    /// Only in node calls: the rules of all sets that apply, in order. `None` if no set applies.
    /// An empty list drops all incoming connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<Rule>>,
}

impl NicFirewall {
    /// Whether nothing is set.
    #[must_use]
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the guest's source addresses are checked.
    #[must_use]
    pub fn checks_source(&self) -> bool {
        matches!(self.antispoof, Some(AntiSpoof::Mac | AntiSpoof::Ip))
    }

    /// Whether the node must filter the NIC's packets. `rules` must be filled in.
    #[must_use]
    pub fn filters(&self) -> bool {
        self.checks_source() || self.rules.is_some()
    }
}

/// Why the firewall settings of a NIC cannot be enforced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "antispoof and firewall rules {0}; to leave the interface unprotected, give \
     antispoof=off,firewall=none and use a network without rule sets"
)]
pub struct Unenforceable(pub String);

impl Nic {
    /// Checks that `hypervisor` can enforce the firewall settings. The NIC's parameters and rules
    /// must be filled in.
    ///
    /// # Errors
    /// [`Unenforceable`] if its packets would not be filtered.
    pub fn check_firewall(&self, hypervisor: HypervisorKind) -> Result<(), Unenforceable> {
        if !self.firewall.filters() {
            return Ok(());
        }
        if !matches!(hypervisor, HypervisorKind::Kvm | HypervisorKind::Fake) {
            return Err(Unenforceable(format!("need hypervisor kvm, not {hypervisor}")));
        }
        if let Some(mode) = self.nicparams.mode.filter(|mode| mode.features().filter.is_none()) {
            return Err(Unenforceable(format!("need mode bridged or routed, not {mode}")));
        }
        Ok(())
    }
}

/// A rule set and what uses it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RuleSetInfo {
    pub name: RuleSetName,
    pub rules: Vec<Rule>,
    pub networks: Vec<NetworkName>,
    /// The NICs that name the set themselves, as `INSTANCE/INDEX`.
    pub interfaces: Vec<String>,
}
