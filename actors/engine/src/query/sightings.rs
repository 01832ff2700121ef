//! Which guests may have changed: collected from reports, for one entry per window.
//!
//! Of a guest that changes often only what it is at the end of a window counts, so that a flapping
//! one costs one entry per window however often it flaps. Driven by the cluster actor; decides
//! nothing about guests.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::AdminState;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::Act;
use gantry_model::messages::{LocalActKind, Report};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::report::ReportEvent;
use gantry_model::transitions::{GuestEnd, GuestSeen};
use gantry_model::units::Timestamp;

use super::picture::Picture;
use crate::state::{ClusterState, TRANSITIONS_MAX, is_busy};

/// Guests to be looked at again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sightings {
    /// Each with what was told of the end of its guest.
    instances: BTreeMap<InstanceUuid, Option<GuestEnd>>,
    /// Nodes that have said everything: all that are at home there.
    nodes: BTreeSet<NodeUuid>,
}

impl Sightings {
    /// Notes whom a report is about.
    pub fn note(&mut self, state: &ClusterState, report: &Report) {
        for event in &report.events {
            match event {
                ReportEvent::Full { .. } => drop(self.nodes.insert(report.node)),
                ReportEvent::Guest(guest) => {
                    self.instances.entry(guest.instance).or_default();
                }
                ReportEvent::Gone { instance, signal } => {
                    let known = state.instances.get(instance);
                    if known.is_some_and(|known| known.primary != report.node) {
                        // What a migration has left on another node is not the instance's guest.
                        continue;
                    }
                    let is_ordered = known.is_some_and(|i| i.admin_state != AdminState::Up)
                        || is_being_stopped(state, *instance);
                    self.instances
                        .insert(*instance, Some(GuestEnd { signal: *signal, is_ordered }));
                }
                ReportEvent::Info(_) => {}
            }
        }
    }

    /// Whether there is anybody to be looked at.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty() && self.nodes.is_empty()
    }

    /// Looks at all of them: what has changed, at most as much as fits an entry. The rest stays.
    pub fn take(
        &mut self,
        state: &ClusterState,
        picture: &Picture,
        at: Timestamp,
    ) -> Vec<GuestSeen> {
        let nodes = std::mem::take(&mut self.nodes);
        if !nodes.is_empty() {
            let at_home = state.instances.values().filter(|i| nodes.contains(&i.primary));
            for instance in at_home {
                self.instances.entry(instance.uuid).or_default();
            }
        }
        let mut changed = Vec::new();
        let mut migrating = BTreeMap::new();
        while let Some((id, end)) = self.instances.pop_first() {
            // The new node reports the guest before the instance belongs to it, and only once.
            let instance = state.instances.get(&id);
            if instance.is_some_and(|it| it.open_migration.is_some() && is_busy(state, it)) {
                migrating.insert(id, end);
                continue;
            }
            let seen = look(state, picture, (id, end), at);
            let seen = seen.filter(|seen| state.transition(seen).is_some());
            changed.extend(seen);
            if changed.len() == TRANSITIONS_MAX {
                break;
            }
        }
        self.instances.append(&mut migrating);
        changed
    }

    /// What was taken could not be written: it is looked at again.
    pub fn put_back(&mut self, seen: &[GuestSeen]) {
        for seen in seen {
            let end = self.instances.entry(seen.instance).or_default();
            *end = end.or(seen.end);
        }
    }
}

/// Whether a job stops the guest of an instance that stays up, as a reboot or a failover does.
fn is_being_stopped(state: &ClusterState, instance: InstanceUuid) -> bool {
    let jobs = state.unfinished.iter().filter_map(|job| state.jobs.get(job));
    let steps = jobs.flat_map(|job| &job.ops).flat_map(|op| &op.steps);
    steps.fold(false, |stops, record| match &record.step.act {
        Act::Call { call, .. } => match &**call {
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

/// What its home says of a guest now; nothing while that is not connected or cannot say it.
fn look(
    state: &ClusterState,
    picture: &Picture,
    (id, end): (InstanceUuid, Option<GuestEnd>),
    at: Timestamp,
) -> Option<GuestSeen> {
    let instance = state.instances.get(&id)?;
    let node = instance.primary;
    let known = picture.node(node).filter(|known| known.connected)?;
    if known.unreadable.contains_key(&id) {
        return None;
    }
    let guest = known.guests.get(&id).map(|guest| (guest.state, guest.epoch));
    let is_stopped_locally = guest.is_none()
        && picture.last_local_act(id).is_some_and(|(_, act)| {
            act.kind == LocalActKind::Stop && act.epoch >= instance.run_epoch
        });
    let ordered = GuestEnd { signal: end.and_then(|end| end.signal), is_ordered: true };
    let end = if is_stopped_locally { Some(ordered) } else { end };
    Some(GuestSeen { node_booted: known.info.booted, instance: id, node, guest, end, at })
}
