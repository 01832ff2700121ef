//! Version 3 handlers that list and show instances, nodes, groups and networks.

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::QueryTable;
use gantry_model::query::{
    Cell, FieldDef, FieldKind, Filter, FilterValue, Pattern, Resource, Table, TableCursor,
};
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use crate::auth::rights::Level;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, equals, ignore_unknown_names, table_query, text};

/// The maximum number of rows in a page. A higher limit would allow pages of several megabytes.
const PAGE_ROWS_MAX: u64 = 1_000;

/// Limit for words in a search. The master compiles a pattern for each word.
const SEARCH_WORDS_MAX: usize = 8;

/// The fields that are returned if the request has no `fields` argument.
pub(super) fn default_fields(resource: Resource) -> Vec<String> {
    let specific = match resource {
        Resource::Instance => {
            "status admin_state pnode snodes pnode.group os hypervisor be/maxmem be/vcpus oper_ram \
             disk_template disk.sizes disk_health nic.ips nic.ip6s nic.macs nic.links settings"
        }
        Resource::Node => {
            "role master offline drained vm_capable group address mtotal mnode mfree dtotal dfree \
             ctotal pinst_cnt sinst_cnt"
        }
        Resource::Group => "alloc_policy node_cnt node_list pinst_cnt",
        _ => {
            "network gateway network6 gateway6 name_servers search_domains mtu free_count \
             reserved_count group_list inst_cnt"
        }
    };
    let fields = format!("name uuid {specific} tags serial_no ctime mtime");
    fields.split_whitespace().map(str::to_owned).collect()
}

fn to_objects(table: Table) -> ApiResult<Vec<Value>> {
    let Table { fields, rows, unknown_fields, .. } = table;
    if let Some(field) = unknown_fields.first() {
        return Err(ApiError::bad_request(format!("fields: there is no field {field:?}")));
    }
    let pair = |(cell, field): (Cell, &FieldDef)| {
        let value = match cell {
            Cell::Value(value) if field.kind == FieldKind::Timestamp => {
                value.as_u64().map_or(Value::Null, |micros| tables::format_time(Timestamp(micros)))
            }
            Cell::Value(value) => value,
            _ => Value::Null,
        };
        (field.name.clone(), value)
    };
    Ok(rows.into_iter().map(|row| row.into_iter().zip(&fields).map(pair).collect()).collect())
}

fn search_filter(resource: Resource, word: &str) -> ApiResult<Filter> {
    let escaped = |c: char| {
        if c.is_ascii_punctuation() { format!("\\x{:02x}", u32::from(c)) } else { c.into() }
    };
    let pattern = Pattern::new(&format!("(?i){}", word.chars().map(escaped).collect::<String>()));
    let pattern = pattern.map_err(|error| ApiError::bad_request(format!("search: {error}")))?;
    let matches = |field: &str| Filter::Matches { field: field.into(), pattern: pattern.clone() };
    let has = |field: &str| Filter::Contains {
        field: field.into(),
        value: FilterValue::Text(word.into()),
    };
    let mut any = vec![matches("name"), has("tags")];
    if resource == Resource::Instance {
        any.extend([matches("pnode"), has("nic.ips"), has("nic.ip6s"), has("nic.macs")]);
    }
    Ok(Filter::Any(any))
}

/// Whether a filter is safe for scoped users. The master applies it to all rows, so an error on a
/// hidden row would leak information about that row.
fn cannot_fail(filter: &Value) -> bool {
    match tables::items(filter) {
        [operator, Value::String(field), Value::String(_)] if operator == "==" => {
            ["name", "pnode", "status"].contains(&field.as_str())
        }
        [operator, parts @ ..] if operator == "&" || operator == "|" || operator == "!" => {
            parts.iter().all(cannot_fail)
        }
        _ => false,
    }
}

/// Combines the arguments `filter` and `search` into one filter.
pub(super) fn build_filter(call: &Call, resource: Resource) -> ApiResult<Option<Filter>> {
    let requested = call.text("filter").map(serde_json::from_str).transpose();
    let requested = requested.map_err(|error| ApiError::bad_request(format!("filter: {error}")))?;
    if !call.caller.rights.has(Level::Read) && !requested.iter().all(cannot_fail) {
        let text = "filter: without the right read for the cluster, it can only compare name, \
            pnode and status with a text";
        return Err(ApiError::forbidden(text));
    }
    let requested = tables::parse_filter(&requested.unwrap_or_default())?;
    let words = call.text("search").unwrap_or_default().split_whitespace();
    if words.clone().count() > SEARCH_WORDS_MAX {
        return Err(ApiError::bad_request(format!(
            "search must not have more than {SEARCH_WORDS_MAX} words"
        )));
    }
    let conditions = words.map(|word| search_filter(resource, word)).chain(requested.map(Ok));
    let conditions = conditions.collect::<ApiResult<Vec<_>>>()?;
    let filter = Some(conditions)
        .filter(|conditions| !conditions.is_empty())
        .map(|conditions| ignore_unknown_names(Filter::All(conditions)));
    // A filter's limits are checked only during deserialization, so round-trip it through JSON.
    tables::parse_filter(&json!(filter))
}

