//! OP_OS_DIAGNOSE: reports which OS definitions work on which nodes.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::os::{OsDefinition, OsSettings, find_usable, split_variant};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::OsDiagnose;
use gantry_model::params::REDACTED;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::node::listing::{QueriedNodes, check_fields, warning_steps};
use crate::steps::guest;
use crate::{LogicalUnit, one_stage};

const FIELDS: [&str; 11] = [
    "name",
    "valid",
    "hidden",
    "blacklisted",
    "variants",
    "api_versions",
    "parameters",
    "node_status",
    "os_hvp",
    "osparams",
    "trusted",
];

/// The result of the query.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    rows: Vec<Vec<Value>>,
    /// The errors of the nodes that could not be queried.
    node_errors: Vec<String>,
}

type Answers<'a> = [(&'a Node, &'a Vec<OsDefinition>)];

/// The entries of `list` that all definitions have in common.
fn common_entries<T: Serialize + PartialEq>(
    definitions: &[&OsDefinition],
    list: fn(&OsDefinition) -> &Vec<T>,
) -> Value {
    let first = definitions.first().into_iter().flat_map(|definition| list(definition));
    json!(
        first
            .filter(|entry| definitions.iter().all(|definition| list(definition).contains(entry)))
            .collect::<Vec<_>>()
    )
}

fn node_status(answers: &Answers<'_>, name: &str) -> Value {
    let entry = |definition: &OsDefinition| {
        let OsDefinition { path, problem, variants, parameters, api_versions, trusted, .. } =
            definition;
        let reason = problem.as_deref().unwrap_or_default();
        json!([path, problem.is_none(), reason, variants, parameters, api_versions, trusted])
    };
    let node_entry = |(node, definitions): &(&Node, &Vec<OsDefinition>)| {
        (
            node.name.to_string(),
            definitions.iter().filter(|definition| definition.name == name).map(entry).collect(),
        )
    };
    Value::Object(answers.iter().map(node_entry).collect())
}

fn compute_field(settings: &OsSettings, answers: &Answers<'_>, name: &str, field: &str) -> Value {
    let working: Vec<_> =
        answers.iter().filter_map(|(_, definitions)| find_usable(definitions, name).ok()).collect();
    match field {
        "name" => json!(name),
        "valid" => json!(working.len() == answers.len()),
        "hidden" => json!(settings.hidden.iter().any(|hidden| hidden == name)),
        "blacklisted" => json!(settings.is_blacklisted(name)),
        "variants" => common_entries(&working, |definition| &definition.variants),
        "api_versions" => common_entries(&working, |definition| &definition.api_versions),
        "parameters" => common_entries(&working, |definition| &definition.parameters),
        "node_status" => node_status(answers, name),
        "os_hvp" => {
            let mut overrides = settings.hvparams_tree();
            overrides.retain(|os, _| split_variant(os).0 == name);
            json!(overrides)
        }
        "osparams" => {
            let overrides =
                settings.parameters.iter().filter(|(os, _)| split_variant(os).0 == name);
            json!(overrides.collect::<BTreeMap<_, _>>())
        }
        _ => json!(working.iter().all(|definition| definition.trusted)),
    }
}

impl LogicalUnit for OsDiagnose {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_fields(&self.output_fields, &FIELDS)
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        QueriedNodes::select(&[], state).map(|asked| asked.queries(&FactQuery::OsDefinitions))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let mut settings = guest::cluster(state)?.settings.os.clone();
        for (os, private) in &state.os_private {
            let names = private.names().map(|name| (name.to_owned(), REDACTED.to_owned()));
            settings.parameters.entry(os.clone()).or_default().extend(names);
        }
        let settings = &settings;
        let (mut answers, node_errors) =
            QueriedNodes::select(&[], state)?.answers(facts, &TypedQuery::os_definitions());
        answers.retain(|(node, _)| node.vm_capable);
        let mut names: BTreeSet<_> = answers
            .iter()
            .flat_map(|(_, definitions)| *definitions)
            .map(|definition| &definition.name)
            .collect();
        names.retain(|name| self.names.is_empty() || self.names.contains(name));
        for (field, default) in [("valid", true), ("hidden", false), ("blacklisted", false)] {
            if !self.output_fields.iter().any(|selected| selected == field) {
                names.retain(|name| compute_field(settings, &answers, name, field) == default);
            }
        }
        let row = |name: &String| {
            self.output_fields
                .iter()
                .map(|field| compute_field(settings, &answers, name, field))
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
