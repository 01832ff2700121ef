//! Node groups: membership, inherited defaults, and changes to groups.

use std::sync::Arc;

use gantry_model::config::reserves::Reserves;
use gantry_model::config::{Defaults, Instance, Node, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::names::GroupName;
use gantry_model::units::Timestamp;

use crate::state::find::refuse;
use crate::state::{ClusterState, does_not_exist_fault};

impl ClusterState {
    /// The defaults that a group's nodes and instances inherit; `None` before the cluster exists.
    #[must_use]
    pub fn defaults_in(&self, group: GroupUuid) -> Option<Defaults<'_>> {
        let group = self.groups.get(&group).map(Arc::as_ref);
        Some(Defaults { cluster: self.cluster.as_ref()?, group })
    }

    /// Like [`Self::defaults_in`], for the group that `node` belongs to.
    #[must_use]
    pub fn defaults_on(&self, node: NodeUuid) -> Option<Defaults<'_>> {
        let group = self.group_of(node).and_then(|group| self.groups.get(&group));
        Some(Defaults { cluster: self.cluster.as_ref()?, group: group.map(Arc::as_ref) })
    }

    /// The resources that a node does not offer to instances.
    #[must_use]
    pub fn reserves_of(&self, node: NodeUuid) -> Option<Reserves<'_>> {
        Some(Reserves { defaults: self.defaults_on(node)?, node: self.nodes.get(&node)? })
    }

    /// The group of a node.
    #[must_use]
    pub fn group_of(&self, node: NodeUuid) -> Option<GroupUuid> {
        self.nodes.get(&node).map(|node| node.group)
    }

    /// The nodes of a group.
    pub fn nodes_in(&self, group: GroupUuid) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values().filter(move |node| node.group == group)
    }

    /// The instances whose primary node is in a group.
    pub fn instances_in(&self, group: GroupUuid) -> impl Iterator<Item = &Arc<Instance>> {
        self.instances
            .values()
            .filter(move |instance| self.group_of(instance.primary) == Some(group))
    }

    pub(in crate::state) fn add_group(&mut self, group: &NodeGroup) -> Result<(), Fault> {
        self.check_group_name(&group.name)?;
        if self.groups.insert(group.uuid, Arc::new(group.clone())).is_some() {
            let text = format!("a node group with id {} is already in the cluster", group.uuid);
            return refuse(FaultCode::AlreadyExists, text);
        }
        Ok(())
    }

    pub(in crate::state) fn rename_group(
        &mut self,
        uuid: GroupUuid,
        name: &GroupName,
        at: Timestamp,
    ) -> Result<(), Fault> {
        self.check_group_name(name)?;
        self.change_group(uuid, at, |group| group.name = name.clone())
    }

    fn check_group_name(&self, name: &GroupName) -> Result<(), Fault> {
        if self.groups.values().any(|group| group.name == *name) {
            let text = format!("node group {name} is already in the cluster");
            return refuse(FaultCode::AlreadyExists, text);
        }
        Ok(())
    }

    pub(in crate::state) fn change_group(
        &mut self,
        uuid: GroupUuid,
        at: Timestamp,
        change: impl FnOnce(&mut NodeGroup),
    ) -> Result<(), Fault> {
        let group = self.groups.get_mut(&uuid).ok_or_else(|| unknown_group(uuid))?;
        let group = Arc::make_mut(group);
        change(group);
        group.serial = group.serial.next();
        group.mtime = at;
        Ok(())
    }

    /// Removes an empty group. The last group is never empty, because it contains the master.
    pub(in crate::state) fn remove_group(&mut self, uuid: GroupUuid) -> Result<(), Fault> {
        let group = self.groups.remove(&uuid).ok_or_else(|| unknown_group(uuid))?;
        if let Some(node) = self.nodes_in(uuid).next() {
            let text = format!("node {} is still in group {}", node.name, group.name);
            return refuse(FaultCode::WrongState, text);
        }
        Ok(())
    }

    pub(in crate::state) fn assign_node(
        &mut self,
        uuid: NodeUuid,
        group: GroupUuid,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let node = self
            .nodes
            .get_mut(&uuid)
            .ok_or_else(|| does_not_exist_fault("node", &uuid.to_string()))?;
        let node = Arc::make_mut(node);
        let former = std::mem::replace(&mut node.group, group);
        node.serial = node.serial.next();
        node.mtime = at;
        for group in [former, group] {
            self.change_group(group, at, |_| {})?;
        }
        Ok(())
    }
}

fn unknown_group(uuid: GroupUuid) -> Fault {
    does_not_exist_fault("node group", &uuid.to_string())
}

impl ClusterState {
    /// Whether LVM disks on this node get whole physical volumes (Ganeti's `exclusive_storage`).
    #[must_use]
    pub fn has_exclusive_storage(&self, node: &gantry_model::config::Node) -> bool {
        let defaults = self.defaults_in(node.group);
        defaults.is_some_and(|defaults| defaults.has_exclusive_storage(&node.ndparams))
    }
}
