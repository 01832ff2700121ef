//! Query fields for the changes that wait for a restart of the guest.

use gantry_model::config::Instance;
use gantry_model::config::running::PendingChange;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

use super::super::column::{Column, LiveData, column, flag, list};
use super::status::guest_report;
use crate::guests::build_spec;
use crate::state::ClusterState;

/// Returns the pending changes, or the cell to show if they are unknown. A stopped instance has
/// none, so that a filter for them does not select it.
pub(super) fn pending_changes(
    state: &ClusterState,
    live: LiveData<'_>,
    instance: &Instance,
) -> Result<Vec<PendingChange>, Cell> {
    let report = guest_report(state, live, instance)?;
    let Some(report) = report.filter(|report| !report.state.has_ended()) else {
        return Ok(Vec::new());
    };
    let settings = report.settings.as_ref().ok_or(Cell::Unavailable)?;
    let configured = build_spec(state, instance, instance.primary, report.epoch);
    Ok(settings.pending_changes(&configured.map_err(|_| Cell::NoData)?))
}

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!(
        "needs_restart",
        "NeedsRestart",
        Bool,
        "Whether the running guest differs from its configuration",
        |state, live, instance| match pending_changes(state, live, instance) {
            Ok(changes) => flag(!changes.is_empty()),
            Err(cell) => cell,
        }
    ),
    column!(
        "pending_changes",
        "PendingChanges",
        Other,
        "Names of the settings that change when the guest restarts",
        |state, live, instance| match pending_changes(state, live, instance) {
            Ok(changes) => list(changes.into_iter().map(|change| change.name)),
            Err(cell) => cell,
        }
    ),
    column!(
        "pending_changes.details",
        "PendingChanges_details",
        Other,
        "Name, running value and configured value of each pending change",
        |state, live, instance| match pending_changes(state, live, instance) {
            Ok(changes) => Cell::Value(json!(changes)),
            Err(cell) => cell,
        }
    ),
];
