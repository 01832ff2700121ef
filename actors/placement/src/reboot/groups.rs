//! Nodes that can be rebooted together.

use thiserror::Error;

use super::clear::{Cleared, Emptying, Leaving, migrate_off};
use super::colours::colourings;
use super::{Colouring, Graph};
use crate::cluster::{Cluster, Layout, Place};
use crate::index::{InstanceIdx, NodeIdx};

/// Which instances without a second node leave a node before it is rebooted. The others are down
/// for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Singles {
    /// All of them.
    #[default]
    All,
    /// Those with disks that other nodes see: they only migrate.
    Shared,
    /// None.
    None,
}

/// What has to leave a node before it is rebooted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leave {
    /// Of the instances without a second node.
    pub singles: Singles,
    /// Also the copies of instances.
    pub copies: bool,
}

/// Why there are no groups of nodes.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Stuck {
    /// Instances without a second node fit nowhere else.
    #[error("Not enough capacity to move non-redundant instances")]
    NonRedundant,
    /// Instances with shared disks fit on no other node.
    #[error("Not enough capacity to move instances with shared storage")]
    Shared,
    /// Instances do not fit on their second node.
    #[error("Failed to migrate instances off nodes")]
    Migration,
    /// Copies of instances fit nowhere else.
    #[error("Not enough capacity to move secondaries")]
    Copies,
}

/// Nodes that can be rebooted at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebootGroup {
    /// The nodes.
    pub nodes: Vec<NodeIdx>,
    /// Where instances have to go before, those aside that only change the roles of their nodes.
    pub moves: Vec<(InstanceIdx, Place)>,
}

/// All groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebootGroups {
    /// The largest first, and at the end the one with the master, which is last in it.
    pub groups: Vec<RebootGroup>,
    /// What each heuristic found.
    pub colourings: [Colouring; 3],
}

/// Cuts the nodes of a graph into groups. There are no more than `hroller` finds, but fewer may be
/// possible.
///
/// # Errors
/// If what has to leave fits nowhere.
pub fn reboot_groups(
    cluster: &Cluster,
    layout: &Layout,
    graph: &Graph,
    leave: Leave,
) -> Result<RebootGroups, Stuck> {
    let colourings = colourings(graph);
    // The first one of equals: scripts know the groups of `hroller`.
    let best = colourings.iter().min_by_key(|colouring| colouring.groups.len());
    let best = best.unwrap_or(&colourings[0]);
    let groups = Emptier::new(cluster, layout, graph, leave).groups(best)?;
    Ok(RebootGroups { groups: ordered(cluster, groups), colourings })
}

/// Empties the nodes of each colour, in one group or more.
struct Emptier<'a> {
    cluster: &'a Cluster,
    layout: &'a Layout,
    graph: &'a Graph,
    /// Nodes that are online.
    targets: Vec<NodeIdx>,
    leave: Leave,
}

impl<'a> Emptier<'a> {
    fn new(cluster: &'a Cluster, layout: &'a Layout, graph: &'a Graph, leave: Leave) -> Self {
        let is_online = |node: &NodeIdx| !cluster.capacity(*node).is_offline;
        let targets = cluster.nodes().filter(is_online).collect();
        Self { cluster, layout, graph, targets, leave }
    }

    /// The groups of `hroller`, unless emptying each node completely gives fewer.
    fn groups(&self, colouring: &Colouring) -> Result<Vec<RebootGroup>, Stuck> {
        let classes = self.chosen(colouring);
        let mut best = self.in_turn(&classes);
        if self.leave.copies
            && let Ok(groups) = self.together(&classes)
            && groups.len() < best.as_ref().map_or(usize::MAX, Vec::len)
        {
            best = Ok(groups);
        }
        // Ganeti also empties nodes that nobody asked for, which can make room for the others.
        if best.is_err() {
            best = self.in_turn(&self.classes(colouring)).map(|groups| self.without_others(groups));
        }
        best
    }

    fn classes(&self, colouring: &Colouring) -> Vec<Vec<NodeIdx>> {
        let nodes = |vertices: &Vec<usize>| vertices.iter().map(|&v| self.graph.node(v)).collect();
        colouring.groups.iter().map(nodes).collect()
    }

