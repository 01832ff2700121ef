//! Version 3 handlers for firewall rule sets.

use std::sync::Arc;

use gantry_api as api;
use gantry_manifest::requests::firewall::{parse_rules, to_rule};
use gantry_model::opcodes::{FirewallAdd, FirewallRemove, FirewallSetParams};

use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse};

async fn query(call: &Call) -> ApiResult<impl Iterator<Item = api::RuleSet>> {
    let sets = call.client.query_cluster().await?.cluster.rule_sets.into_iter();
    Ok(sets.map(|(name, rules)| api::RuleSet {
        name: name.into(),
        rules: rules.iter().map(to_rule).collect(),
    }))
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::RuleSet>> {
    Ok(Json::list(&call, query(&call).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::RuleSet>> {
    Json::named(&call, query(&call).await?, |set| &set.name)
}

pub(crate) async fn create(_: Arc<Call>, new: api::RuleSet) -> Opcodes {
    one(FirewallAdd { name: parse("/name", &new.name)?, rules: parse_rules(new.rules)? })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::RuleSetPatch) -> Opcodes {
    one(FirewallSetParams {
        name: call.parameter("rule_set_name")?,
        rules: Some(parse_rules(patch.rules)?),
        remove_rules: Vec::new(),
        add_rules: Vec::new(),
    })
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(FirewallRemove { name: call.parameter("rule_set_name")? })
}
