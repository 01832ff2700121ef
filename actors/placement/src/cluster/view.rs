//! Queries on a cluster for reports and tables.

use super::{Capacity, Cluster, Layout, Load};
use crate::description::{Description, common_suffix};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{free_disk, free_memory};

/// A node's resource ratios, as shown in node tables.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ratios {
    /// The fraction of memory that is not allocated to any instance.
    pub free_memory: f64,
    /// The free fraction of disk space, or of spindles with exclusive storage.
    pub free_disk: f64,
    /// The number of vCPUs per CPU.
    pub vcpus: f64,
}

impl Load {
    /// The load relative to the node's capacity.
    #[must_use]
    pub fn ratios(&self, capacity: &Capacity) -> Ratios {
        Ratios {
            free_memory: free_memory(capacity, self),
            free_disk: free_disk(capacity, &self.real),
            vcpus: super::to_f64(self.real.n_vcpus) / capacity.n_cpus,
        }
    }
}

impl Cluster {
    /// The domain suffix that all node and instance names share, including its leading dot.
    #[must_use]
    pub fn common_suffix(&self) -> String {
        let nodes = self.description.nodes.iter().map(|node| node.name.as_str());
        let instances = self.description.instances.iter().map(|instance| instance.name.as_str());
        common_suffix(nodes.chain(instances)).to_owned()
    }

    /// Instances with nodes in two groups.
    pub fn split_instances(&self) -> impl Iterator<Item = InstanceIdx> + '_ {
        let group = |node: NodeIdx| self.capacity(node).group;
        self.instances().filter(move |&instance| {
            let instance = self.description.instance(instance);
            instance.secondary.is_some_and(|node| group(node) != group(instance.primary))
        })
    }

    /// The online nodes that fail N+1, and their primary and secondary instances.
    #[must_use]
    pub fn find_n1_failures(
        &self,
        layout: &Layout,
        nodes: &[NodeIdx],
    ) -> (Vec<NodeIdx>, Vec<InstanceIdx>) {
        let fails = |&node: &NodeIdx| !self.capacity(node).is_offline && layout.load(node).fails_n1;
        let nodes: Vec<NodeIdx> = nodes.iter().copied().filter(fails).collect();
        let instances_on = |&node: &NodeIdx| layout.primaries(node).chain(layout.secondaries(node));
        let mut instances: Vec<InstanceIdx> = nodes.iter().flat_map(instances_on).collect();
        instances.sort_unstable();
        instances.dedup();
        (nodes, instances)
    }

    /// Whether a node exceeds the spindle ratio or the vCPU ratio of its policy.
    #[must_use]
    pub fn exceeds_policy(&self, layout: &Layout, node: NodeIdx) -> bool {
        let capacity = self.capacity(node);
        let load = layout.load(node);
        load.real.spindle_use > capacity.spindle_use_max || load.real.n_vcpus > capacity.n_vcpus_max
    }

    /// The exclusion tags of a node's primary instances, each with its number of instances.
    #[must_use]
    pub fn exclusion_tags(&self, layout: &Layout, node: NodeIdx) -> Vec<(String, u32)> {
        let mut tags = Vec::new();
        for (number, n) in layout.node_instances[node.index()].tags() {
            tags.extend(self.tags.text(number).map(|text| (text.to_owned(), n)));
        }
        tags.sort();
        tags
    }

    /// Describes the cluster with the placements in `layout`. If `selected` is set, the result has
    /// only those nodes, their primary instances, and the secondary nodes of these instances.
    #[must_use]
    pub fn describe(&self, layout: &Layout, selected: Option<&[NodeIdx]>) -> Description {
        let mut description = self.description.clone();
        for (node, load) in description.nodes.iter_mut().zip(&layout.loads) {
            node.free_disk_mib = load.real.free_disk_mib;
            node.n_free_spindles = load.real.n_free_spindles;
        }
        for (instance, placement) in description.instances.iter_mut().zip(&layout.placements) {
            instance.primary = placement.primary;
            instance.secondary = placement.secondary;
        }
        let Some(selected) = selected else { return description };
        let mut is_kept = vec![false; description.nodes.len()];
        for node in selected {
            is_kept[node.index()] = true;
        }
        let is_selected = is_kept.clone();
        description.instances.retain(|instance| is_selected[instance.primary.index()]);
        for node in description.instances.iter().filter_map(|instance| instance.secondary) {
            is_kept[node.index()] = true;
        }
        // Renumber the nodes that remain.
        let mut n_before = 0;
        let position = |kept: &bool| {
            n_before += usize::from(*kept);
            NodeIdx::new(n_before.saturating_sub(1))
        };
        let positions: Vec<NodeIdx> = is_kept.iter().map(position).collect();
        for instance in &mut description.instances {
            instance.primary = positions[instance.primary.index()];
            instance.secondary = instance.secondary.map(|node| positions[node.index()]);
        }
        let mut kept = is_kept.iter();
        description.nodes.retain(|_| kept.next().copied().unwrap_or_default());
        description
    }
}
