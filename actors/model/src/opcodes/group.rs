//! Opcodes on node groups. A group is identified by its name or UUID.

use std::collections::BTreeMap;

use super::declare::opcode;
use crate::config::{AllocPolicy, GroupPolicyChange, ResourceStates};
use crate::names::{GroupName, NodeName};

opcode! {
    /// Creates a node group. Unset values are inherited from the cluster.
    GroupAdd(group_name) {
        group_name: GroupName,
        alloc_policy: Option<AllocPolicy>,
        ndparams: Option<BTreeMap<String, String>> as Typed,
        /// By disk template.
        diskparams: Option<BTreeMap<String, BTreeMap<String, String>>> as Typed,
        hv_state: Option<ResourceStates>,
        disk_state: Option<ResourceStates>,
        ipolicy: Option<GroupPolicyChange>,
    }
}

opcode! {
    /// Moves nodes into a group.
    GroupAssignNodes(group_name) {
        group_name: GroupName,
        nodes: Vec<NodeName> as Existing,
        /// Do it even if the two nodes of a mirrored instance end up in different groups.
        force: bool,
    }
}

opcode! {
    /// Changes a node group. The value `default` restores the cluster's value.
    GroupSetParams(group_name) {
        group_name: GroupName,
        alloc_policy: Option<AllocPolicy>,
        ndparams: Option<BTreeMap<String, String>> as Typed,
        /// By disk template.
        diskparams: Option<BTreeMap<String, BTreeMap<String, String>>> as Typed,
        hv_state: Option<ResourceStates>,
        disk_state: Option<ResourceStates>,
        ipolicy: Option<GroupPolicyChange>,
    }
}

impl GroupSetParams {
    /// Creates an opcode that requests no change yet.
    #[must_use]
    pub fn new(group_name: GroupName) -> Self {
        Self {
            group_name,
            alloc_policy: None,
            ndparams: None,
            diskparams: None,
            hv_state: None,
            disk_state: None,
            ipolicy: None,
        }
    }
}

impl From<GroupSetParams> for GroupAdd {
    fn from(op: GroupSetParams) -> Self {
        let GroupSetParams { group_name, alloc_policy, ndparams, diskparams, .. } = op;
        let GroupSetParams { hv_state, disk_state, ipolicy, .. } = op;
        Self { group_name, alloc_policy, ndparams, diskparams, hv_state, disk_state, ipolicy }
    }
}

impl From<GroupAdd> for GroupSetParams {
    fn from(op: GroupAdd) -> Self {
        let GroupAdd { group_name, alloc_policy, ndparams, diskparams, .. } = op;
        let GroupAdd { hv_state, disk_state, ipolicy, .. } = op;
        Self { group_name, alloc_policy, ndparams, diskparams, hv_state, disk_state, ipolicy }
    }
}

opcode! {
    /// Removes a node group that has no nodes.
    GroupRemove(group_name) {
        group_name: GroupName,
    }
}

opcode! {
    /// Renames a node group.
    GroupRename(group_name) {
        group_name: GroupName,
        /// Must not be in use.
        new_name: GroupName,
    }
}

opcode! {
    /// Submits jobs that move all instances of a group to other groups.
    GroupEvacuate(group_name) {
        group_name: GroupName,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// If empty, all other groups.
        target_groups: Vec<GroupName>,
        /// Move one instance at a time.
        sequential: bool,
        /// Restart the instances on their new nodes instead of migrating them.
        force_failover: bool,
        /// Remove old replicas before their copies are complete.
        early_release: bool,
    }
}
