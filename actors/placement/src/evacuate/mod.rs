//! Evacuation of instances from their nodes or their node group.

mod error;
mod group;
mod instance;
mod nodes;

pub use error::{EvacuateError, FailedMove};
pub use group::change_group;
pub use instance::find_new_primary;
pub(crate) use instance::relocate;
pub use nodes::evacuate;

use crate::cluster::{Change, Cluster, Layout, Move};
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// Which of its nodes an instance must leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvacuateMode {
    /// Only the primary node.
    Primary,
    /// Only the secondary node.
    Secondary,
    /// Both nodes.
    All,
}

impl EvacuateMode {
    /// Every mode.
    pub const ALL: [Self; 3] = [Self::Primary, Self::Secondary, Self::All];

    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary-only",
            Self::Secondary => "secondary-only",
            Self::All => "all",
        }
    }

    /// Parses Ganeti's name for a mode.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == name)
    }
}

/// The result of an evacuation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evacuation {
    /// The instances that move, each with its new group and nodes.
    pub moved: Vec<(InstanceIdx, GroupIdx, Vec<NodeIdx>)>,
    /// The instances that cannot move, each with the reason.
    pub failed: Vec<(InstanceIdx, EvacuateError)>,
    /// The moves for each instance in `moved`.
    pub jobs: Vec<(InstanceIdx, Vec<Move>)>,
}

/// A sequence of moves, each with its resulting change.
type Moves = Vec<(Move, Change)>;

impl Evacuation {
    /// Records the result for one instance and applies its moves to the layout.
    fn record(
        &mut self,
        cluster: &Cluster,
        layout: &mut Layout,
        instance: InstanceIdx,
        result: Result<Moves, EvacuateError>,
    ) {
        let moves = match result {
            Ok(moves) => moves,
            Err(error) => return self.failed.push((instance, error)),
        };
        for (_, change) in &moves {
            layout.apply(cluster, change);
        }
        let placement = layout.placement(instance);
        let n_nodes = if cluster.demand(instance).has_secondary { 2 } else { 1 };
        let nodes = placement.nodes().take(n_nodes).collect();
        self.moved.push((instance, cluster.capacity(placement.primary).group, nodes));
        self.jobs.push((instance, moves.into_iter().map(|(action, _)| action).collect()));
    }
}
