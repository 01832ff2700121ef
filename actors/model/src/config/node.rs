//! The configuration of a node, and the options with which a node joins.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::config::{CLUSTER_NODE_PARAMETERS, DISK_STATE_KEYS, HV_STATE_KEYS, NodeOverrides};
use crate::fencing::FencingRecord;
use crate::ids::{GroupUuid, NodeUuid, Serial};
use crate::names::NodeName;
use crate::params::{InheritedError, InheritedOverrides, PARAMETER_DEFAULT};
use crate::units::Timestamp;
use crate::workflows::DisplacedGuest;

/// A node as configured.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Node {
    /// Never changes.
    pub uuid: NodeUuid,
    pub name: NodeName,
    /// Where its daemon listens, `host:port`.
    pub address: String,
    pub group: GroupUuid,
    /// Is, or may be made, a Raft member.
    pub master_candidate: bool,
    /// The master does not contact the node.
    pub offline: bool,
    /// Gets no new instances.
    pub drained: bool,
    /// A rolling maintenance is working on the node, which gets no new instances meanwhile.
    /// Draining it instead would demote it from master candidate, which replaces the cluster key.
    pub in_maintenance: bool,
    /// The instances that `gantry node maintain` has moved away or stopped, until they are back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub displaced: Vec<DisplacedGuest>,
    /// May become a candidate.
    pub master_capable: bool,
    /// May run instances.
    pub vm_capable: bool,
    /// When it was added.
    pub ctime: Timestamp,
    /// When it changed last.
    pub mtime: Timestamp,
    pub serial: Serial,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// Address for disk replication, if it differs from the primary address.
    pub secondary_ip: Option<IpAddr>,
    /// The parameters that override the cluster's.
    pub ndparams: NodeOverrides,
    /// Hypervisor state, by hypervisor. Only stored, as in Ganeti.
    pub hv_state: ResourceStates,
    /// Storage state, by storage type and name. Only stored, as in Ganeti.
    pub disk_state: ResourceStates,
    /// Votes in elections but never serves as master; see [`Node::is_witness`].
    pub witness: bool,
    /// The power state that the cluster last set.
    pub powered: bool,
    /// The x86-64 psABI level (1 to 4) of the CPUs when the node was last added; 0 for other
    /// architectures.
    pub cpu_level: u8,
    #[serde(default, skip_serializing_if = "FencingRecord::is_empty")]
    pub fencing: FencingRecord,
}

impl Node {
    /// Whether the node accepts no new instances: it is drained, in maintenance or shutting down.
    #[must_use]
    pub fn is_unallocatable(&self) -> bool {
        self.drained || self.in_maintenance || self.fencing.is_shutting_down()
    }

    /// Creates a regular node that is master capable and VM capable.
    #[must_use]
    pub fn new(
        uuid: NodeUuid,
        name: NodeName,
        address: String,
        group: GroupUuid,
        now: Timestamp,
    ) -> Self {
        Self {
            uuid,
            name,
            address,
            group,
            master_candidate: false,
            offline: false,
            drained: false,
            in_maintenance: false,
            displaced: Vec::new(),
            master_capable: true,
            vm_capable: true,
            ctime: now,
            mtime: now,
            serial: Serial(1),
            tags: Vec::new(),
            secondary_ip: None,
            ndparams: NodeOverrides::default(),
            hv_state: BTreeMap::new(),
            disk_state: BTreeMap::new(),
            witness: false,
            powered: true,
            cpu_level: 0,
            fencing: FencingRecord::default(),
        }
    }

    /// The host part of the daemon's address. This is Ganeti's primary address.
    #[must_use]
    pub fn host(&self) -> &str {
        host_of(&self.address)
    }

    /// Whether instances can be placed on the node when it is in service.
    #[must_use]
    pub fn runs_guests(&self) -> bool {
        self.vm_capable && !self.witness
    }

    /// The address for disk replication, or `None` if it is unset or equals the primary address.
    #[must_use]
    pub fn own_secondary_ip(&self) -> Option<IpAddr> {
        let primary = self.host().parse().ok();
        self.secondary_ip.filter(|secondary| Some(*secondary) != primary)
    }
}

/// The host of `host:port`.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Settings for a node that has not joined yet. The operator chooses them when adding the node, and
/// they are stored with the join token.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinOptions {
    /// `None` selects the cluster's only group.
    pub group: Option<GroupUuid>,
    /// Whether it may become a candidate.
    pub master_capable: bool,
    /// Whether it may run instances.
    pub vm_capable: bool,
    /// Address for disk replication, if it differs from the primary address.
    pub secondary_ip: Option<IpAddr>,
    /// The parameters that override the cluster's.
    pub ndparams: NodeOverrides,
    /// Hypervisor state, by hypervisor.
    pub hv_state: ResourceStates,
    /// Storage state, by storage type and name.
    pub disk_state: ResourceStates,
    /// Whether the node votes in elections but never serves as master.
    pub witness: bool,
}

impl Default for JoinOptions {
    fn default() -> Self {
        Self {
            group: None,
            master_capable: true,
            vm_capable: true,
            secondary_ip: None,
            ndparams: NodeOverrides::default(),
            hv_state: BTreeMap::new(),
            disk_state: BTreeMap::new(),
            witness: false,
        }
    }
}

