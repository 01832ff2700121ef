//! Formats the cells of a query result as text.

use std::borrow::Cow;

use gantry_model::query::{Cell, FieldDef, FieldKind, Resource, Table};
use gantry_model::units::{MiB, Timestamp};
use jiff::tz::TimeZone;
use serde_json::Value;

use super::plain;
use super::python::python_repr;
use super::table::{Column, format_plain_table, format_table};
use super::time::{format_time, format_time_exact};
use crate::dialect::Dialect;
use crate::parse::size::{Unit, format_size};

/// Formatting options for a list.
#[derive(Clone, Debug)]
pub struct ListStyle {
    /// Whether to print the header line.
    pub headers: bool,
    /// The field separator for machine-readable output. `None` aligns the columns.
    pub separator: Option<String>,
    /// The unit for sizes.
    pub unit: Unit,
    /// Whether to print words instead of symbols for missing values.
    pub verbose: bool,
    /// Returns the time zone for timestamps.
    pub time_zone: fn() -> TimeZone,
    /// The listed resource. `None` for a table that the command has built itself.
    pub resource: Option<Resource>,
    pub dialect: Dialect,
}

/// Formats a query result as lines of text.
#[must_use]
pub fn format_query_table(table: &Table, style: &ListStyle) -> Vec<String> {
    let columns: Vec<Column> = table
        .fields
        .iter()
        .map(|field| Column {
            title: field.title.clone(),
            align_right: is_right_aligned(field.kind),
        })
        .collect();
    let rows: Vec<Vec<Cow<'_, str>>> = table
        .rows
        .iter()
        .map(|row| {
            row.iter()
                .zip(&table.fields)
                .map(|(cell, field)| cell_text(cell, field, style))
                .collect()
        })
        .collect();
    let separator = style.separator.as_deref();
    match style.dialect {
        Dialect::Gantry => format_plain_table(&columns, &rows, style.headers, separator),
        Dialect::Ganeti => format_table(&columns, &rows, style.headers, separator),
    }
}

/// Formats one row with a line for each field.
#[must_use]
pub fn format_record(fields: &[FieldDef], row: &[Cell], style: &ListStyle) -> Vec<String> {
    let line = |(field, cell): (&FieldDef, &Cell)| {
        let label = if field.name == "ctime" { "created" } else { &field.name };
        vec![format!("{}:", label.replace('_', " ")), cell_text(cell, field, style).into()]
    };
    let lines: Vec<Vec<String>> = fields.iter().zip(row).map(line).collect();
    format_table(&[Column::left(""), Column::left("")], &lines, false, None)
}

fn is_right_aligned(kind: FieldKind) -> bool {
    match kind {
        FieldKind::Number | FieldKind::Float | FieldKind::Unit => true,
        FieldKind::Text | FieldKind::Bool | FieldKind::Timestamp | FieldKind::Other => false,
    }
}

fn cell_text<'a>(cell: &'a Cell, field: &FieldDef, style: &ListStyle) -> Cow<'a, str> {
    let placeholder = |symbol, word| Cow::Borrowed(if style.verbose { word } else { symbol });
    match cell {
        Cell::Value(value) if style.dialect == Dialect::Gantry => {
            Cow::Owned(plain_value_text(value, field, style))
        }
        Cell::NoData if style.dialect == Dialect::Gantry => Cow::Borrowed("unknown"),
        Cell::Offline if style.dialect == Dialect::Gantry => Cow::Borrowed("offline"),
        Cell::Value(Value::String(text))
            if !text.bytes().any(|byte| matches!(byte, b'\n' | b'\r')) =>
        {
            Cow::Borrowed(text)
        }
        Cell::Value(value) => Cow::Owned(value_text(value, field, style)),
        Cell::Unknown => placeholder("??", "(unknown)"),
        Cell::NoData => placeholder("?", "(nodata)"),
        Cell::Unavailable => placeholder("-", "(unavail)"),
        Cell::Offline => placeholder("*", "(offline)"),
    }
}

