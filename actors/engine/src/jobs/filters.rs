//! Evaluates job filters and rate limits, as in gnt-filter(8).
//!
//! Unlike in list queries, a condition on a missing field is false. Opcodes have different fields,
//! and a rule for one instance must not hold back all jobs that have no instance.

use std::cmp::Ordering;

use gantry_model::config::job_filters::{FilterAction, JobFilter, Subject};
use gantry_model::ids::{FilterUuid, JobId};
use gantry_model::jobs::JobRecord;
use gantry_model::names::NodeName;
use gantry_model::opcodes::OpCode;
use gantry_model::query::{Comparison, Filter, FilterValue};
use serde_json::{Value, json};

use crate::state::ClusterState;

/// A group of jobs that share a rate limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RateBucket {
    pub(super) kind: BucketKind,
    pub(super) running_max: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum BucketKind {
    /// The jobs of a filter or with a reason.
    Named(String),
    MigrationsFrom(NodeName),
}

/// What the filters decide for a job that has not started.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum FilterDecision {
    /// The job may run when all of these buckets are below their limits.
    Allowed(Vec<RateBucket>),
    Paused(FilterUuid),
    Rejected(FilterUuid),
}

pub(super) fn evaluate_filters(state: &ClusterState, job: &JobRecord) -> FilterDecision {
    let mut buckets = reason_buckets(job);
    buckets.extend(migration_bucket(state, job));
    let applies = |rule: &&JobFilter| rule.action != FilterAction::Continue && matches(rule, job);
    let rules = state.filters.values().map(AsRef::as_ref).filter(applies);
    if let Some(rule) = rules.min_by_key(|rule| (rule.priority, rule.watermark, rule.uuid)) {
        match rule.action {
            FilterAction::Pause => return FilterDecision::Paused(rule.uuid),
            FilterAction::Reject => return FilterDecision::Rejected(rule.uuid),
            FilterAction::RateLimit(running_max) => {
                buckets.push(RateBucket {
                    kind: BucketKind::Named(rule.uuid.to_string()),
                    running_max,
                });
            }
            FilterAction::Accept | FilterAction::Continue => {}
        }
    }
    FilterDecision::Allowed(buckets)
}

/// Returns the rate limits in the job's reason trail. A reason of the form `rate-limit:N:LABEL`
/// allows at most N running jobs with that reason.
fn reason_buckets(job: &JobRecord) -> Vec<RateBucket> {
    let reasons = job.ops.iter().flat_map(|op| &op.input.common.reason);
    let buckets = reasons.filter_map(|reason| {
        let (limit, _) = reason.text.strip_prefix("rate-limit:")?.split_once(':')?;
        let running_max = limit.parse().ok().filter(|limit| *limit > 0)?;
        Some(RateBucket { kind: BucketKind::Named(reason.text.clone()), running_max })
    });
    buckets.collect()
}

/// Migrations from one node share its network, and a busy guest needs much of it to converge.
fn migration_bucket(state: &ClusterState, job: &JobRecord) -> Option<RateBucket> {
    let name = job.ops.iter().find_map(|op| match &op.input.op {
        OpCode::InstanceMigrate(migrate) if !migrate.cleanup => Some(&migrate.instance_name),
        _ => None,
    })?;
    let node = state.nodes.get(&state.instance_by_name(name)?.primary)?;
    let running_max = state.node_parameters(node).parallel_migrations.into();
    Some(RateBucket { kind: BucketKind::MigrationsFrom(node.name.clone()), running_max })
}

fn matches(rule: &JobFilter, job: &JobRecord) -> bool {
    let mut predicates = rule.predicates.0.iter();
    predicates.all(|(subject, filter)| {
        let mut ops = job.ops.iter().map(|op| &op.input);
        match subject {
            Subject::Jobid => {
                evaluate_condition(filter, &json!({ "id": job.id }), Some(rule.watermark))
            }
            Subject::Opcode => ops.any(|op| evaluate_condition(filter, &op.input_fields(), None)),
            Subject::Reason => ops.flat_map(|op| &op.common.reason).any(|reason| {
                let fields = json!({
                    "source": reason.source,
                    "reason": reason.text,
                    "timestamp": reason.at_ns,
                });
                evaluate_condition(filter, &fields, None)
            }),
        }
    })
}

fn evaluate_condition(filter: &Filter, fields: &Value, watermark: Option<JobId>) -> bool {
    // A path such as `hvparams.acpi` names a nested field.
    let value = |path: &str| path.split('.').fold(fields, |value, name| &value[name]);
    let compare = |value: &Value, operand: &FilterValue| match (operand, watermark) {
        (FilterValue::Text(word), Some(watermark)) if word == "watermark" => {
            Some(value.as_u64()?.cmp(&watermark.0))
        }
        (FilterValue::Text(operand), _) => Some(value.as_str()?.cmp(operand.as_str())),
        (FilterValue::Number(operand), _) => match value.as_i64() {
            Some(integer) => Some(integer.cmp(operand)),
            None => value.as_f64()?.partial_cmp(&(*operand as f64)),
        },
    };
    match filter {
        Filter::All(parts) => parts.iter().all(|part| evaluate_condition(part, fields, watermark)),
        Filter::Any(parts) => parts.iter().any(|part| evaluate_condition(part, fields, watermark)),
        Filter::Not(part) => !evaluate_condition(part, fields, watermark),
        Filter::IsTrue { field } => value(field) == true,
        Filter::Compare { field, comparison, value: operand } => {
            match compare(value(field), operand) {
                Some(ordering) => comparison.holds(ordering),
                None => *comparison == Comparison::NotEqual && !value(field).is_null(),
            }
        }
        Filter::Matches { field, pattern } => {
            value(field).as_str().is_some_and(|text| pattern.is_match(text))
        }
        Filter::Contains { field, value: operand } => {
            let mut items = value(field).as_array().into_iter().flatten();
            items.any(|item| compare(item, operand) == Some(Ordering::Equal))
        }
    }
}