    /// Only nodes that were asked for.
    fn chosen(&self, colouring: &Colouring) -> Vec<Vec<NodeIdx>> {
        let mut classes = self.classes(colouring);
        classes.iter_mut().for_each(|nodes| nodes.retain(|&node| self.graph.has_chosen(node)));
        classes
    }

    fn without_others(&self, mut groups: Vec<RebootGroup>) -> Vec<RebootGroup> {
        for group in &mut groups {
            group.nodes.retain(|&node| self.graph.has_chosen(node));
        }
        groups.retain(|group| !group.nodes.is_empty());
        groups
    }

    /// The way of `hroller`: first the instances without a second node leave all nodes of a group,
    /// then the others, then the copies.
    fn in_turn(&self, classes: &[Vec<NodeIdx>]) -> Result<Vec<RebootGroup>, Stuck> {
        let cluster = self.cluster;
        let before = self.layout;
        let emptying = |leaving| Emptying { targets: &self.targets, leaving, is_careful: false };
        let mut groups = Vec::new();
        let mut add = |cleared: Cleared| {
            if !self.leave.copies {
                groups.push(self.group(cleared));
                return Ok(());
            }
            let Cleared { nodes, layout } =
                migrate_off(cluster, cleared).ok_or(Stuck::Migration)?;
            emptying(&[Leaving::Copies]).cut(cluster, &layout, &nodes, Stuck::Copies, |cleared| {
                groups.push(self.group(cleared));
                Ok(())
            })
        };
        for nodes in classes {
            let (leaving, stuck) = match self.leave.singles {
                Singles::All => (&[Leaving::Singles], Stuck::NonRedundant),
                Singles::Shared => (&[Leaving::Shared], Stuck::Shared),
                Singles::None => {
                    add(Cleared { nodes: nodes.clone(), layout: before.clone() })?;
                    continue;
                }
            };
            emptying(leaving).cut(cluster, before, nodes, stuck, &mut add)?;
        }
        Ok(groups)
    }

    /// One node after the other is emptied of everything, so that the instances without a second
    /// node do not take the room that others need on theirs. Ganeti finds no groups then.
    fn together(&self, classes: &[Vec<NodeIdx>]) -> Result<Vec<RebootGroup>, Stuck> {
        let leaving: &[Leaving] = match self.leave.singles {
            Singles::All => &[Leaving::Redundant, Leaving::Singles, Leaving::Copies],
            Singles::Shared => &[Leaving::Redundant, Leaving::Shared, Leaving::Copies],
            Singles::None => &[Leaving::Redundant, Leaving::Copies],
        };
        let emptying = Emptying { targets: &self.targets, leaving, is_careful: true };
        let mut groups = Vec::new();
        for nodes in classes {
            emptying.cut(self.cluster, self.layout, nodes, Stuck::Copies, |cleared| {
                groups.push(self.group(cleared));
                Ok(())
            })?;
        }
        Ok(groups)
    }

    fn group(&self, Cleared { nodes, layout }: Cleared) -> RebootGroup {
        RebootGroup { moves: moved(self.cluster, self.layout, &layout), nodes }
    }
}

/// Large groups first, and the master at the very end.
fn ordered(cluster: &Cluster, mut groups: Vec<RebootGroup>) -> Vec<RebootGroup> {
    let is_master = |node: &NodeIdx| cluster.description.node(*node).is_master;
    groups.iter_mut().for_each(|group| group.nodes.sort_by_key(is_master));
    groups.sort_by_key(|group| std::cmp::Reverse(group.nodes.len()));
    groups.sort_by_key(|group| group.nodes.last().is_some_and(is_master));
    groups
}

/// Instances that are on other nodes than before; not those that only changed the roles of theirs.
fn moved(cluster: &Cluster, before: &Layout, after: &Layout) -> Vec<(InstanceIdx, Place)> {
    let is_moved = |instance: InstanceIdx| {
        let place = |layout: &Layout| {
            if cluster.demand(instance).has_secondary {
                layout.place(instance)
            } else {
                Place { secondary: None, ..layout.place(instance) }
            }
        };
        let old = place(before);
        let new = place(after);
        let is_swapped = old.secondary == Some(new.primary) && new.secondary == Some(old.primary);
        (new != old && !is_swapped).then_some((instance, new))
    };
    cluster.instances().filter_map(is_moved).collect()
}
