//! Queries to the master that all of the gateway's protocols share.

use std::time::Duration;

use gantry_client::Client;
use gantry_model::compat;
use gantry_model::config::job_filters::JobFilter;
use gantry_model::ids::{FilterUuid, JobId};
use gantry_model::messages::{ChangeQueue, Fields, QueryTable, WaitJob, cluster_path};
use gantry_model::opcodes::{BackupQuery, JobStatus};
use gantry_model::query::{Cell, Comparison, FieldDef, Filter, FilterValue, Resource, Table};
use gantry_model::units::Millis;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::auth::rights::Subject;
use crate::response::{ApiError, ApiResult};

pub(crate) fn table_query<T: ToString>(
    resource: Resource,
    fields: &[T],
    names: Vec<String>,
    filter: Option<Filter>,
) -> QueryTable {
    let fields = fields.iter().map(T::to_string).collect();
    QueryTable { resource, fields, names, archived: false, filter, from: None, at: None }
}

pub(crate) fn equals(field: &str, text: &str) -> Filter {
    let value = FilterValue::Text(text.to_owned());
    Filter::Compare { field: field.to_owned(), comparison: Comparison::Equal, value }
}

/// Converts each row to a JSON object with values in Ganeti's format. Missing values are null.
pub(crate) fn to_objects(table: Table) -> impl Iterator<Item = Value> {
    let Table { fields, rows, .. } = table;
    rows.into_iter().map(move |row| {
        let pair = |(cell, field): (_, &FieldDef)| {
            (field.name.clone(), compat::cell_json(cell, field.kind))
        };
        row.into_iter().zip(&fields).map(pair).collect()
    })
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The instance fields that scoped rights depend on.
pub(crate) const SUBJECT_FIELDS: [&str; 5] = ["name", "uuid", "tags", "pnode.group", "project"];

pub(crate) fn to_subject(instance: &Value) -> Subject {
    Subject {
        name: text(&instance["name"]),
        uuid: text(&instance["uuid"]),
        tags: items(&instance["tags"]).iter().map(text).collect(),
        group: text(&instance["pnode.group"]),
        project: instance["project"].as_str().and_then(|name| name.parse().ok()),
    }
}

/// Returns the named instances, or all instances if `names` is empty.
pub(crate) async fn query_subjects_by_name(
    client: &Client,
    names: Vec<String>,
    filter: Option<Filter>,
) -> ApiResult<Vec<Subject>> {
    let query = table_query(Resource::Instance, &SUBJECT_FIELDS, names, filter);
    Ok(to_objects(client.query_table(&query).await?).map(|row| to_subject(&row)).collect())
}

/// Wraps a filter so that an unknown name matches nothing instead of causing an error.
pub(crate) fn ignore_unknown_names(filter: Filter) -> Filter {
    Filter::Not(Box::new(Filter::Not(Box::new(filter))))
}

pub(crate) fn parse_filter(value: &Value) -> ApiResult<Option<Filter>> {
    serde::Deserialize::deserialize(value)
        .map_err(|error| ApiError::bad_request(format!("filter: {error}")))
}

/// Queries a table and converts job logs to Ganeti's format, which has only the kind `message`.
pub(crate) async fn query_table(client: &Client, query: &QueryTable) -> ApiResult<Table> {
    let mut table = client.query_table(query).await?;
    let logs = table.fields.iter().enumerate().filter(|(_, field)| field.name == "oplog");
    for column in Vec::from_iter(logs.map(|(column, _)| column)) {
        for row in &mut table.rows {
            let Cell::Value(Value::Array(logs)) = &mut row[column] else { continue };
            for line in logs.iter_mut().filter_map(Value::as_array_mut).flatten() {
                if let Some(kind @ ("info" | "warning")) = line[2].as_str() {
                    line[3] = json!(format!(" - {}: {}", kind.to_uppercase(), text(&line[3])));
                    line[2] = json!("message");
                }
            }
        }
    }
    Ok(table)
}

fn parse_resource(word: &str) -> ApiResult<Resource> {
    let text = || format!("Query '{word}' not supported; use the opcode for it");
    Resource::from_name(word).ok_or_else(|| ApiError::bad_request(text()))
}

/// Lists exports. This needs a job, because only the nodes know their exports.
pub(crate) async fn list_exports(
    client: &Client,
    fields: &[String],
    nodes: Vec<String>,
) -> ApiResult<Table> {
    let nodes = nodes.iter().map(|name| name.parse()).collect::<Result<_, _>>();
    let pairs = crate::submit::run_read_only(
        client,
        BackupQuery { nodes: nodes.map_err(ApiError::bad_request)? },
    )
    .await?;
    let Fields { fields, unknown_fields } = Fields::of_exports(fields);
    let row = |pair: &Value| {
        let cell = |field: &FieldDef| match field.name.as_str() {
            "node" => Cell::Value(pair[0].clone()),
            "export" => Cell::Value(pair[1].clone()),
            _ => Cell::Unknown,
        };
        fields.iter().map(cell).collect()
    };
    let rows = items(&pairs).iter().map(row).collect();
    Ok(Table { fields, rows, unknown_fields, ..Table::default() })
}

/// Ganeti's `Query`.
pub(crate) async fn query(
    client: &Client,
    kind: &str,
    fields: Vec<String>,
    filter: Option<Filter>,
) -> ApiResult<Value> {
    if kind != "export" {
        let request = table_query(parse_resource(kind)?, &fields, Vec::new(), filter);
        return Ok(compat::table_json(query_table(client, &request).await?));
    }
    let nodes = filter.as_ref().map(|filter| filter.requested_values("node"));
    let nodes = nodes.unwrap_or(Some(Vec::new()));
    let nodes =
        nodes.ok_or_else(|| ApiError::bad_request("exports can only be filtered by node"))?;
    let nodes = nodes.into_iter().map(|node| text(&json!(node))).collect();
    Ok(compat::table_json(list_exports(client, &fields, nodes).await?))
}

/// Ganeti's `QueryFields`.
pub(crate) async fn query_fields(
    client: &Client,
    kind: &str,
    names: Vec<String>,
) -> ApiResult<Value> {
    Ok(compat::fields_json(&match kind {
        "export" => Fields::of_exports(&names),
        _ => client.query_fields(parse_resource(kind)?, &names).await?,
    }))
}

/// Returns the values of a job's `fields`, followed by its status and its log.
async fn query_job_row(client: &Client, job: JobId, fields: &[String]) -> ApiResult<Vec<Value>> {
    let fields = Vec::from_iter(fields.iter().map(String::as_str).chain(["status", "oplog"]));
    let result =
        query_table(client, &table_query(Resource::Job, &fields, vec![job.to_string()], None))
            .await?;
    let cells = result.rows.into_iter().flatten().zip(result.fields);
    let row = Vec::from_iter(cells.map(|(cell, field)| compat::cell_json(cell, field.kind)));
    match row.last() {
        Some(Value::Array(_)) => Ok(row),
        _ => Err(ApiError::not_found(format!("job {job} does not exist"))),
    }
}

/// Ganeti's `WaitForJobChange`. Returns the values of the fields and the new log lines, or `None`
/// if nothing has changed within `timeout`.
pub(crate) async fn wait_for_job(
    client: &Client,
    job: JobId,
    fields: &[String],
    known: &Value,
    log_after: u64,
    timeout: Duration,
) -> ApiResult<Option<[Value; 2]>> {
    let deadline = Instant::now() + timeout;
    loop {
        let mut values = query_job_row(client, job, fields).await?;
        let logs = values.pop().unwrap_or_default();
        let status = values.pop().unwrap_or_default();
        let lines = items(&logs).iter().flat_map(items);
        let lines =
            Vec::from_iter(lines.filter(|line| line[0].as_u64() > Some(log_after)).cloned());
        let status: JobStatus = serde_json::from_value(status).map_err(ApiError::internal)?;
        if status.is_final() || !lines.is_empty() || known.as_array() != Some(&values) {
            return Ok(Some([values.into(), lines.into()]));
        }
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining < Duration::from_millis(10) {
            return Ok(None);
        }
        await_job(client, job, status, log_after, remaining).await;
    }
}

/// Waits until the job's status changes, it logs a line after `log_after`, or `timeout` passes.
pub(crate) async fn await_job(
    client: &Client,
    job: JobId,
    status: JobStatus,
    log_after: u64,
    timeout: Duration,
) {
    let wait = Millis(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
    let message = WaitJob { job, known: Some(status), log_after, wait };
    let result =
        client.ask(&cluster_path(), &message, timeout + gantry_client::ATTEMPT_TIMEOUT).await;
    if !matches!(result, Ok(Ok(_))) {
        // The master may be changing. The next query waits for the new one or reports the error.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Builds the change for Ganeti's `ReplaceFilter`. `parts` are the filter's priority, predicates,
/// action and reason trail.
pub(crate) fn build_filter_change(
    uuid: Option<&str>,
    parts: [&Value; 4],
    author: &str,
) -> ApiResult<(FilterUuid, ChangeQueue)> {
    let [priority, predicates, action, trail] = parts;
    let uuid = uuid.map_or(Ok(FilterUuid(uuid::Uuid::new_v4())), str::parse);
    let uuid = uuid.map_err(|_| ApiError::bad_request("Unable to parse UUID"))?;
    let text_or = |value: &Value, default: &str| {
        if value.is_null() { default.to_owned() } else { text(value) }
    };
    let trail: Option<Vec<(String, String, u64)>> = serde::Deserialize::deserialize(trail)
        .map_err(|_| {
            ApiError::bad_request("reason must be a list of [source, text, nanoseconds]")
        })?;
    let trail = trail.into_iter().flatten();
    let trail =
        trail.map(|(source, text, at_ns)| gantry_model::reasons::Reason { source, text, at_ns });
    let author_entry = crate::submit::reason(gantry_model::messages::USER_SOURCE, author);
    let filter = JobFilter {
        uuid,
        priority: text_or(priority, "0")
            .parse()
            .map_err(|_| ApiError::bad_request("priority must be 0 or more"))?,
        // The master sets the watermark.
        watermark: JobId(0),
        predicates: text_or(predicates, "[]").parse().map_err(ApiError::bad_request)?,
        action: text_or(action, "CONTINUE").parse().map_err(ApiError::bad_request)?,
        reason: trail.chain([author_entry]).collect(),
    };
    Ok((uuid, ChangeQueue::SetFilter(Box::new(filter))))
}
