//! Helpers for logical units that only list something on nodes.

use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::NodeName;
use gantry_model::query::nice_key;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;

use crate::one_stage;

/// The nodes to query, sorted by name.
pub(crate) struct QueriedNodes<'a>(Vec<&'a Arc<Node>>);

impl<'a> QueriedNodes<'a> {
    /// Selects the named nodes, or all nodes if `names` is empty. Offline nodes are skipped.
    pub(crate) fn select(names: &[NodeName], state: &'a ClusterState) -> Result<Self, Fault> {
        let find_node = |name: &NodeName| {
            state.node_by_name(name).ok_or_else(|| not_known_fault("Node", name.as_str()))
        };
        let mut nodes: Vec<&Arc<Node>> = if names.is_empty() {
            state.nodes.values().collect()
        } else {
            names.iter().map(find_node).collect::<Result<_, _>>()?
        };
        nodes.retain(|node| !node.offline);
        nodes.sort_by_cached_key(|node| nice_key(node.name.as_str()));
        nodes.dedup_by_key(|node| node.uuid);
        Ok(Self(nodes))
    }

    pub(crate) fn locks(&self) -> LockStage {
        one_stage(self.0.iter().map(|node| (LockName::node(node.uuid), LockMode::Shared)))
    }

    pub(crate) fn queries(&self, query: &FactQuery) -> Vec<(NodeUuid, FactQuery)> {
        self.0.iter().map(|node| (node.uuid, query.clone())).collect()
    }

    /// Like [`Self::queries`], with another query for each node.
    pub(crate) fn queries_by_node<T>(
        &self,
        query_for: impl Fn(&Node) -> TypedQuery<T>,
    ) -> Vec<(NodeUuid, FactQuery)> {
        self.0.iter().map(|node| (node.uuid, query_for(node).into())).collect()
    }

    /// Returns the nodes' answers, and a warning for each node that failed to answer.
    pub(crate) fn answers<'f, T>(
        &self,
        facts: &'f Facts,
        query: &TypedQuery<T>,
    ) -> (Vec<(&'a Node, &'f T)>, Vec<String>) {
        self.answers_by_node(facts, |_| query.clone())
    }

    /// Like [`Self::answers`], for the queries of [`Self::queries_by_node`].
    pub(crate) fn answers_by_node<'f, T>(
        &self,
        facts: &'f Facts,
        query_for: impl Fn(&Node) -> TypedQuery<T>,
    ) -> (Vec<(&'a Node, &'f T)>, Vec<String>) {
        let mut answers = Vec::new();
        let mut warning_lines = Vec::new();
        for node in self.0.iter().copied() {
            let query = query_for(node);
            match facts.get(node.uuid, query.query()) {
                Some(Fact::No { reason } | Fact::Unreachable { reason }) => {
                    let name = &node.name;
                    let subject = match query.query() {
                        FactQuery::OsDefinitions => "OS definitions",
                        FactQuery::Exports => "the list of exports",
                        FactQuery::PciFunctions => "the list of PCI devices",
                        _ => "storage data",
                    };
                    warning_lines.push(format!(
                        " - WARNING: Can't get {subject} from node {name}: {reason}"
                    ));
                }
                answer => {
                    let answer = answer.and_then(|answer| query.read(answer));
                    answers.extend(answer.map(|answer| (node.as_ref(), answer)));
                }
            }
        }
        (answers, warning_lines)
    }
}

/// Returns a step that only logs `lines`, or no step if there are none.
pub(crate) fn warning_steps(lines: &[String]) -> Vec<Step> {
    if lines.is_empty() {
        return Vec::new();
    }
    let no_op = StepAction::Wait { duration: Millis(0) };
    vec![Step::new("report the nodes that did not answer", no_op).with_message(lines.join("\n"))]
}

/// Fails with `WrongInput` if a requested output field is unknown.
pub(crate) fn check_fields(requested: &[String], known: &[&str]) -> Result<(), Fault> {
    let unknown: Vec<&str> =
        requested.iter().map(String::as_str).filter(|field| !known.contains(field)).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    let text = format!("Unknown output fields selected: {}", unknown.join(","));
    Err(Fault::new(FaultCode::WrongInput, text))
}

/// Looks up a node. Fails with `UnknownEntity` if there is none, or `WrongState` if it is offline.
pub(crate) fn find_online<'a>(
    state: &'a ClusterState,
    name: &NodeName,
) -> Result<&'a Arc<Node>, Fault> {
    let node = state.node_by_name(name).ok_or_else(|| not_known_fault("Node", name.as_str()))?;
    if node.offline {
        Err(Fault::new(FaultCode::WrongState, format!("node {name} is offline")))
    } else {
        Ok(node)
    }
}
