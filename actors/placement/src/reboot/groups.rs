//! Computation of reboot groups: sets of nodes that can be rebooted together.

use thiserror::Error;

use super::colours::compute_colourings;
use super::emptying::{EmptiedNodes, EmptyingStrategy, InstanceClass, migrate_off};
use super::{Colouring, Graph};
use crate::cluster::{Cluster, Layout, Placement};
use crate::index::{InstanceIdx, NodeIdx};

/// Which instances without a secondary node are moved off a node before its reboot. The others are
/// down during the reboot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NonRedundantMoves {
    /// All of them move.
    #[default]
    All,
    /// Only instances on shared storage move, because they need no disk copy.
    Shared,
    /// None of them move.
    None,
}

/// What to move off a node before its reboot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvacuationScope {
    /// Which instances without a secondary node to move.
    pub non_redundant: NonRedundantMoves,
    /// Whether to also move the DRBD replicas, which evacuates the node completely.
    pub secondaries: bool,
}

/// Why the nodes cannot be divided into reboot groups.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum RebootGroupsError {
    /// Instances without a secondary node fit nowhere else.
    #[error("Not enough capacity to move non-redundant instances")]
    NonRedundant,
    /// Instances on shared storage fit on no other node.
    #[error("Not enough capacity to move instances with shared storage")]
    Shared,
    /// Instances do not fit on their secondary node.
    #[error("Failed to migrate instances off nodes")]
    Migration,
    /// DRBD replicas fit nowhere else.
    #[error("Not enough capacity to move secondaries")]
    Secondaries,
}

/// Nodes that can be rebooted at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebootGroup {
    /// The members of the group. The master, if present, is last.
    pub nodes: Vec<NodeIdx>,
    /// The new placements needed before the reboot, not counting plain failovers.
    pub moves: Vec<(InstanceIdx, Placement)>,
}

/// The result of [`find_reboot_groups`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebootGroups {
    /// The groups, largest first, except that the master's group is last.
    pub groups: Vec<RebootGroup>,
    /// The result of each colouring heuristic.
    pub colourings: [Colouring; 3],
}

/// Divides the nodes of a graph into reboot groups. The result has no more groups than Ganeti's
/// `hroller` finds, but it need not be minimal.
///
/// # Errors
/// [`RebootGroupsError`], naming the class of instances that fits on no other node.
pub fn find_reboot_groups(
    cluster: &Cluster,
    layout: &Layout,
    graph: &Graph,
    scope: EvacuationScope,
) -> Result<RebootGroups, RebootGroupsError> {
    let colourings = compute_colourings(graph);
    // On a tie, take the first colouring, because scripts expect the groups of Ganeti's `hroller`.
    let best = colourings.iter().min_by_key(|colouring| colouring.groups.len());
    let best = best.unwrap_or(&colourings[0]);
    let groups = GroupBuilder::new(cluster, layout, graph, scope).build_groups(best)?;
    Ok(RebootGroups { groups: sort_groups(cluster, groups), colourings })
}

/// Splits each colour class into groups whose nodes can be emptied together.
struct GroupBuilder<'a> {
    cluster: &'a Cluster,
    layout: &'a Layout,
    graph: &'a Graph,
    /// The online nodes.
    targets: Vec<NodeIdx>,
    scope: EvacuationScope,
}

impl<'a> GroupBuilder<'a> {
    fn new(
        cluster: &'a Cluster,
        layout: &'a Layout,
        graph: &'a Graph,
        scope: EvacuationScope,
    ) -> Self {
        let is_online = |node: &NodeIdx| !cluster.capacity(*node).is_offline;
        let targets = cluster.nodes().filter(is_online).collect();
        Self { cluster, layout, graph, targets, scope }
    }

    /// Returns the groups of Ganeti's `hroller`, unless emptying node by node gives fewer.
    fn build_groups(&self, colouring: &Colouring) -> Result<Vec<RebootGroup>, RebootGroupsError> {
        let classes = self.selected_classes(colouring);
        let mut best = self.empty_in_phases(&classes);
        if self.scope.secondaries
            && let Ok(groups) = self.empty_node_by_node(&classes)
            && groups.len() < best.as_ref().map_or(usize::MAX, Vec::len)
        {
            best = Ok(groups);
        }
        // Ganeti also empties nodes that were not selected, which can free capacity for the others.
        if best.is_err() {
            best = self
                .empty_in_phases(&self.colour_classes(colouring))
                .map(|groups| self.retain_selected(groups));
        }
        best
    }

    fn colour_classes(&self, colouring: &Colouring) -> Vec<Vec<NodeIdx>> {
        let nodes = |vertices: &Vec<usize>| {
            vertices.iter().map(|&vertex| self.graph.node(vertex)).collect()
        };
        colouring.groups.iter().map(nodes).collect()
    }

