//! The names of fields and states in `gantry`'s dialect. The master knows only Ganeti's.

use gantry_client::wording::job_title;
use gantry_model::query::{
    Cell, DisplayedRole, FieldKind, Filter, FilterValue, InstanceStatus, Resource, Table,
};
use serde_json::Value;

use crate::error::CommandError;

/// The fields of a list without `--output`; `None` if they are those of Ganeti.
pub(super) fn default_fields(resource: Resource) -> Option<&'static [&'static str]> {
    Some(match resource {
        Resource::Instance => {
            &["name", "status", "node", "cpus", "memory", "disk", "addresses", "os"]
        }
        Resource::Node => {
            &["name", "role", "group", "instances", "cpus", "memory", "free_memory", "free_disk"]
        }
        Resource::Group => &["name", "nodes", "instances", "allocation"],
        Resource::Network => &["name", "subnet", "gateway", "free_addresses", "tags"],
        Resource::Job => &["id", "status", "submitted", "task"],
        _ => return None,
    })
}

/// Plain names of fields, each with Ganeti's.
#[must_use]
pub fn field_aliases(resource: Resource) -> &'static [(&'static str, &'static str)] {
    match resource {
        Resource::Instance => &[
            ("node", "pnode"),
            ("secondary_node", "snodes"),
            ("group", "pnode.group"),
            ("cpus", "be/vcpus"),
            ("memory", "be/maxmem"),
            ("disk", "disk_usage"),
            ("storage", "disk_template"),
            ("addresses", "nic.ips"),
            ("networks", "nic.networks.names"),
        ],
        Resource::Node => &[
            ("instances", "pinst_cnt"),
            ("cpus", "ctotal"),
            ("memory", "mtotal"),
            ("free_memory", "mfree"),
            ("disk", "dtotal"),
            ("free_disk", "dfree"),
        ],
        Resource::Group => {
            &[("nodes", "node_cnt"), ("instances", "pinst_cnt"), ("allocation", "alloc_policy")]
        }
        Resource::Network => &[("subnet", "network"), ("free_addresses", "free_count")],
        Resource::Job => &[("submitted", "received_ts"), ("task", "summary")],
        _ => &[],
    }
}

pub(super) fn to_ganeti_field(resource: Resource, field: &str) -> String {
    let alias = field_aliases(resource).iter().find(|(plain, _)| *plain == field);
    alias.map_or(field, |(_, ganeti)| ganeti).to_owned()
}

/// The word for an instance's status. The HTTP API has the same ones.
#[must_use]
pub fn status_word(status: InstanceStatus) -> &'static str {
    match status {
        InstanceStatus::Running => "running",
        InstanceStatus::AdminDown => "stopped",
        InstanceStatus::AdminSuspended => "suspended",
        InstanceStatus::AdminOffline => "offline",
        InstanceStatus::UserDown => "stopped by guest",
        InstanceStatus::ErrorDown => "failed",
        InstanceStatus::ErrorUp => "unexpectedly running",
        InstanceStatus::WrongNode => "wrong node",
        InstanceStatus::NodeDown => "node down",
        InstanceStatus::NodeOffline => "node offline",
    }
}

/// The word for a node's role.
#[must_use]
pub fn role_word(role: DisplayedRole) -> &'static str {
    match role {
        DisplayedRole::Master => "master",
        DisplayedRole::Candidate => "candidate",
        DisplayedRole::Drained => "drained",
        DisplayedRole::Offline => "offline",
        DisplayedRole::Witness => "witness",
        DisplayedRole::Regular => "regular",
    }
}

/// Plain words for the values of a field, each with Ganeti's.
fn value_aliases(resource: Resource, field: &str) -> Vec<(&'static str, &'static str)> {
    match (resource, field) {
        (Resource::Instance, "status") => InstanceStatus::ALL
            .iter()
            .map(|status| (status_word(*status), status.as_str()))
            .collect(),
        (Resource::Node, "role") => {
            DisplayedRole::ALL.iter().map(|role| (role_word(*role), role.as_str())).collect()
        }
        _ => Vec::new(),
    }
}

