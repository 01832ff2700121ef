//! The `gantry affinity list` command.

use std::collections::{BTreeMap, BTreeSet};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_model::names::{AffinityName, InstanceName};
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

use super::members;

/// List the rules, and say whether their instances are placed accordingly
///
/// Example: gantry affinity list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

struct Rule {
    name: AffinityName,
    is_together: bool,
    instances: Vec<InstanceName>,
    nodes: BTreeSet<String>,
}

impl Rule {
    fn is_followed(&self) -> bool {
        self.nodes.len() == if self.is_together { 1 } else { self.instances.len() }
    }
}

const COLUMNS: &[Column<Rule>] = &[
    column!("name", "Rule", Text, |rule| Cell::Value(json!(rule.name))),
    column!("kind", "Kind", Text, |rule| {
        Cell::Value(json!(if rule.is_together { "together" } else { "apart" }))
    }),
    column!("followed", "Followed", Bool, |rule| Cell::Value(json!(rule.is_followed()))),
    column!("instances", "Instances", Other, |rule| Cell::Value(json!(rule.instances))),
    column!("nodes", "Nodes", Other, |rule| Cell::Value(json!(rule.nodes))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut rules = BTreeMap::new();
    for member in members::query(ctx, &[]).await? {
        let apart = member.affinity.apart.into_iter().map(|name| (name, false));
        for (name, is_together) in apart.chain(member.affinity.together.map(|name| (name, true))) {
            let rule = rules.entry((name.clone(), is_together)).or_insert_with(|| Rule {
                name,
                is_together,
                instances: Vec::new(),
                nodes: BTreeSet::new(),
            });
            rule.instances.push(member.name.clone());
            rule.nodes.insert(member.node.clone());
        }
    }
    show_rows(ctx, COLUMNS, &Vec::from_iter(rules.into_values()), &args.list)
}
