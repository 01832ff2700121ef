//! Batching of guest status changes from node reports into one log entry per time window.
//!
//! Only a guest's state at the end of a window counts, so a flapping guest costs at most one entry
//! per window. The cluster actor drives this module, which makes no decisions about guests.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::AdminState;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::{LocalActionKind, Report};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::report::ReportEvent;
use gantry_model::transitions::{GuestEnd, GuestObservation};
use gantry_model::units::Timestamp;

use crate::observed::ObservedState;
use crate::state::is_busy;
use crate::state::{ClusterState, TRANSITIONS_MAX};

/// The guests whose status may have changed and must be checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusChanges {
    /// The instances to check, each with how its guest ended if that was reported.
    instances: BTreeMap<InstanceUuid, Option<GuestEnd>>,
    /// The nodes that sent a full report. All their primary instances must be checked.
    nodes: BTreeSet<NodeUuid>,
}

impl StatusChanges {
    /// Marks the guests that a report mentions.
    pub fn record(&mut self, state: &ClusterState, report: &Report) {
        for event in &report.events {
            match event {
                ReportEvent::Full { .. } => {
                    self.nodes.insert(report.node);
                }
                ReportEvent::Guest(guest) => {
                    self.instances.entry(guest.instance).or_default();
                }
                ReportEvent::Gone { instance, signal } => {
                    let known = state.instances.get(instance);
                    if known.is_some_and(|known| known.primary != report.node) {
                        // The leftover of a migration on another node is not the instance's guest.
                        continue;
                    }
                    let is_ordered = known.is_some_and(|known| known.admin_state != AdminState::Up)
                        || is_being_stopped(state, *instance);
                    self.instances
                        .insert(*instance, Some(GuestEnd { signal: *signal, is_ordered }));
                }
                ReportEvent::Info(_) => {}
            }
        }
    }

    /// Whether there is nothing to check.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty() && self.nodes.is_empty()
    }

    /// Checks the marked guests and returns as many changes as fit into one log entry. The
    /// remaining guests stay marked.
    pub fn take(
        &mut self,
        state: &ClusterState,
        observed: &ObservedState,
        at: Timestamp,
    ) -> Vec<GuestObservation> {
        let nodes = std::mem::take(&mut self.nodes);
        if !nodes.is_empty() {
            let primaries =
                state.instances.values().filter(|instance| nodes.contains(&instance.primary));
            for instance in primaries {
                self.instances.entry(instance.uuid).or_default();
            }
        }
        let mut changed = Vec::new();
        let mut migrating = BTreeMap::new();
        while let Some((id, end)) = self.instances.pop_first() {
            // Keep a migrating guest marked: the target node reports it only once, before that node
            // becomes the primary.
            let instance = state.instances.get(&id);
            if instance.is_some_and(|instance| {
                instance.open_migration.is_some() && is_busy(state, instance)
            }) {
                migrating.insert(id, end);
                continue;
            }
            let seen = observe_guest(state, observed, id, end, at);
            let seen = seen.filter(|seen| state.derive_transition(seen).is_some());
            changed.extend(seen);
            if changed.len() == TRANSITIONS_MAX {
                break;
            }
        }
        self.instances.append(&mut migrating);
        changed
    }

    /// Marks guests again after their changes could not be committed.
    pub fn requeue(&mut self, seen: &[GuestObservation]) {
        for seen in seen {
            let end = self.instances.entry(seen.instance).or_default();
            *end = end.or(seen.end);
        }
    }
}

/// Whether a job is stopping the guest of an instance that stays up, as in a reboot or failover.
fn is_being_stopped(state: &ClusterState, instance: InstanceUuid) -> bool {
    let jobs = state.unfinished.iter().filter_map(|job| state.jobs.get(job));
    let steps = jobs.flat_map(|job| &job.ops).flat_map(|op| &op.steps);
    steps.fold(false, |stops, record| match &record.step.action {
        StepAction::Call { call, .. } => match &**call {
            NodeCall::InstanceStop(stop) if stop.instance == instance => {
                stops || stop.epoch.is_none()
            }
            NodeCall::InstanceStart(start) if start.spec.instance == instance => {
                stops && record.result.is_none()
            }
            _ => stops,
        },
        _ => stops,
    })
}

/// Returns the guest's current state on its primary node, or `None` if that node is disconnected or
/// cannot read the state.
fn observe_guest(
    state: &ClusterState,
    observed: &ObservedState,
    id: InstanceUuid,
    end: Option<GuestEnd>,
    at: Timestamp,
) -> Option<GuestObservation> {
    let instance = state.instances.get(&id)?;
    let node = instance.primary;
    let known = observed.node(node).filter(|known| known.connected)?;
    if known.unreadable.contains_key(&id) {
        return None;
    }
    let guest = known.guests.get(&id).map(|guest| (guest.state, guest.epoch));
    let is_stopped_locally = guest.is_none()
        && observed.last_local_override(id).is_some_and(|(_, action)| {
            action.kind == LocalActionKind::Stop && action.epoch >= instance.run_epoch
        });
    let ordered = GuestEnd { signal: end.and_then(|end| end.signal), is_ordered: true };
    let end = if is_stopped_locally { Some(ordered) } else { end };
    Some(GuestObservation { node_booted: known.info.booted, instance: id, node, guest, end, at })
}
