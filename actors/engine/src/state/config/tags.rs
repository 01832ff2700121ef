//! Applies tag changes.

use std::sync::Arc;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::Serial;
use gantry_model::tags::{TagOwner, apply_tag_changes};
use gantry_model::units::Timestamp;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// Adds and removes tags. The serial number increases even if the tags stay the same.
    pub(in crate::state) fn change_tags(
        &mut self,
        object: TagOwner,
        add: &[String],
        remove: &[String],
        at: Timestamp,
    ) -> Result<(), Fault> {
        let change = |tags: &mut Vec<String>, serial: &mut Serial, mtime: &mut Timestamp| {
            *tags = apply_tag_changes(tags, add, remove)
                .map_err(|error| Fault::new(FaultCode::InvalidTag, error.to_string()))?;
            *serial = serial.next();
            *mtime = at;
            Ok(())
        };
        match object {
            TagOwner::Cluster => match &mut self.cluster {
                Some(cluster) => {
                    let cluster = Arc::make_mut(cluster);
                    change(&mut cluster.tags, &mut cluster.serial, &mut cluster.mtime)
                }
                None => refuse(FaultCode::WrongState, "there is no cluster"),
            },
            TagOwner::Node(uuid) => match self.nodes.get_mut(&uuid) {
                Some(node) => {
                    let node = Arc::make_mut(node);
                    change(&mut node.tags, &mut node.serial, &mut node.mtime)
                }
                None => refuse_unknown("node", uuid),
            },
            TagOwner::Nodegroup(uuid) => match self.groups.get_mut(&uuid) {
                Some(group) => {
                    let group = Arc::make_mut(group);
                    change(&mut group.tags, &mut group.serial, &mut group.mtime)
                }
                None => refuse_unknown("node group", uuid),
            },
            TagOwner::Network(uuid) => match self.networks.get_mut(&uuid) {
                Some(network) => {
                    let network = Arc::make_mut(network);
                    change(&mut network.tags, &mut network.serial, &mut network.mtime)
                }
                None => refuse_unknown("network", uuid),
            },
            TagOwner::Instance(uuid) => match self.instances.get_mut(&uuid) {
                Some(instance) => {
                    let instance = Arc::make_mut(instance);
                    change(&mut instance.tags, &mut instance.serial, &mut instance.mtime)
                }
                None => refuse_unknown("instance", uuid),
            },
        }
    }
}

fn refuse_unknown(what: &str, uuid: impl std::fmt::Display) -> Result<(), Fault> {
    refuse(FaultCode::UnknownEntity, format!("{what} {uuid} does not exist"))
}
