//! Query fields of locks.

use std::collections::BTreeMap;

use gantry_model::jobs::locks::{LockMode, LockRow};
use gantry_model::query::{Cell, FieldKind, TableCursor};
use serde_json::json;

use super::column::{Column, Columns, Names, column, list, text};
use super::page::{Row, Rows};
use crate::state::{ClusterState, does_not_exist_fault};

pub(super) fn rows<'a>(
    state: &ClusterState,
    locks: &'a [LockRow],
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, LockRow> {
    if names.is_empty() {
        return Rows::from_slice(locks, from);
    }
    let by_name: BTreeMap<String, &LockRow> =
        locks.iter().map(|row| (state.name_of_lock(&row.name), row)).collect();
    Rows::by_name(names, from, move |(_, name)| match by_name.get(name) {
        Some(row) => Ok(Row::Found(*row)),
        None => Err(does_not_exist_fault("lock", name)),
    })
}

pub(super) const COLUMNS: Columns<LockRow> = Columns { tables: &[TABLE], aliases: &[] };

/// As in Ganeti, jobs are shown by ID, and a lock that no job holds has no mode and no owners.
const TABLE: &[Column<LockRow>] = &[
    column!("name", "Name", Other, "Lock name", |state, _, row| text(
        state.name_of_lock(&row.name)
    )),
    column!(
        "mode",
        "Mode",
        Other,
        "Mode in which the lock is currently acquired (exclusive or shared)",
        |_, _, row| Cell::Value(json!(row.mode.map(LockMode::as_str)))
    ),
    column!("owner", "Owner", Other, "Current lock owner(s)", |_, _, row| {
        list(row.owners.iter().map(ToString::to_string))
    }),
    column!("pending", "Pending", Other, "Jobs waiting for the lock", |_, _, row| {
        list(row.pending.iter().map(|(mode, jobs)| {
            let jobs: Vec<String> = jobs.iter().map(ToString::to_string).collect();
            json!([mode.as_str(), jobs])
        }))
    }),
];
