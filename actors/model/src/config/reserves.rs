//! Applies `hv_state` and `disk_state`: what a node keeps for itself, beyond what it has measured.
//!
//! The master adjusts each measurement when it arrives, so that lists, allocators and the checks of
//! jobs all see the same numbers.

use super::disks::Backing;
use super::{Defaults, DiskTemplate, Node, ResourceStates};
use crate::rpc::facts::{Fact, FactQuery};
use crate::rpc::report::NodeInfo;
use crate::units::MiB;

/// The resources that one node does not offer to instances.
#[derive(Clone, Copy, Debug)]
pub struct Reserves<'a> {
    /// Those of the node's group.
    pub defaults: Defaults<'a>,
    pub node: &'a Node,
}

impl Reserves<'_> {
    /// Subtracts the reserves from the node's answer to `query`.
    pub fn apply_to_fact(self, query: &FactQuery, fact: &mut Fact) {
        match (query, fact) {
            (_, Fact::Node(info)) => self.apply_to_info(info),
            (FactQuery::FreeSpace { pool, .. }, Fact::FreeSpace { free }) => {
                self.apply_to_space(pool.template(), pool.name(), free);
            }
            (FactQuery::DiskCapacity(disk), Fact::DiskCapacity(capacity)) => {
                self.apply_to_space(disk.template(), disk.location.pool(), &mut capacity.free);
            }
            _ => {}
        }
    }

    /// Subtracts the reserves from a measurement. With several hypervisors, the strictest counts.
    pub fn apply_to_info(self, info: &mut NodeInfo) {
        let Defaults { cluster, group } = self.defaults;
        let levels = [
            Some(&self.node.hv_state),
            group.map(|group| &group.settings.hv_state),
            Some(&cluster.settings.hv_state),
        ];
        for kind in &cluster.enabled_hypervisors {
            let value = |key| find_value(levels, kind.as_str(), key);
            // As in Ganeti, a total of 0 is not set.
            let limit = |key| Some(value(key)).filter(|total| *total > 0).unwrap_or(u64::MAX);
            let hidden_mib = info.memory_total.0.saturating_sub(limit("mem_total"));
            let own_mib = value("mem_node").saturating_add(value("mem_hv"));
            let unused_own_mib = own_mib.saturating_sub(info.memory_node.0);
            info.memory_total.0 -= hidden_mib;
            info.memory_node.0 += unused_own_mib;
            info.memory_free.0 =
                info.memory_free.0.saturating_sub(hidden_mib).saturating_sub(unused_own_mib);

            let to_count = |number| u32::try_from(number).unwrap_or(u32::MAX);
            info.cpus = info.cpus.min(to_count(limit("cpu_total")));
            info.cpus_node = info.cpus_node.max(to_count(value("cpu_node")));
        }
        for pool in &mut info.pools {
            self.apply_to_space(pool.template, &pool.name, &mut pool.free);
        }
    }

    fn apply_to_space(self, template: DiskTemplate, pool: &str, free: &mut MiB) {
        if template.features().backing != Backing::VolumeGroup {
            return;
        }
        let Defaults { cluster, group } = self.defaults;
        let levels = [
            Some(&self.node.disk_state),
            group.map(|group| &group.settings.disk_state),
            Some(&cluster.settings.disk_state),
        ];
        for key in ["disk_reserved", "disk_overhead"] {
            free.0 = free.0.saturating_sub(find_value(levels, &format!("plain/{pool}"), key));
        }
    }
}

/// The value of the first level that has one, or 0.
fn find_value(levels: [Option<&ResourceStates>; 3], owner: &str, key: &str) -> u64 {
    levels.into_iter().flatten().find_map(|level| level.get(owner)?.get(key)).copied().unwrap_or(0)
}