pub(super) fn parse_limit(call: &Call) -> ApiResult<usize> {
    match call.arguments.get("limit").and_then(Value::as_u64).unwrap_or(100) {
        limit @ 1..=PAGE_ROWS_MAX => Ok(limit as usize),
        _ => Err(ApiError::bad_request(format!("limit must be from 1 to {PAGE_ROWS_MAX}"))),
    }
}

/// Returns the matching names that the user may see, in order.
async fn query_visible_names(call: &Call, query: &QueryTable) -> ApiResult<Vec<String>> {
    let rights = &call.caller.rights;
    if rights.has(Level::Read) {
        let rows = call.client.query_table(query).await?.rows.into_iter().flatten();
        return Ok(rows
            .filter_map(|cell| if let Cell::Value(name) = cell { Some(text(&name)) } else { None })
            .collect());
    }
    let subjects = tables::query_subjects(&call.client, query).await?.into_iter();
    Ok(subjects
        .filter(|subject| rights.level_for(subject) >= Some(Level::Read))
        .map(|subject| subject.name)
        .collect())
}

pub(crate) async fn list_page(call: Call, resource: Resource) -> ApiResult {
    let limit = parse_limit(&call)?;
    let fields = call.comma_list("fields").unwrap_or_else(|| default_fields(resource));
    let query = table_query(resource, &["name"], Vec::new(), build_filter(&call, resource)?);
    let mut matching = query_visible_names(&call, &query).await?;
    let total = matching.len();
    if let Some(after) = call.text("after") {
        let from = Some(TableCursor::After(after.to_owned()));
        matching = match matching.iter().position(|name| name == after) {
            Some(index) => matching.split_off(index + 1),
            // The object was removed since the previous page.
            None => query_visible_names(&call, &QueryTable { from, ..query }).await?,
        };
    }
    let next = matching.get(limit).map(|_| matching[limit - 1].clone());
    matching.truncate(limit);
    let items = query_visible_rows(&call, resource, &fields, matching).await?;
    Ok(super::json_with_etag(&call, "", &gantry_api::Page { items, total, next }))
}

/// Fetches the named objects that still exist. Rights are checked again on the returned rows.
async fn query_visible_rows(
    call: &Call,
    resource: Resource,
    fields: &[String],
    names: Vec<String>,
) -> ApiResult<Vec<Value>> {
    let is_limited = !call.caller.rights.has(Level::Read);
    let extra_fields = tables::SUBJECT_FIELDS
        .iter()
        .filter(|field| is_limited && !fields.contains(&field.to_string()));
    let all_fields =
        Vec::from_iter(fields.iter().map(String::as_str).chain(extra_fields.clone().copied()));
    let query = async |names, filter| {
        Ok::<_, ApiError>(
            call.client.query_table(&table_query(resource, &all_fields, names, filter)).await?,
        )
    };
    let match_nothing = names.is_empty().then(|| Filter::Any(Vec::new()));
    let mut found = match query(names.clone(), match_nothing).await {
        Ok(table) => to_objects(table)?,
        Err(error) if error.status.is_client_error() => {
            let mut found = Vec::new();
            for chunk in names.chunks(gantry_model::query::FILTER_NODES_MAX / 2) {
                let any = Filter::Any(chunk.iter().map(|name| equals("name", name)).collect());
                found
                    .extend(to_objects(query(Vec::new(), Some(ignore_unknown_names(any))).await?)?);
            }
            found
        }
        Err(error) => return Err(error),
    };
    found.retain(|object| {
        !is_limited
            || call.caller.rights.level_for(&tables::to_subject(object)) >= Some(Level::Read)
    });
    for object in found.iter_mut().filter_map(Value::as_object_mut) {
        for field in extra_fields.clone() {
            object.remove(*field);
        }
    }
    Ok(found)
}

pub(crate) async fn show(call: Call, resource: Resource) -> ApiResult {
    let mut fields = call.comma_list("fields").unwrap_or_else(|| default_fields(resource));
    fields.extend(["uuid", "serial_no"].map(str::to_owned));
    let query = table_query(resource, &fields, vec![call.key().to_owned()], None);
    let object = to_objects(call.client.query_table(&query).await?)?.pop().unwrap_or_default();
    let version = format!("{}.{}.", text(&object["uuid"]), object["serial_no"]);
    Ok(super::json_with_etag(&call, &version, &object))
}

/// Parses the UUID and serial number from an object's ETag.
pub(crate) fn parse_etag(tag: &str) -> Option<(InstanceUuid, u64)> {
    let mut parts = tag.trim().trim_start_matches("W/").strip_prefix('"')?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}
