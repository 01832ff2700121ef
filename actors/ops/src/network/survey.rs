//! Asks the nodes what a private network must not collide with.

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, NetworkSurvey, TypedQuery};

use crate::wrong_state;

/// The answers of the nodes.
pub(super) struct Surveys<'a> {
    pub(super) answers: Vec<(&'a Node, &'a NetworkSurvey)>,
    /// Lines for the job log, about the nodes that did not answer.
    pub(super) warnings: Vec<String>,
}

fn hosts(state: &ClusterState) -> impl Iterator<Item = &Node> {
    let is_needed = state.cluster.as_ref().is_some_and(|cluster| cluster.has_real_guests());
    let nodes = state.nodes.values().map(AsRef::as_ref);
    nodes.filter(move |node| is_needed && node.runs_guests() && !node.offline)
}

pub(super) fn queries(state: &ClusterState) -> Vec<(NodeUuid, FactQuery)> {
    hosts(state).map(|node| (node.uuid, TypedQuery::network_survey(node.host()).into())).collect()
}

/// Fails if a node answers that it cannot provide private networks. A node that is down only causes
/// a warning, because `verify` checks it when it is back.
pub(super) fn read<'a>(state: &'a ClusterState, facts: &'a Facts) -> Result<Surveys<'a>, Fault> {
    let mut surveys = Surveys { answers: Vec::new(), warnings: Vec::new() };
    for node in hosts(state) {
        match facts.get(node.uuid, TypedQuery::network_survey(node.host()).query()) {
            Some(Fact::NetworkSurvey(survey)) => surveys.answers.push((node, survey)),
            Some(Fact::No { reason }) => {
                let name = &node.name;
                return Err(wrong_state(format!(
                    "node {name} cannot have private networks: {reason}"
                )));
            }
            _ => surveys.warnings.push(format!(
                " - WARNING: Node {} does not respond, so its routes and ports were not checked",
                node.name
            )),
        }
    }
    Ok(surveys)
}
