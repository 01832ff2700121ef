//! Finds the pools that disk parameters name, and that nodes must therefore be able to use.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{Cluster, Defaults, DiskLocation, DiskTemplate, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::GroupUuid;

use crate::wrong_input;

/// The pools of each node group: those for new disks, and those that hold disks of its instances.
/// Any node of the group may have to take such an instance over.
pub(crate) struct ClusterPools(BTreeMap<GroupUuid, BTreeSet<StoragePool>>);

impl ClusterPools {
    pub(crate) fn collect(state: &ClusterState, cluster: &Cluster) -> Self {
        let mut by_group = BTreeMap::<_, BTreeSet<_>>::new();
        for group in state.groups.values() {
            let defaults = Defaults { cluster, group: Some(group) };
            by_group.insert(group.uuid, for_new_disks(defaults).collect());
        }
        for instance in state.instances.values() {
            for disk in instance.disks.iter().filter(|disk| disk.template().is_in_storage_cluster())
            {
                let Some(group) = state.group_of(instance.primary) else { continue };
                by_group.entry(group).or_default().insert(disk.location.storage_pool());
            }
        }
        Self(by_group)
    }

    /// Empty for a node that runs no guests.
    pub(crate) fn needed_on(&self, node: &Node) -> impl Iterator<Item = &StoragePool> {
        self.0.get(&node.group).filter(|_| node.runs_guests()).into_iter().flatten()
    }
}

/// The pools that disk parameters name for new disks of the enabled templates.
pub(crate) fn for_new_disks(defaults: Defaults<'_>) -> impl Iterator<Item = StoragePool> {
    let enabled = defaults.cluster.enabled_disk_templates.iter();
    let named = enabled.filter(|template| template.has_pool_parameters());
    named.map(move |template| StoragePool::for_new_disks(*template, None, defaults))
}

/// Refuses one volume group for both the SAN and local disks. The SAN's first disk would take the
/// group away from them, and until then they would change its metadata without the lock.
pub(crate) fn check_san_is_separate(defaults: Defaults<'_>) -> Result<(), Fault> {
    let Some(local) = &defaults.cluster.settings.vg_name else { return Ok(()) };
    if is_san(local, defaults) {
        return Err(wrong_input(format!(
            "volume group {local} cannot be both the SAN's (vg) and that of local disks (vg_name)"
        )));
    }
    Ok(())
}

/// Refuses a local disk in the SAN's volume group, for the reasons of [`check_san_is_separate`].
pub(crate) fn check_outside_san(
    location: &DiskLocation,
    defaults: Defaults<'_>,
) -> Result<(), Fault> {
    for (group, _) in location.logical_volumes() {
        if is_san(group, defaults) {
            return Err(wrong_input(format!(
                "volume group {group} cannot be both the SAN's and that of a {} disk",
                location.template()
            )));
        }
    }
    Ok(())
}

fn is_san(group: &str, defaults: Defaults<'_>) -> bool {
    for_new_disks(defaults).any(|pool| pool == StoragePool::named(DiskTemplate::San, group))
}