fn plain_value_text(value: &Value, field: &FieldDef, style: &ListStyle) -> String {
    let size = |mib: &Value| match (mib.as_u64(), style.unit) {
        (Some(mib), Unit::H) => MiB(mib).in_words(),
        (Some(mib), unit) => format_size(MiB(mib), unit),
        (None, _) => plain::format_value(mib),
    };
    match (field.kind, value) {
        (FieldKind::Unit, _) => size(value),
        (FieldKind::Timestamp, Value::Number(_)) => value_text(value, field, style),
        (_, Value::Array(sizes)) if field.name == "disk.sizes" => {
            plain::format_value(&sizes.iter().map(size).collect())
        }
        (_, Value::Array(times)) if TIMESTAMP_LIST_FIELDS.contains(&field.name.as_str()) => {
            let zone = (style.time_zone)();
            let times = times.iter().map(|time| format_timestamp_pair(time, &zone));
            plain::format_value(&times.collect())
        }
        _ => plain::format_value(value),
    }
}

fn value_text(value: &Value, field: &FieldDef, style: &ListStyle) -> String {
    match (field.kind, value) {
        (FieldKind::Bool, Value::Bool(true)) => "Y".to_owned(),
        (FieldKind::Bool, Value::Bool(false)) => "N".to_owned(),
        (FieldKind::Unit, Value::Number(mib)) => match mib.as_u64() {
            Some(mib) => format_size(MiB(mib), style.unit),
            None => mib.to_string(),
        },
        (FieldKind::Timestamp, Value::Number(micros)) => match micros.as_u64() {
            Some(micros) => format_time(Timestamp(micros), &(style.time_zone)()),
            None => micros.to_string(),
        },
        (_, value) if LOCK_FIELDS.contains(&field.name.as_str()) => format_lock_value(value),
        (_, Value::Array(groups)) if field.name == "group_list" => {
            let format_group = |group: &Value| {
                let [name, mode, link, vlan] = [0, 1, 2, 3].map(|index| plain_text(&group[index]));
                format!("{name} ({mode}, {link}, {vlan})")
            };
            groups.iter().map(format_group).collect::<Vec<_>>().join(", ")
        }
        // Ganeti prints a group's ndparams as key=value pairs, but a node's as a Python dict.
        (_, Value::Object(values))
            if field.name == "ndparams" && style.resource == Some(Resource::Group) =>
        {
            let pair = |(key, value)| format!("{key}={}", plain_text(value));
            values.iter().map(pair).collect::<Vec<_>>().join(", ")
        }
        (_, value @ Value::Array(_)) if COMMA_SEPARATED_FIELDS.contains(&field.name.as_str()) => {
            join_values(value, ",")
        }
        (_, Value::Array(values)) if TIMESTAMP_LIST_FIELDS.contains(&field.name.as_str()) => {
            let times = values
                .iter()
                .map(|value| format_timestamp_pair(value, &(style.time_zone)()))
                .collect();
            python_repr(&Value::Array(times))
        }
        (_, value) => plain_text(value),
    }
}

/// List fields that are printed comma-separated instead of as Python lists.
const COMMA_SEPARATED_FIELDS: [&str; 21] = [
    "node_list",
    "inst_list",
    "pools",
    "name_servers",
    "search_domains",
    "tags",
    "disk.sizes",
    "nic.macs",
    "nic.ips",
    "nic.ip6s",
    "nic.modes",
    "nic.links",
    "nic.bridges",
    "nic.networks",
    "snodes",
    "snodes.group",
    "snodes.group.uuid",
    "nodes",
    "pinst_list",
    "sinst_list",
    "summary",
];

/// The fields of the lock table. An empty value is a dash, and lists are comma-separated.
const LOCK_FIELDS: [&str; 3] = ["mode", "owner", "pending"];

fn format_lock_value(value: &Value) -> String {
    let waiters = |value: &Value| match value.as_array().map(Vec::as_slice) {
        Some([mode, jobs]) => format!("{}:{}", plain_text(mode), join_values(jobs, ",")),
        _ => plain_text(value),
    };
    match value {
        Value::Null => "-".to_owned(),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => {
            let is_waiters = items.iter().any(Value::is_array);
            let texts: Vec<String> = items.iter().map(waiters).collect();
            texts.join(if is_waiters { ", " } else { "," })
        }
        other => plain_text(other),
    }
}

