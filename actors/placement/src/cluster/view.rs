//! What people ask of a cluster.

use super::{Capacity, Cluster, Layout, Load};
use crate::description::{Description, common_suffix};
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{free_disk, free_memory};

/// Parts of a node, as tables show them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ratios {
    /// Memory that no instance has.
    pub free_memory: f64,
    /// Free disk space, or free spindles with exclusive storage.
    pub free_disk: f64,
    /// Virtual processors for each processor.
    pub vcpus: f64,
}

impl Load {
    /// The load beside what the node has.
    #[must_use]
    pub fn ratios(&self, capacity: &Capacity) -> Ratios {
        Ratios {
            free_memory: free_memory(capacity, self),
            free_disk: free_disk(capacity, &self.real),
            vcpus: super::fraction(self.real.n_vcpus) / capacity.n_cpus,
        }
    }
}

impl Cluster {
    /// The end that the names of all nodes and instances have in common, from a dot on.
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

    /// Online nodes that could not take over from the worst other one, and the instances that have
    /// something to do with them.
    #[must_use]
    pub fn failing_n1(
        &self,
        layout: &Layout,
        nodes: &[NodeIdx],
    ) -> (Vec<NodeIdx>, Vec<InstanceIdx>) {
        let fails = |&node: &NodeIdx| !self.capacity(node).is_offline && layout.load(node).fails_n1;
        let nodes: Vec<NodeIdx> = nodes.iter().copied().filter(fails).collect();
        let on = |&node: &NodeIdx| layout.primaries(node).chain(layout.secondaries(node));
        let mut instances: Vec<InstanceIdx> = nodes.iter().flat_map(on).collect();
        instances.sort_unstable();
        instances.dedup();
        (nodes, instances)
    }

    /// Whether a node has more on it than its policy allows.
    #[must_use]
    pub fn violates(&self, layout: &Layout, node: NodeIdx) -> bool {
        let capacity = self.capacity(node);
        let load = layout.load(node);
        load.real.spindle_use > capacity.spindle_use_max || load.real.n_vcpus > capacity.n_vcpus_max
    }

    /// The exclusion tags of the instances on a node, and how many have each.
    #[must_use]
    pub fn exclusion_tags(&self, layout: &Layout, node: NodeIdx) -> Vec<(String, u32)> {
        let mut tags = Vec::new();
        for (number, n) in layout.residents[node.at()].tags() {
            tags.extend(self.tags.text(number).map(|text| (text.to_owned(), n)));
        }
        tags.sort();
        tags
    }

    /// The cluster with its instances where they are in a layout. Only some nodes may be wanted:
    /// then with the instances on them, and the nodes that have copies of those.
    #[must_use]
    pub fn describe(&self, layout: &Layout, wanted: Option<&[NodeIdx]>) -> Description {
        let mut description = self.description.clone();
        for (node, load) in description.nodes.iter_mut().zip(&layout.loads) {
            node.free_disk_mib = load.real.free_disk_mib;
            node.n_free_spindles = load.real.n_free_spindles;
        }
        for (instance, place) in description.instances.iter_mut().zip(&layout.places) {
            instance.primary = place.primary;
            instance.secondary = place.secondary;
        }
        let Some(wanted) = wanted else { return description };
        let mut is_kept = vec![false; description.nodes.len()];
        wanted.iter().for_each(|node| is_kept[node.at()] = true);
        let is_wanted = is_kept.clone();
        description.instances.retain(|instance| is_wanted[instance.primary.at()]);
        let copies = description.instances.iter().filter_map(|instance| instance.secondary);
        copies.for_each(|node| is_kept[node.at()] = true);
        // Nodes have new positions, those before them that are left out not counted.
        let mut n_before = 0;
        let position = |kept: &bool| {
            n_before += usize::from(*kept);
            NodeIdx::of(n_before.saturating_sub(1))
        };
        let positions: Vec<NodeIdx> = is_kept.iter().map(position).collect();
        for instance in &mut description.instances {
            instance.primary = positions[instance.primary.at()];
            instance.secondary = instance.secondary.map(|node| positions[node.at()]);
        }
        let mut kept = is_kept.iter();
        description.nodes.retain(|_| kept.next().copied().unwrap_or_default());
        description
    }
}
