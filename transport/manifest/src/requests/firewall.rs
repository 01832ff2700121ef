//! Firewall rules.

use gantry_api as api;
use gantry_model::config::firewall::{Action, Direction, Protocol, Rule};

use crate::{InputError, parse};

/// A rule as the API shows it.
#[must_use]
pub fn to_rule(rule: &Rule) -> api::Rule {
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

/// The rules of a set, which are in its field `rules`.
pub fn parse_rules(rules: Vec<api::Rule>) -> Result<Vec<Rule>, InputError> {
    rules.into_iter().enumerate().map(|(index, rule)| parse_rule(index, rule)).collect()
}

/// Adds one field after the other to the rule's text, so that an error names the right one.
fn parse_rule(index: usize, new: api::Rule) -> Result<Rule, InputError> {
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
            return Err(InputError::new(&pointer, "it takes one value; add a rule for each"));
        }
        rule = parse(&pointer, &format!("{rule},{key}={value}"))?;
    }
    Ok(rule)
}
