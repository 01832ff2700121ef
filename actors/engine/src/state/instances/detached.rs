//! Detached disks, which belong to no instance. They block the removal of their nodes and the
//! destruction of the cluster.

use std::sync::Arc;

use gantry_model::config::DetachedDisk;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, NodeUuid};

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// Returns the detached disks that are not in the bin, without their secrets, each with the
    /// names of its nodes.
    #[must_use]
    pub fn detached_disks(&self) -> Vec<(DetachedDisk, Vec<String>)> {
        let with_node_names = |detached: &Arc<DetachedDisk>| {
            let mut redacted = DetachedDisk::clone(detached);
            redacted.disk.location.redact();
            (redacted, detached.nodes.iter().map(|node| self.name_of_node(*node)).collect())
        };
        self.detached.values().filter(|one| one.deletion.is_none()).map(with_node_names).collect()
    }

    /// Checks that a node, or the whole cluster, has no detached disk.
    ///
    /// # Errors
    /// `WrongState` if there is one. The message explains how to delete it.
    pub fn check_no_detached_disks(&self, node: Option<NodeUuid>) -> Result<(), Fault> {
        let mut disks = self.detached.values();
        let Some(found) =
            disks.find(|detached| node.is_none_or(|node| detached.nodes.contains(&node)))
        else {
            return Ok(());
        };
        let disk = found.disk.uuid;
        let owner = &found.owner;
        let location =
            node.map_or("the cluster".into(), |node| format!("node {}", self.name_of_node(node)));
        if found.deletion.is_some() {
            let text = format!(
                "{location} still has a disk of instance {owner} in the bin; `gantry bin purge \
                 {disk}` deletes it"
            );
            return refuse(FaultCode::WrongState, text);
        }
        let text = format!(
            "{location} still has a disk that was detached from instance {owner}; to delete it, \
             run `gnt-instance modify --disk attach:uuid={disk} INSTANCE` and remove it there"
        );
        refuse(FaultCode::WrongState, text)
    }

    /// Records a detached disk. Its ports stay reserved for its last instance, even after that
    /// instance is removed.
    pub(in crate::state) fn detach_disk(&mut self, detached: &DetachedDisk) -> Result<(), Fault> {
        self.detached.insert(detached.disk.uuid, Arc::new(detached.clone()));
        self.reserve_ports(detached.disk.instance, detached.disk.location.ports())
    }

    pub(in crate::state) fn attach_disk(&mut self, disk: DiskUuid) -> Result<(), Fault> {
        match self.detached.remove(&disk) {
            Some(found) => {
                self.release_ports(found.disk.instance, found.disk.location.ports());
                Ok(())
            }
            None => refuse(FaultCode::WrongState, format!("disk {disk} is no longer detached")),
        }
    }
}
