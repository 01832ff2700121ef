//! Instances that have to leave their nodes, or their group.

mod error;
mod group;
mod instance;
mod nodes;

pub use error::{EvacuateError, FailedMove};
pub use group::change_group;
pub(crate) use instance::relocate;
pub use nodes::evacuate;

use crate::cluster::{Change, Cluster, Layout, Move};
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// Off which of its nodes an instance has to get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvacuateMode {
    /// The one where it runs.
    Primary,
    /// The one with the copy.
    Secondary,
    /// Both.
    All,
}

impl EvacuateMode {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Primary, Self::Secondary, Self::All];

    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary-only",
            Self::Secondary => "secondary-only",
            Self::All => "all",
        }
    }

    /// The mode of this name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == name)
    }
}

/// How instances get away.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evacuation {
    /// Who does, to which group and nodes.
    pub moved: Vec<(InstanceIdx, GroupIdx, Vec<NodeIdx>)>,
    /// Who does not, and why.
    pub failed: Vec<(InstanceIdx, EvacuateError)>,
    /// What has to be done for each that does.
    pub jobs: Vec<(InstanceIdx, Vec<Move>)>,
}

/// Moves and what they lead to, one after the other.
type Moves = Vec<(Move, Change)>;

impl Evacuation {
    /// Notes what comes of one instance, and moves it.
    fn note(
        &mut self,
        cluster: &Cluster,
        layout: &mut Layout,
        instance: InstanceIdx,
        result: Result<Moves, EvacuateError>,
    ) {
        let moves = match result {
            Ok(moves) => moves,
            Err(why) => return self.failed.push((instance, why)),
        };
        for (_, change) in &moves {
            layout.make(cluster, change);
        }
        let place = layout.place(instance);
        let n_nodes = if cluster.demand(instance).has_secondary { 2 } else { 1 };
        let nodes = place.nodes().take(n_nodes).collect();
        self.moved.push((instance, cluster.capacity(place.primary).group, nodes));
        self.jobs.push((instance, moves.into_iter().map(|(how, _)| how).collect()));
    }
}
