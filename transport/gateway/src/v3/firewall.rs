//! Version 3 handlers for firewall rule sets.

use std::sync::Arc;

use gantry_api as api;
use gantry_model::config::firewall::{Action, Direction, Protocol, Rule};
use gantry_model::opcodes::{FirewallAdd, FirewallRemove, FirewallSetParams};

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse};

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::RuleSet>> {
    let sets = call.client.query_cluster().await?.cluster.rule_sets.into_iter();
    let items = sets.map(|(name, rules)| api::RuleSet {
        name: name.into(),
        rules: rules.iter().map(to_rule).collect(),
    });
    Ok(Json::list(&call, items))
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

fn to_rule(rule: &Rule) -> api::Rule {
    api::Rule {
        direction: match rule.direction {
            Direction::In => api::Direction::In,
            Direction::Out => api::Direction::Out,
        },
        action: match rule.action {
            Action::Accept => api::RuleAction::Accept,
            Action::Drop => api::RuleAction::Drop,
        },
        protocol: rule.protocol.map(|protocol| match protocol {
            Protocol::Tcp => "tcp".to_owned(),
            Protocol::Udp => "udp".to_owned(),
            Protocol::Icmp => "icmp".to_owned(),
            Protocol::Number(number) => number.to_string(),
        }),
        ports: rule.ports.map(|ports| ports.to_string()),
        peer: rule.peer.map(|peer| peer.to_string()),
    }
}

fn parse_rules(rules: Vec<api::Rule>) -> ApiResult<Vec<Rule>> {
    rules.into_iter().enumerate().map(|(index, rule)| parse_rule(index, rule)).collect()
}

/// Adds one field after the other to the rule's text, so that an error names the right one.
fn parse_rule(index: usize, new: api::Rule) -> ApiResult<Rule> {
    let direction = match new.direction {
        api::Direction::In => "in",
        api::Direction::Out => "out",
    };
    let action = match new.action {
        api::RuleAction::Accept => "accept",
        api::RuleAction::Drop => "drop",
    };
    let mut rule: Rule = parse("/rules", &format!("{direction}:{action}"))?;
    for (field, key, value) in [
        ("protocol", "proto", new.protocol),
        ("ports", "port", new.ports),
        ("peer", "peer", new.peer),
    ] {
        let Some(value) = value else { continue };
        let pointer = format!("/rules/{index}/{field}");
        if value.contains(',') {
            return Err(ApiError::invalid(&pointer, "it takes one value; add a rule for each"));
        }
        rule = parse(&pointer, &format!("{rule},{key}={value}"))?;
    }
    Ok(rule)
}
