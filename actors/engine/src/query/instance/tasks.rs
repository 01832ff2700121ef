//! Query fields for the background tasks of an instance.

use gantry_model::config::Instance;
use gantry_model::query::{Cell, FieldKind};
use gantry_model::tasks::TaskKind;
use gantry_model::units::Timestamp;
use serde_json::json;

use super::super::column::{Column, column, number, text};
use crate::state::ClusterState;

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!(
        "last_backup",
        "LastBackup",
        Timestamp,
        "Time of the last backup, unless it is damaged",
        |state, _, instance| time_cell(last_success(state, instance, TaskKind::Backup))
    ),
    column!(
        "last_drill",
        "LastDrill",
        Timestamp,
        "Time of the last successful restore drill",
        |state, _, instance| time_cell(last_success(state, instance, TaskKind::Drill))
    ),
    column!(
        "replica_node",
        "ReplicaNode",
        Text,
        "Node of the asynchronous replica",
        |state, _, instance| {
            instance.replica_node().map_or(Cell::Unavailable, |node| text(state.name_of_node(node)))
        }
    ),
    column!(
        "replica_time",
        "ReplicaTime",
        Timestamp,
        "Time of the data in the asynchronous replica",
        |state, _, instance| time_cell(state.recovery_point(instance).map(|point| point.at))
    ),
    column!(
        "last_successes",
        "LastSuccesses",
        Other,
        "Last success of each background task",
        |state, _, instance| Cell::Value(json!(state.task_successes(instance.uuid)))
    ),
];

pub(super) fn last_success(
    state: &ClusterState,
    instance: &Instance,
    kind: TaskKind,
) -> Option<Timestamp> {
    let successes = state.task_successes(instance.uuid).into_iter();
    successes.filter(|success| success.task == kind).map(|success| success.at).max()
}

fn time_cell(at: Option<Timestamp>) -> Cell {
    at.map_or(Cell::Unavailable, |at| number(at.0))
}
