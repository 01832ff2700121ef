//! Decides which instances need a job that reconnects their replicas.
//!
//! A replica does not start automatically after its node boots. A disconnected replica also cannot
//! know that the guest keeps writing; the same job tells it.
//!
//! This pure logic runs after every check of the observed state. A new master starts with no
//! memory of earlier jobs, because an extra job is harmless.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::ids::InstanceUuid;
use gantry_model::jobs::Origin;
use gantry_model::opcodes::{InstanceActivateDisks, NewJob, OpCommon, OpRequest};
use gantry_model::reasons::Reason;
use gantry_model::units::{Millis, Timestamp};

use super::watcher::{PRIORITY, STARTS_MAX, WATCHER_SOURCE};
use crate::state::{ClusterState, busy_instances};

/// The delay after the first job; it doubles up to the maximum. A shorter delay would fill the job
/// list during a long outage, and DRBD itself reconnects as soon as the network is back.
const RETRY_DELAY_INITIAL: Millis = Millis(60_000);
const RETRY_DELAY_MAX: Millis = Millis(3_600_000);

/// For each disconnected instance, the time of its last job and the delay until the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconnectScheduler(BTreeMap<InstanceUuid, (Timestamp, Millis)>);

impl ReconnectScheduler {
    /// The jobs to submit now.
    #[must_use]
    pub fn step(
        &mut self,
        state: &ClusterState,
        disconnected: &BTreeSet<InstanceUuid>,
        now: Timestamp,
    ) -> Vec<NewJob> {
        self.0.retain(|id, _| disconnected.contains(id));
        if disconnected.is_empty() || state.has_ended() || state.watcher_pause(now).is_some() {
            return Vec::new();
        }
        let busy = busy_instances(state);
        let mut jobs = Vec::new();
        for instance in disconnected.iter().filter_map(|id| state.instances.get(id)) {
            let last = self.0.get(&instance.uuid);
            let is_due = last.is_none_or(|(at, delay)| at.has_passed(*delay, now));
            if !is_due || busy.contains(&instance.name) || jobs.len() == STARTS_MAX {
                continue;
            }
            let delay = last.map_or(RETRY_DELAY_INITIAL, |(_, previous)| {
                Millis(previous.0 * 2).min(RETRY_DELAY_MAX)
            });
            self.0.insert(instance.uuid, (now, delay));
            let reason = vec![Reason::new(WATCHER_SOURCE, "its replicas are not connected", now)];
            let origin = Origin::Watcher { after_shutdown: false, user: None };
            let common = OpCommon { priority: PRIORITY, origin, reason, ..OpCommon::default() };
            let op = InstanceActivateDisks {
                instance_name: instance.name.clone(),
                wait_for_sync: false,
                ignore_consistency: false,
            };
            jobs.push(NewJob { ops: vec![OpRequest { op: op.into(), common }] });
        }
        jobs
    }
}
