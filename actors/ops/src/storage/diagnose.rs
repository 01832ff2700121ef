//! OP_EXT_STORAGE_DIAGNOSE: reports which external storage providers work on which nodes.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::ExtStorageDiagnose;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::storage_units::ProviderReport;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::node::listing::{QueriedNodes, check_fields, warning_steps};
use crate::{LogicalUnit, one_stage};

/// The result of the query.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    rows: Vec<Vec<Value>>,
    /// The errors of the nodes that could not be queried.
    node_errors: Vec<String>,
}

type Answers<'a> = [(&'a Node, &'a Vec<ProviderReport>)];

/// Computes one field for one provider. A node uses the first provider directory with that name.
fn compute_field(state: &ClusterState, answers: &Answers<'_>, name: &str, field: &str) -> Value {
    let first = |providers: &'_ [ProviderReport]| {
        providers.iter().find(|provider| provider.name == name).cloned()
    };
    let usable = |providers| first(providers).filter(|provider| provider.problem.is_none());
    match field {
        "name" => json!(name),
        "node_status" => {
            let entry = |provider: &ProviderReport| {
                json!([
                    provider.path,
                    provider.problem.is_none(),
                    provider.problem.as_deref().unwrap_or(""),
                    provider.parameters
                ])
            };
            let node_entry = |(node, providers): &(&Node, &Vec<ProviderReport>)| {
                (
                    node.name.to_string(),
                    providers.iter().filter(|provider| provider.name == name).map(entry).collect(),
                )
            };
            Value::Object(answers.iter().map(node_entry).collect())
        }
        "nodegroup_status" => {
            let mut groups = Map::new();
            for group in state.groups.values() {
                let mut nodes =
                    answers.iter().filter(|(node, _)| node.group == group.uuid).peekable();
                let works = nodes.peek().is_some()
                    && nodes.all(|(_, providers)| usable(providers).is_some());
                groups.insert(group.name.to_string(), json!(works));
            }
            Value::Object(groups)
        }
        _ => {
            let lists: Vec<_> = answers
                .iter()
                .filter_map(|(_, providers)| Some(usable(providers)?.parameters))
                .collect();
            let is_common =
                |parameter: &&(String, String)| lists.iter().all(|list| list.contains(parameter));
            json!(lists.first().into_iter().flatten().filter(is_common).collect::<Vec<_>>())
        }
    }
}

impl LogicalUnit for ExtStorageDiagnose {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_fields(
            &self.output_fields,
            &["name", "node_status", "nodegroup_status", "parameters"],
        )
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        QueriedNodes::select(&[], state).map(|nodes| nodes.queries(&FactQuery::Providers))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let (mut answers, node_errors) =
            QueriedNodes::select(&[], state)?.answers(facts, &TypedQuery::providers());
        answers.retain(|(node, _)| node.vm_capable);
        let mut names: BTreeSet<_> = answers
            .iter()
            .flat_map(|(_, providers)| *providers)
            .map(|provider| &provider.name)
            .collect();
        names.retain(|name| self.names.is_empty() || self.names.contains(name));
        let row = |name: &String| {
            self.output_fields
                .iter()
                .map(|field| compute_field(state, &answers, name, field))
                .collect()
        };
        Ok(Plan { rows: names.into_iter().map(row).collect(), node_errors })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        warning_steps(&plan.node_errors)
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.rows.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, node_id};

    // covers: O58 X60
    #[test]
    fn a_provider_works_in_a_group_if_the_first_one_of_its_name_does_on_every_node() {
        let state = Fixture::new().state;
        let report = |problem: Option<&str>| ProviderReport {
            name: "zfs".into(),
            path: "/srv/zfs".into(),
            problem: problem.map(String::from),
            parameters: Vec::new(),
            has_snapshots: false,
        };
        let good = vec![report(None)];
        let hidden = vec![report(Some("broken")), report(None)];
        let works = |other| {
            let answers =
                [(&*state.nodes[&node_id(1)], &good), (&*state.nodes[&node_id(2)], other)];
            compute_field(&state, &answers, "zfs", "nodegroup_status")["default"].take()
        };
        let none = Vec::new();
        assert_eq!([&good, &hidden, &none].map(works), [true, false, false].map(Value::from));
    }
}