/// Why the settings of a node are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinOptionsError {
    /// As in Ganeti, DRBD replicates over IPv4 only.
    #[error("Secondary IP ({0}) needs to be a valid IPv4 address")]
    SecondaryIp(IpAddr),
    /// The parameter is unknown, or cannot be set on a single node.
    #[error("{0:?} is not a node parameter")]
    Parameter(String),
    #[error("node parameter {name}: {value:?} is not {expected}")]
    Value { name: String, value: String, expected: &'static str },
    /// An unknown key in `hv_state` or `disk_state`.
    #[error("{0:?} is not a hypervisor or disk state parameter")]
    State(String),
    #[error("a witness is never the master: it cannot be master capable (--master-capable=no)")]
    CapableWitness,
}

impl JoinOptions {
    /// Validates the options.
    ///
    /// # Errors
    /// A [`JoinOptionsError`] for the first invalid option.
    pub fn check(&self) -> Result<(), JoinOptionsError> {
        if let Some(address @ IpAddr::V6(_)) = self.secondary_ip {
            return Err(JoinOptionsError::SecondaryIp(address));
        }
        if self.witness && self.master_capable {
            return Err(JoinOptionsError::CapableWitness);
        }
        // A decoded value has the right type, but may be out of range.
        change_own_parameters(&NodeOverrides::default(), &self.ndparams.to_texts())?;
        check_states(&self.hv_state, &self.disk_state)
    }
}

/// Applies `changes` (values as text, by parameter name) to the parameters of a single node.
///
/// # Errors
/// [`JoinOptionsError::Parameter`] if a single node cannot have one of them, and
/// [`JoinOptionsError::Value`] if a value is not valid.
pub fn change_own_parameters(
    old: &NodeOverrides,
    changes: &BTreeMap<String, String>,
) -> Result<NodeOverrides, JoinOptionsError> {
    let mut new = old.clone();
    for (name, text) in changes {
        if CLUSTER_NODE_PARAMETERS.contains(&name.as_str()) && text != PARAMETER_DEFAULT {
            return Err(JoinOptionsError::Parameter(name.clone()));
        }
        new.set(name, text).map_err(|error| match error {
            InheritedError::Unknown { name } => JoinOptionsError::Parameter(name),
            InheritedError::Invalid { name, text, expected } => {
                JoinOptionsError::Value { name: name.to_owned(), value: text, expected }
            }
        })?;
    }
    Ok(new)
}

/// Checks the keys of `hv_state` and `disk_state`.
///
/// # Errors
/// [`JoinOptionsError::State`] for the first unknown key.
pub fn check_states(
    hv_state: &ResourceStates,
    disk_state: &ResourceStates,
) -> Result<(), JoinOptionsError> {
    let find_unknown = |states: &ResourceStates, known: &[&str]| {
        let mut names = states.values().flat_map(BTreeMap::keys);
        names.find(|name| !known.contains(&name.as_str())).cloned()
    };
    let unknown = find_unknown(hv_state, &HV_STATE_KEYS);
    match unknown.or_else(|| find_unknown(disk_state, &DISK_STATE_KEYS)) {
        Some(name) => Err(JoinOptionsError::State(name)),
        None => Ok(()),
    }
}

/// Named numbers for each hypervisor, or for each storage type and name.
pub type ResourceStates = BTreeMap<String, BTreeMap<String, u64>>;

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C106 P12
    #[test]
    fn invalid_join_options_are_rejected() {
        let pair = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
        let state = |key: &str| {
            let numbers = BTreeMap::from([(key.to_owned(), 1)]);
            BTreeMap::from([("kvm".to_owned(), numbers)])
        };
        let check_error = |options: JoinOptions| options.check().expect_err("invalid").to_string();
        let with = |ndparams| JoinOptions { ndparams, ..JoinOptions::default() };
        let port = |port| NodeOverrides { ssh_port: Some(port), ..NodeOverrides::default() };
        assert_eq!(with(port(22)).check(), Ok(()));
        assert!(check_error(with(port(0))).contains("from 1 to 65535"));
        let exclusive = NodeOverrides { exclusive_storage: Some(true), ..NodeOverrides::default() };
        assert!(check_error(with(exclusive)).contains("not a node parameter"));
        let change_error = |name, value| {
            let changed = change_own_parameters(&NodeOverrides::default(), &pair(name, value));
            changed.expect_err("not valid").to_string()
        };
        assert!(change_error("colour", "red").contains("not a node parameter"));
        assert!(change_error("ovs", "maybe").contains("yes or no"));
        let secondary_ip = Some("2001:db8::1".parse().expect("an address"));
        assert!(
            check_error(JoinOptions { secondary_ip, ..JoinOptions::default() }).contains("IPv4")
        );
        let hv_state = state("colour");
        assert!(check_error(JoinOptions { hv_state, ..JoinOptions::default() }).contains("colour"));
        let disk_state = state("mem_hv");
        assert!(
            check_error(JoinOptions { disk_state, ..JoinOptions::default() }).contains("mem_hv")
        );
    }

    #[test]
    fn secondary_ip_equal_to_the_primary_is_ignored() {
        let id = crate::ids::NodeUuid(uuid::Uuid::nil());
        let name = NodeName::new("node1").expect("valid");
        let group = GroupUuid(uuid::Uuid::nil());
        let mut node = Node::new(id, name, "192.0.2.1:1811".into(), group, Timestamp(0));
        assert_eq!((node.host(), node.own_secondary_ip()), ("192.0.2.1", None));
        node.secondary_ip = Some("192.0.2.1".parse().expect("an address"));
        assert_eq!(node.own_secondary_ip(), None);
        node.secondary_ip = Some("192.0.2.101".parse().expect("an address"));
        assert_eq!(node.own_secondary_ip(), node.secondary_ip);
        node.address = "[2001:db8::1]:1811".into();
        assert_eq!(node.host(), "2001:db8::1");
    }
}
