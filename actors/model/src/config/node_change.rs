//! Node roles, and changes to a node's configuration.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::NodeOverrides;
use super::node::{Node, ResourceStates};
use crate::workflows::DisplacedGuest;

/// The role of a node. At most one of the node's three role flags is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// A Raft member that may become the master.
    Candidate,
    /// Gets no new instances.
    Drained,
    /// Not contacted by the master.
    Offline,
    /// None of these.
    Regular,
}

impl NodeRole {
    /// The names and values of the role flags, in Ganeti's order.
    #[must_use]
    pub fn flags(self) -> [(&'static str, bool); 3] {
        [
            ("master_candidate", self == Self::Candidate),
            ("drained", self == Self::Drained),
            ("offline", self == Self::Offline),
        ]
    }
}

/// A change to a node. Fields that are `None` stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeChange {
    pub role: Option<NodeRole>,
    /// Whether it may become a candidate.
    pub master_capable: Option<bool>,
    /// Whether it may run instances.
    pub vm_capable: Option<bool>,
    /// Where its daemon listens, `host:port`: a node that is added again may have moved.
    pub address: Option<String>,
    /// Address for disk replication. The primary address means that there is no separate one.
    pub secondary_ip: Option<IpAddr>,
    /// Replaces all of the node's own parameters.
    pub ndparams: Option<NodeOverrides>,
    /// Replaces the whole hypervisor state.
    pub hv_state: Option<ResourceStates>,
    /// Replaces the whole storage state.
    pub disk_state: Option<ResourceStates>,
    /// Whether the node votes in elections but never serves as master.
    pub witness: Option<bool>,
    /// Whether it has power.
    pub powered: Option<bool>,
    /// Whether a rolling maintenance is working on it.
    pub in_maintenance: Option<bool>,
    /// Replaces the list of displaced instances.
    pub displaced: Option<Vec<DisplacedGuest>>,
    /// The new CPU level. A node that is added again may have other processors.
    pub cpu_level: Option<u8>,
}

impl NodeChange {
    /// Changes only the role.
    #[must_use]
    pub fn from_role(role: NodeRole) -> Self {
        Self { role: Some(role), ..Self::default() }
    }

    /// Changes only the witness flag.
    #[must_use]
    pub fn from_witness(witness: bool) -> Self {
        Self { witness: Some(witness), ..Self::default() }
    }

    /// Changes only the recorded power state.
    #[must_use]
    pub fn from_powered(powered: bool) -> Self {
        Self { powered: Some(powered), ..Self::default() }
    }

    /// Changes only whether the node is in maintenance.
    #[must_use]
    pub fn from_maintenance(in_maintenance: bool) -> Self {
        Self { in_maintenance: Some(in_maintenance), ..Self::default() }
    }

    /// Applies the change to `node`.
    pub fn apply_to(&self, node: &mut Node) {
        let set = |flag: &mut bool, value: Option<bool>| *flag = value.unwrap_or(*flag);
        set(&mut node.master_capable, self.master_capable);
        set(&mut node.vm_capable, self.vm_capable);
        set(&mut node.witness, self.witness);
        set(&mut node.powered, self.powered);
        set(&mut node.in_maintenance, self.in_maintenance);
        node.cpu_level = self.cpu_level.unwrap_or(node.cpu_level);
        if let Some(role) = self.role {
            node.set_role(role);
        }
        if node.offline && self.powered == Some(false) {
            node.fencing.san_lock.revoke();
        }
        if let Some(displaced) = &self.displaced {
            node.displaced.clone_from(displaced);
        }
        if let Some(address) = &self.address {
            node.address.clone_from(address);
        }
        if self.secondary_ip.is_some() {
            node.secondary_ip = self.secondary_ip;
        }
        if let Some(ndparams) = &self.ndparams {
            node.ndparams.clone_from(ndparams);
        }
        if let Some(hv_state) = &self.hv_state {
            node.hv_state.clone_from(hv_state);
        }
        if let Some(disk_state) = &self.disk_state {
            node.disk_state.clone_from(disk_state);
        }
    }
}

impl Node {
    #[must_use]
    pub fn role(&self) -> NodeRole {
        match self {
            Self { offline: true, .. } => NodeRole::Offline,
            Self { drained: true, .. } => NodeRole::Drained,
            Self { master_candidate: true, .. } => NodeRole::Candidate,
            _ => NodeRole::Regular,
        }
    }

    fn set_role(&mut self, role: NodeRole) {
        let [(_, candidate), (_, drained), (_, offline)] = role.flags();
        self.master_candidate = candidate;
        self.drained = drained;
        self.offline = offline;
        self.fencing.fenced.take_if(|_| !offline);
    }

    /// Whether the node is an active witness: a voting Raft member that lets either of two
    /// candidates continue alone, and hands over at once if it is elected.
    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.witness && self.role() == NodeRole::Regular
    }

    /// Whether the node should be a Raft member, as a candidate or as a witness.
    #[must_use]
    pub fn should_be_raft_member(&self) -> bool {
        self.role() == NodeRole::Candidate || self.is_witness()
    }

    /// Whether the node is currently eligible as a master candidate.
    #[must_use]
    pub fn may_be_candidate(&self) -> bool {
        self.master_capable && !self.offline && !self.drained
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{GroupUuid, NodeUuid};
    use crate::names::NodeName;
    use crate::units::Timestamp;

    fn node() -> Node {
        let id = NodeUuid(uuid::Uuid::nil());
        let group = GroupUuid(uuid::Uuid::nil());
        let name = NodeName::new("node1").expect("valid");
        Node::new(id, name, "192.0.2.1:1811".into(), group, Timestamp(0))
    }

    // covers: P30
    #[test]
    fn a_node_has_one_role_at_a_time() {
        let mut node = node();
        let roles = [NodeRole::Candidate, NodeRole::Drained, NodeRole::Offline, NodeRole::Regular];
        for role in roles {
            NodeChange::from_role(role).apply_to(&mut node);
            assert_eq!(node.role(), role);
            let set = [node.master_candidate, node.drained, node.offline];
            let n_set = set.into_iter().filter(|flag| *flag).count();
            assert_eq!(n_set, usize::from(role != NodeRole::Regular), "{role:?}");
        }
    }

    #[test]
    fn unset_fields_stay_unchanged() {
        let mut node = node();
        let ndparams = NodeOverrides { ssh_port: Some(23), ..NodeOverrides::default() };
        let change = NodeChange { ndparams: Some(ndparams.clone()), ..NodeChange::default() };
        change.apply_to(&mut node);
        let before = node.clone();
        NodeChange::default().apply_to(&mut node);
        assert_eq!(node, before);
        NodeChange { vm_capable: Some(false), ..NodeChange::default() }.apply_to(&mut node);
        assert_eq!(
            (node.vm_capable, node.master_capable, &node.ndparams),
            (false, true, &ndparams)
        );
    }
}