    /// The colour classes, restricted to the selected nodes.
    fn selected_classes(&self, colouring: &Colouring) -> Vec<Vec<NodeIdx>> {
        let mut classes = self.colour_classes(colouring);
        for nodes in &mut classes {
            nodes.retain(|&node| self.graph.has_selected(node));
        }
        classes
    }

    fn retain_selected(&self, mut groups: Vec<RebootGroup>) -> Vec<RebootGroup> {
        for group in &mut groups {
            group.nodes.retain(|&node| self.graph.has_selected(node));
        }
        groups.retain(|group| !group.nodes.is_empty());
        groups
    }

    /// The method of Ganeti's `hroller`: first the instances without a secondary leave all nodes of
    /// a group, then the DRBD instances fail over, and then the replicas move.
    fn empty_in_phases(
        &self,
        classes: &[Vec<NodeIdx>],
    ) -> Result<Vec<RebootGroup>, RebootGroupsError> {
        let cluster = self.cluster;
        let before = self.layout;
        let strategy = |instance_classes| EmptyingStrategy {
            targets: &self.targets,
            classes: instance_classes,
            prefers_soft_limits: false,
        };
        let mut groups = Vec::new();
        let mut add = |emptied: EmptiedNodes| {
            if !self.scope.secondaries {
                groups.push(self.build_group(emptied));
                return Ok(());
            }
            let EmptiedNodes { nodes, layout } =
                migrate_off(cluster, emptied).ok_or(RebootGroupsError::Migration)?;
            strategy(&[InstanceClass::Secondaries]).partition(
                cluster,
                &layout,
                &nodes,
                RebootGroupsError::Secondaries,
                |emptied| {
                    groups.push(self.build_group(emptied));
                    Ok(())
                },
            )
        };
        for nodes in classes {
            let (instance_classes, error) = match self.scope.non_redundant {
                NonRedundantMoves::All => {
                    (&[InstanceClass::NonRedundant], RebootGroupsError::NonRedundant)
                }
                NonRedundantMoves::Shared => (&[InstanceClass::Shared], RebootGroupsError::Shared),
                NonRedundantMoves::None => {
                    add(EmptiedNodes { nodes: nodes.clone(), layout: before.clone() })?;
                    continue;
                }
            };
            strategy(instance_classes).partition(cluster, before, nodes, error, &mut add)?;
        }
        Ok(groups)
    }

    /// Empties one node completely before the next, so that instances without a secondary do not
    /// take the memory that DRBD instances need for a failover. Ganeti fails in that case.
    fn empty_node_by_node(
        &self,
        classes: &[Vec<NodeIdx>],
    ) -> Result<Vec<RebootGroup>, RebootGroupsError> {
        let instance_classes: &[InstanceClass] = match self.scope.non_redundant {
            NonRedundantMoves::All => {
                &[InstanceClass::Redundant, InstanceClass::NonRedundant, InstanceClass::Secondaries]
            }
            NonRedundantMoves::Shared => {
                &[InstanceClass::Redundant, InstanceClass::Shared, InstanceClass::Secondaries]
            }
            NonRedundantMoves::None => &[InstanceClass::Redundant, InstanceClass::Secondaries],
        };
        let strategy = EmptyingStrategy {
            targets: &self.targets,
            classes: instance_classes,
            prefers_soft_limits: true,
        };
        let mut groups = Vec::new();
        for nodes in classes {
            strategy.partition(
                self.cluster,
                self.layout,
                nodes,
                RebootGroupsError::Secondaries,
                |emptied| {
                    groups.push(self.build_group(emptied));
                    Ok(())
                },
            )?;
        }
        Ok(groups)
    }

    fn build_group(&self, EmptiedNodes { nodes, layout }: EmptiedNodes) -> RebootGroup {
        RebootGroup { moves: moved_instances(self.cluster, self.layout, &layout), nodes }
    }
}

/// Sorts large groups first and the master last.
fn sort_groups(cluster: &Cluster, mut groups: Vec<RebootGroup>) -> Vec<RebootGroup> {
    let is_master = |node: &NodeIdx| cluster.description.node(*node).is_master;
    for group in &mut groups {
        group.nodes.sort_by_key(is_master);
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.nodes.len()));
    groups.sort_by_key(|group| group.nodes.last().is_some_and(is_master));
    groups
}

/// The instances whose nodes have changed, except those that only swapped primary and secondary.
fn moved_instances(
    cluster: &Cluster,
    before: &Layout,
    after: &Layout,
) -> Vec<(InstanceIdx, Placement)> {
    let is_moved = |instance: InstanceIdx| {
        let placement_in = |layout: &Layout| {
            if cluster.demand(instance).has_secondary {
                layout.placement(instance)
            } else {
                Placement { secondary: None, ..layout.placement(instance) }
            }
        };
        let old = placement_in(before);
        let new = placement_in(after);
        let is_swapped = old.secondary == Some(new.primary) && new.secondary == Some(old.primary);
        (new != old && !is_swapped).then_some((instance, new))
    };
    cluster.instances().filter_map(is_moved).collect()
}
