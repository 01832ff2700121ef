//! Allocation of a secondary node for converting an instance to DRBD.

use super::attempts::Attempts;
use super::{AllocateError, AllocateOptions, Allocator, Targets};
use crate::cluster::{Cluster, Layout};
use crate::description::DiskTemplate;
use crate::index::InstanceIdx;

/// Finds a secondary node for `instance`.
///
/// The instance is taken off its primary node in `layout`, and a DRBD copy of it is added to
/// `cluster`. The result refers to that copy.
///
/// # Errors
/// [`AllocateError::HasSecondary`] if the instance already has a secondary node.
pub fn allocate_secondary(
    cluster: &mut Cluster,
    layout: &mut Layout,
    instance: InstanceIdx,
    options: &AllocateOptions,
) -> Result<Attempts<f64>, AllocateError> {
    if layout.placement(instance).secondary.is_some() {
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
