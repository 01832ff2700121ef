//! A second node for an instance that has one, to have its disks mirrored.

use super::attempts::Attempts;
use super::{AllocateError, AllocateOptions, Allocator, Targets};
use crate::cluster::{Cluster, Layout};
use crate::description::DiskTemplate;
use crate::index::InstanceIdx;

/// Finds the second node. The cluster and the layout are then those with the mirrored instance in
/// place of the old one.
///
/// # Errors
/// When it has a secondary node already, or its group no other node.
pub fn allocate_secondary(
    cluster: &mut Cluster,
    layout: &mut Layout,
    instance: InstanceIdx,
    options: &AllocateOptions,
) -> Result<Attempts<f64>, AllocateError> {
    if layout.place(instance).secondary.is_some() {
        return Err(AllocateError::HasSecondary);
    }
    let mut mirrored = cluster.description.instance(instance).clone();
    mirrored.template = DiskTemplate::Drbd;
    let primary = layout.withdraw(cluster, instance);
    let mirrored = cluster.add_instance(mirrored);
    let scope: Vec<_> = cluster.nodes().collect();
    let secondaries = cluster.nodes_of(cluster.capacity(primary).group);
    let targets = Targets::Pairs(vec![primary], secondaries);
    let allocator = Allocator { cluster, layout, options, scope: &scope };
    Ok(allocator.attempt(mirrored, &targets))
}