fn join_values(list: &Value, separator: &str) -> String {
    let texts: Vec<String> = list.as_array().into_iter().flatten().map(plain_text).collect();
    texts.join(separator)
}

/// Fields that are lists of timestamps, each a pair of seconds and microseconds.
const TIMESTAMP_LIST_FIELDS: [&str; 3] = ["opstart", "opexec", "opend"];

fn format_timestamp_pair(pair: &Value, zone: &TimeZone) -> Value {
    let numbers = |pair: &Vec<Value>| Some((pair.first()?.as_u64()?, pair.get(1)?.as_u64()?));
    match pair.as_array().and_then(numbers) {
        Some((seconds, micros)) => {
            let at = Timestamp(seconds.saturating_mul(1_000_000).saturating_add(micros));
            Value::String(format_time_exact(at, zone))
        }
        None => pair.clone(),
    }
}

/// Formats a string as it is, and any other value as Python's `repr()` does.
fn plain_text(value: &Value) -> String {
    match value {
        // Keep each table row on one line.
        Value::String(text) => text.replace(['\n', '\r'], " "),
        other => python_repr(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(name: &str, kind: FieldKind) -> FieldDef {
        FieldDef { name: name.into(), title: name.into(), kind, doc: String::new() }
    }

    fn style() -> ListStyle {
        ListStyle {
            headers: false,
            separator: None,
            unit: Unit::H,
            verbose: false,
            time_zone: || TimeZone::UTC,
            resource: None,
            dialect: Dialect::Ganeti,
        }
    }

    // covers: C207
    #[test]
    fn missing_values_are_shown_as_symbols_or_words() {
        let text = field("name", FieldKind::Text);
        let verbose = ListStyle { verbose: true, ..style() };
        for (cell, symbol, word) in [
            (Cell::Unknown, "??", "(unknown)"),
            (Cell::NoData, "?", "(nodata)"),
            (Cell::Unavailable, "-", "(unavail)"),
            (Cell::Offline, "*", "(offline)"),
        ] {
            assert_eq!(cell_text(&cell, &text, &style()), symbol);
            assert_eq!(cell_text(&cell, &text, &verbose), word);
        }
    }

    // covers: C206
    #[test]
    fn values_are_shown_by_their_kind() {
        for (kind, value, text) in [
            (FieldKind::Bool, Value::from(true), "Y"),
            (FieldKind::Bool, Value::from(false), "N"),
            (FieldKind::Unit, Value::from(128), "128M"),
            (FieldKind::Number, Value::from(128), "128"),
            (FieldKind::Timestamp, Value::from(1_795_327_674_773_264_u64), "2026-11-22 06:07:54"),
            (FieldKind::Other, serde_json::json!(["a", null]), "['a', None]"),
            (FieldKind::Other, serde_json::json!([]), "[]"),
            (FieldKind::Text, Value::from("a\nb"), "a b"),
            (FieldKind::Other, Value::Null, "None"),
        ] {
            assert_eq!(cell_text(&Cell::Value(value), &field("f", kind), &style()), text);
        }
    }

    // covers: C206
    #[test]
    fn tags_are_joined_and_timestamp_lists_are_formatted() {
        let text = |name, value| value_text(&value, &field(name, FieldKind::Other), &style());
        assert_eq!(text("tags", serde_json::json!(["a", "b"])), "a,b");
        assert_eq!(text("tags", serde_json::json!([])), "");
        let timestamps = serde_json::json!([[1_795_327_674, 773_264], null]);
        assert_eq!(text("opend", timestamps), "['2026-11-22 06:07:54.773264', None]");
    }

    #[test]
    fn only_the_node_parameters_of_a_group_are_written_as_pairs() {
        let ndparams = field("ndparams", FieldKind::Other);
        let value = serde_json::json!({"ovs": false});
        let text = |resource| {
            let style = ListStyle { resource: Some(resource), ..style() };
            value_text(&value, &ndparams, &style)
        };
        assert_eq!(text(Resource::Group), "ovs=False");
        assert_eq!(text(Resource::Node), "{'ovs': False}");
    }
}
