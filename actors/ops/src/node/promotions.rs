//! Promotion of nodes to master candidates after a demotion or an increase of the pool size.
//!
//! Node and cluster opcodes share this code. The engine selects the nodes.

use std::collections::BTreeSet;

use gantry_engine::state::{ClusterState, n_voters};
use gantry_model::config::{Node, NodeChange, NodeRole};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::NodeName;
use serde::{Deserialize, Serialize};

/// The nodes to promote, as stored in plans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Promotions(Vec<(NodeUuid, NodeName)>);

impl Promotions {
    /// Selects the nodes that fill the candidate pool if the nodes in `except` do not count.
    pub(crate) fn fill_pool(state: &ClusterState, except: &BTreeSet<NodeUuid>) -> Self {
        let size = state.cluster.as_ref().map_or(0, |cluster| cluster.candidate_pool_size);
        Self::fill_pool_to(state, size, except)
    }

    /// Selects the nodes that bring the pool to `size` if the nodes in `except` do not count.
    pub(crate) fn fill_pool_to(
        state: &ClusterState,
        size: u32,
        except: &BTreeSet<NodeUuid>,
    ) -> Self {
        let promoted = state.select_promotions(size, except);
        Self(promoted.iter().map(|node| (node.uuid, node.name.clone())).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The line for the job log, if any node is promoted.
    pub(crate) fn log_line(&self) -> Option<String> {
        let names: Vec<&str> = self.0.iter().map(|(_, name)| name.as_str()).collect();
        let text =
            || format!(" - INFO: Promoted nodes to master candidate role: {}", names.join(", "));
        (!names.is_empty()).then(text)
    }

    /// A warning for the job log if the change makes the master the only voter. `node` is replaced
    /// by `changed`, or removed if that is `None`.
    pub(crate) fn single_voter_warning(
        &self,
        state: &ClusterState,
        node: NodeUuid,
        changed: Option<&Node>,
    ) -> Option<String> {
        let current = || state.nodes.values().map(AsRef::as_ref);
        let others = current().filter(|other| other.uuid != node);
        let text = " - WARNING: Only the master votes now: if it fails, no other node takes over \
                    automatically. This lasts until three master candidates are online";
        let is_new = !has_single_voter(current(), 0)
            && has_single_voter(others.chain(changed), self.0.len());
        is_new.then(|| text.to_owned())
    }

    /// The configuration changes that make the nodes candidates.
    pub(crate) fn deltas(&self) -> impl Iterator<Item = ConfigDelta> + '_ {
        self.0.iter().map(|(node, _)| ConfigDelta::NodeChange {
            node: *node,
            expected: None,
            change: Box::new(NodeChange::from_role(NodeRole::Candidate)),
        })
    }

    /// The steps that wait until the nodes are Raft members.
    pub(crate) fn steps(&self) -> impl Iterator<Item = Step> + '_ {
        self.0.iter().map(|(node, name)| await_membership_step(*node, name.as_str(), true))
    }
}

/// Whether only one node votes. If there are several witnesses, only one of them can vote.
fn has_single_voter<'a>(nodes: impl Iterator<Item = &'a Node>, n_promoted: usize) -> bool {
    let mut candidates = n_promoted;
    let mut has_witness = false;
    for node in nodes {
        candidates += usize::from(node.role() == NodeRole::Candidate);
        has_witness |= node.is_witness();
    }
    n_voters(candidates + usize::from(has_witness)) <= 1
}

/// The step that waits until a node has become a Raft member, or has stopped being one. A timeout
/// only causes a warning, because the leader keeps working on the membership change.
pub(crate) fn await_membership_step(node: NodeUuid, name: &str, is_member: bool) -> Step {
    let name = if is_member {
        format!("replicate the log to node {name}")
    } else {
        format!("remove the log from node {name}")
    };
    Step::new(name, StepAction::AwaitMembership { node, in_service: true }).may_fail()
}
