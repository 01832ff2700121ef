//! Tells the operator which guests a change of the configuration reaches only at their restart.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::running::GuestSettings;
use gantry_model::config::{AdminState, GuestSpec};

use super::guest;
use crate::format_names;

/// Returns the names of the settings in which two specs differ, and that wait for a restart.
pub(crate) fn changed_settings(old: &GuestSpec, new: &GuestSpec) -> Vec<String> {
    if old == new {
        return Vec::new();
    }
    GuestSettings::new(old).pending_changes(new).into_iter().map(|change| change.name).collect()
}

/// Returns a line for the job log if `change` alters the settings of instances that are marked up.
/// No node is asked, because defaults must be changeable while nodes are down. So the line
/// cannot claim that anything is pending: the guests may already run with the new values.
pub(crate) fn affected_guests_note(
    state: &ClusterState,
    change: impl FnOnce(&mut ClusterState),
) -> Option<String> {
    let mut after = state.clone();
    change(&mut after);
    let mut settings = BTreeSet::new();
    let mut instances = Vec::new();
    for instance in state.instances.values() {
        if instance.admin_state != AdminState::Up {
            continue;
        }
        let spec = |state: &ClusterState| guest::spec(state, instance, instance.run_epoch);
        let (Ok(old), Ok(new)) = (spec(state), spec(&after)) else { continue };
        let changed = changed_settings(&old, &new);
        if !changed.is_empty() {
            settings.extend(changed);
            instances.push(&instance.name);
        }
    }
    Some(format!(
        " - INFO: This changes the configured {} of these running instances: {}. A guest that \
         runs with other values keeps them until its next restart; \
         `gnt-instance list -o +pending_changes` shows what waits",
        format_names(settings)?,
        format_names(instances)?
    ))
}
