//! Counts PCI devices. Few instances have any, so the loads of nodes do not track them.

use super::{Cluster, Layout};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};

impl Layout {
    /// Checks that `node` has the devices to be the instance's primary node. No option overrides
    /// this. A stopped instance holds no device, and only needs a node on which it could start.
    ///
    /// # Errors
    /// [`FailMode::Devices`] otherwise.
    #[inline]
    pub fn check_devices(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> Result<(), FailMode> {
        if !cluster.demand(instance).needs_devices || self.has_devices(cluster, instance, node) {
            Ok(())
        } else {
            Err(FailMode::Devices)
        }
    }

    fn has_devices(&self, cluster: &Cluster, instance: InstanceIdx, node: NodeIdx) -> bool {
        let needs = |instance| &cluster.description.instance(instance).constraints.devices;
        let runs = |instance| cluster.demand(instance).uses_memory;
        needs(instance).iter().all(|(pool, n_needed)| {
            let rivals = self.primaries(node).filter(|&other| other != instance && runs(other));
            let n_used: usize = rivals.filter_map(|other| needs(other).get(pool)).sum();
            let n_present = cluster.description.node(node).devices.get(pool).copied().unwrap_or(0);
            n_needed + if runs(instance) { n_used } else { 0 } <= n_present
        })
    }
}
