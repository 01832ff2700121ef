//! Reads and changes the rules of instances.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_many;
use gantry_framework::options::JobArgs;
use gantry_model::config::{Affinity, InstanceSettings};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceSetParams;
use gantry_model::query::{Cell, Resource};
use serde_json::Value;

/// An instance and its rules.
pub(super) struct Member {
    pub(super) name: InstanceName,
    pub(super) node: String,
    pub(super) affinity: Affinity,
}

/// Queries the named instances, or all if there are no `names`.
pub(super) async fn query(
    ctx: &mut Context<'_>,
    names: &[String],
) -> Result<Vec<Member>, CommandError> {
    let fields = ["name", "pnode", "keep_apart", "keep_together"];
    let table = ctx.client().await?.query(Resource::Instance, &fields, names).await?;
    Ok(table.rows.iter().filter_map(|row| to_member(row)).collect())
}

fn to_member(row: &[Cell]) -> Option<Member> {
    let [Cell::Value(name), Cell::Value(node), Cell::Value(apart), together] = row else {
        return None;
    };
    let parse = |name: &Value| name.as_str()?.parse().ok();
    let affinity = Affinity {
        apart: apart.as_array()?.iter().filter_map(parse).collect(),
        together: if let Cell::Value(name) = together { parse(name) } else { None },
    };
    Some(Member { name: name.as_str()?.parse().ok()?, node: node.as_str()?.to_owned(), affinity })
}

/// Gives each instance the rules in its `Member`.
pub(super) async fn store(
    ctx: &mut Context<'_>,
    members: Vec<Member>,
    job: &JobArgs,
) -> Result<(), CommandError> {
    let request = |Member { name, affinity, .. }| {
        let rows = InstanceSettings { affinity, ..InstanceSettings::default() }.all_rows();
        let rules = rows.into_iter().filter(|(setting, _)| setting.starts_with("keep_"));
        let op = InstanceSetParams {
            settings: Some(rules.collect()),
            ..InstanceSetParams::new(name.clone())
        };
        (name.to_string(), ctx.request(op, &job.op_options()))
    };
    let requests = members.into_iter().map(request).collect();
    run_many(ctx, requests, job.submit, false).await
}