/// Replaces the plain names and words in a filter with Ganeti's.
///
/// # Errors
/// If a field is compared with a word that it never has. With `!=`, that would select everything.
pub fn to_ganeti_filter(resource: Resource, filter: &mut Filter) -> Result<(), CommandError> {
    match filter {
        Filter::All(parts) | Filter::Any(parts) => {
            parts.iter_mut().try_for_each(|part| to_ganeti_filter(resource, part))?;
        }
        Filter::Not(part) => to_ganeti_filter(resource, part)?,
        // The master would match the pattern against Ganeti's words.
        Filter::Matches { field, .. } if !value_aliases(resource, field).is_empty() => {
            let text = format!("a pattern does not work for {field}; compare it with == or !=");
            return Err(CommandError::argument(text));
        }
        Filter::IsTrue { field }
        | Filter::Matches { field, .. }
        | Filter::Contains { field, .. } => {
            *field = to_ganeti_field(resource, field);
        }
        Filter::Compare { field, value, .. } => {
            *field = to_ganeti_field(resource, field);
            if let FilterValue::Text(text) = value {
                *text = to_ganeti_value(resource, field, text)?.to_owned();
            }
        }
    }
    Ok(())
}

fn to_ganeti_value<'a>(
    resource: Resource,
    field: &str,
    text: &'a str,
) -> Result<&'a str, CommandError> {
    let words = value_aliases(resource, field);
    match words.iter().find(|(plain, ganeti)| [*plain, *ganeti].contains(&text)) {
        Some((_, ganeti)) => Ok(ganeti),
        None if words.is_empty() => Ok(text),
        None => {
            let known: Vec<&str> = words.iter().map(|(plain, _)| *plain).collect();
            let error = CommandError::argument(format!("there is no {field} {text:?}"));
            Err(error.hint(format!("use one of: {}", known.join(", "))))
        }
    }
}

/// Gives the master's answer plain words, and the names under which its `columns` were asked for.
pub(super) fn to_plain_table(resource: Resource, columns: &[String], table: &mut Table) {
    for (index, field) in table.fields.iter_mut().enumerate() {
        let words = value_aliases(resource, &field.name);
        for cell in table.rows.iter_mut().filter_map(|row| row.get_mut(index)) {
            if let Cell::Value(Value::String(text)) = cell
                && let Some((plain, _)) = words.iter().find(|(_, ganeti)| *ganeti == *text)
            {
                *text = (*plain).to_owned();
            }
        }
        let values = table.rows.iter_mut().filter_map(|row| match row.get_mut(index) {
            Some(Cell::Value(value)) => Some(value),
            _ => None,
        });
        match (resource, columns.get(index).map(String::as_str)) {
            (Resource::Job, Some("task")) => values.for_each(name_job),
            (Resource::Instance, Some("addresses" | "networks")) => {
                let lists = values.filter_map(Value::as_array_mut);
                lists.for_each(|items| items.retain(|item| !item.is_null()));
            }
            _ => {}
        }
        if field.name.ends_with("_ts") {
            field.kind = FieldKind::Timestamp;
            table.rows.iter_mut().filter_map(|row| row.get_mut(index)).for_each(join_time);
        }
        if let Some(asked) = columns.get(index) {
            field.name.clone_from(asked);
        }
        field.title.clone_from(&field.name);
    }
}

fn name_job(summaries: &mut Value) {
    let each = summaries.as_array().into_iter().flatten().filter_map(Value::as_str);
    *summaries = job_title(each.map(str::to_owned)).into();
}

/// Ganeti has the times of a job as pairs of seconds and microseconds.
fn join_time(cell: &mut Cell) {
    if let Cell::Value(pair) = cell
        && let Some((seconds, micros)) = pair[0].as_u64().zip(pair[1].as_u64())
    {
        *pair = seconds.saturating_mul(1_000_000).saturating_add(micros).into();
    }
}
