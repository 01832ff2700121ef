//! Query fields of job filters.

use std::sync::Arc;

use gantry_model::config::job_filters::{FilterAction, JobFilter};
use gantry_model::ids::FilterUuid;
use gantry_model::query::{Cell, FieldKind, TableCursor};
use serde_json::json;

use super::column::{Column, Columns, Names, column, list, number, text};
use super::page::{Row, Rows, last_key};
use crate::state::{ClusterState, not_known_fault};

/// Returns a key that sorts filters in evaluation order.
fn sort_key(filter: &JobFilter) -> String {
    format!("{:010} {:020} {}", filter.priority, filter.watermark.0, filter.uuid)
}

pub(super) fn rows<'a>(
    state: &'a ClusterState,
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, JobFilter> {
    if names.is_empty() {
        let filters = state.filters.values().map(Arc::as_ref);
        return Rows::sorted(filters, last_key(from).map(str::to_owned), sort_key, sort_key);
    }
    Rows::by_name(names, from, |(_, name)| {
        let found = name.parse().ok().and_then(|uuid: FilterUuid| state.filters.get(&uuid));
        found
            .map(|filter| Row::Found(filter.as_ref()))
            .ok_or_else(|| not_known_fault("Filter", name))
    })
}

pub(super) const COLUMNS: Columns<JobFilter> = Columns { tables: &[TABLE], aliases: &[] };

const TABLE: &[Column<JobFilter>] =
    &[
        column!("uuid", "UUID", Text, "Filter UUID", |_, _, filter| text(filter.uuid.to_string())),
        column!(
            "watermark",
            "Watermark",
            Number,
            "Last job before the filter was stored",
            |_, _, filter| { number(filter.watermark.0) }
        ),
        column!("priority", "Priority", Number, "Lower numbers are tried first", |_, _, filter| {
            number(filter.priority)
        }),
        column!("predicates", "Predicates", Other, "Conditions on jobs", |_, _, filter| {
            Cell::Value(json!(filter.predicates.0))
        }),
        column!("action", "Action", Other, "Effect on matching jobs", |_, _, filter| match filter
            .action
        {
            FilterAction::RateLimit(limit) => Cell::Value(json!(["RATE_LIMIT", limit])),
            action => text(action.to_string()),
        }),
        column!(
            "reason_trail",
            "ReasonTrail",
            Other,
            "Who stored the filter, and why",
            |_, _, filter| {
                list(
                    filter
                        .reason
                        .iter()
                        .map(|reason| json!([reason.source, reason.text, reason.at_ns])),
                )
            }
        ),
    ];
