//! The watcher, which decides when to restart instances that should run but are down.
//!
//! Nodes never start a guest on their own. Only the master does, with an ordinary job and a new run
//! epoch. That job checks the node again under its locks, and does nothing if the instance is
//! running by then or should no longer run. Earlier attempts are read from these jobs, so a new
//! master continues where the previous one stopped.
//!
//! This pure logic runs after every check of the observed state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::config::Instance;
use gantry_model::fencing::AbsenceKind;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::Origin;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceStartup, JobStatus, NewJob, OpCode, OpCommon, OpRequest};
use gantry_model::reasons::Reason;
use gantry_model::units::{Millis, Timestamp};

use crate::state::{ClusterState, RESERVED_JOBS, busy_instances};

/// The source in the reason trail of the watcher's jobs, as in Ganeti.
pub(super) const WATCHER_SOURCE: &str = "gnt:watcher";

/// The priority of the watcher's jobs. It is high, so that they do not queue behind a job that
/// waits for a whole node group.
pub(super) const PRIORITY: i8 = -10;

/// How long an instance must be down before it is restarted. During a move or a reinstall, a guest
/// can disappear shortly before its job is known. A shorter time would cause needless jobs, a
/// longer one more downtime.
const GRACE_PERIOD: Millis = Millis(4_000);

/// Maximum number of consecutive restarts of an instance, as in Ganeti. More would fill the queue
/// for a guest that needs an operator; fewer would give up during an outage of a few minutes.
pub const ATTEMPTS_MAX: usize = 5;

/// The delay after the first restart; it doubles with each further one.
const RETRY_DELAY_INITIAL: Millis = Millis(60_000);

/// After an instance has run this long, earlier attempts no longer count. This must exceed the
/// longest retry delay.
const STABLE_UPTIME: Millis = Millis(20 * 60_000);

/// How long an instance that has not started yet holds up those later in the start order. With a
/// longer time, one start that hangs would keep other guests down for longer.
const START_ORDER_TIMEOUT: Millis = Millis(10 * 60_000);

/// Maximum number of restarts submitted at once. They fit even into a queue that users have filled.
pub(super) const STARTS_MAX: usize = RESERVED_JOBS;

/// An action that the caller must take or report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatcherEffect {
    /// Submit this job.
    Start { instance: InstanceName, job: Box<NewJob> },
    /// The instance was restarted too often. It stays down until an operator starts it.
    Abandoned { instance: InstanceName },
}

/// Tracks since when instances have been down. A new master starts with an empty watcher.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Watcher {
    down_since: BTreeMap<InstanceUuid, Timestamp>,
    /// Instances that were already reported as abandoned.
    abandoned: BTreeSet<InstanceUuid>,
    /// When each node last announced its shutdown. The log forgets that once the node is back.
    shutdowns: BTreeMap<NodeUuid, Timestamp>,
}

impl Watcher {
    /// Decides what to do about `down`, the instances that should run but are reported as down.
    #[must_use]
    pub fn step(
        &mut self,
        state: &ClusterState,
        down: &BTreeSet<InstanceUuid>,
        now: Timestamp,
    ) -> Vec<WatcherEffect> {
        self.note_shutdowns(state, now);
        self.down_since.retain(|id, _| down.contains(id));
        self.abandoned.retain(|id| down.contains(id));
        for id in down {
            self.down_since.entry(*id).or_insert(now);
        }
        if self.down_since.is_empty() || state.has_ended() || state.watcher_pause(now).is_some() {
            return Vec::new();
        }
        let overdue =
            self.down_since.iter().filter(|(_, since)| since.has_passed(GRACE_PERIOD, now));
        let due: Vec<&Arc<Instance>> =
            overdue.filter_map(|(id, _)| state.instances.get(id)).collect();
        if due.is_empty() {
            return Vec::new();
        }
        let busy = busy_instances(state);
        let mut restarts = restart_times(state);
        let after_shutdown = self.reset_after_shutdowns(state, &mut restarts);
        let awaited_rank = self.first_awaited_rank(state, &busy, &restarts, now);
        let mut effects = Vec::new();
        for instance in due.into_iter().filter(|instance| !busy.contains(&instance.name)) {
            let ends = restarts.get(&instance.name).map(Vec::as_slice).unwrap_or_default();
            let attempts = recent_attempts(ends, state.died_at(instance.uuid).unwrap_or(now));
            if attempts.len() >= ATTEMPTS_MAX {
                if self.abandoned.insert(instance.uuid) {
                    effects.push(WatcherEffect::Abandoned { instance: instance.name.clone() });
                }
            } else if effects.len() < STARTS_MAX
                && may_start(attempts, now)
                && awaited_rank.is_none_or(|rank| instance.settings.start.rank() <= rank)
            {
                let is_after_shutdown = after_shutdown.contains(&instance.uuid);
                let job = Box::new(startup_job(state, instance, is_after_shutdown, now));
                effects.push(WatcherEffect::Start { instance: instance.name.clone(), job });
            }
        }
        effects
    }

    fn note_shutdowns(&mut self, state: &ClusterState, now: Timestamp) {
        for node in state.nodes.values() {
            if let Some(absence) = node.fencing.absence
                && absence.kind == AbsenceKind::Shutdown
            {
                self.shutdowns.insert(node.uuid, absence.since);
            }
        }
        // After the clock was set back, every restart would count as the first.
        self.shutdowns.retain(|_, at| *at <= now);
    }

    /// Forgets the restarts of the instances whose node has shut down since, and returns these
    /// instances. Otherwise a few reboots in a row would look like a guest that keeps crashing.
    fn reset_after_shutdowns(
        &self,
        state: &ClusterState,
        restarts: &mut BTreeMap<InstanceName, Vec<Timestamp>>,
    ) -> BTreeSet<InstanceUuid> {
        let mut reset = BTreeSet::new();
        for instance in self.down_since.keys().filter_map(|id| state.instances.get(id)) {
            if let Some(shutdown) = self.shutdowns.get(&instance.primary)
                && restarts.get(&instance.name).is_some_and(|ends| ends.last() < Some(shutdown))
            {
                restarts.remove(&instance.name);
                reset.insert(instance.uuid);
            }
        }
        reset
    }

    /// The lowest start order of the instances that are about to be restarted, are being restarted,
    /// or whose start delay is running. One that is waiting for a retry holds up nobody.
    fn first_awaited_rank(
        &self,
        state: &ClusterState,
        busy: &BTreeSet<InstanceName>,
        restarts: &BTreeMap<InstanceName, Vec<Timestamp>>,
        now: Timestamp,
    ) -> Option<u32> {
        let mut ranks = Vec::new();
        for job in state.jobs.values() {
            let name = instance_started_by_watcher(job);
            let Some(instance) = name.and_then(|name| state.instance_by_name(name)) else {
                continue;
            };
            let start = instance.settings.start;
            let is_awaited = match job.end {
                None => !job.received.has_passed(START_ORDER_TIMEOUT, now),
                Some(end) => {
                    job.status() == JobStatus::Success && !end.has_passed(start.delay(), now)
                }
            };
            ranks.extend(start.order.filter(|_| is_awaited));
        }
        for (id, since) in &self.down_since {
            let Some(instance) = state.instances.get(id) else { continue };
            let ends = restarts.get(&instance.name).map(Vec::as_slice).unwrap_or_default();
            let is_first = recent_attempts(ends, state.died_at(*id).unwrap_or(now)).is_empty();
            // Another job on the instance may keep the watcher from starting it.
            let is_stuck =
                since.has_passed(START_ORDER_TIMEOUT, now) && busy.contains(&instance.name);
            ranks.extend(instance.settings.start.order.filter(|_| is_first && !is_stuck));
        }
        ranks.into_iter().min()
    }
}

impl ClusterState {
    /// Describes, for the operator, the watcher's attempts to restart an instance that is down.
    pub(crate) fn describe_restart_attempts(&self, instance: &Instance) -> Option<String> {
        let ends = restart_times(self).remove(&instance.name)?;
        match recent_attempts(&ends, self.died_at(instance.uuid)?).len() {
            0 => None,
            n_attempts @ ..ATTEMPTS_MAX => Some(format!(
                "the watcher has made {n_attempts} of {ATTEMPTS_MAX} attempts to restart it"
            )),
            _ => Some("the watcher has given up; `gnt-instance startup` starts it".to_owned()),
        }
    }

    /// When the instance's guest disappeared, if it is currently gone.
    fn died_at(&self, instance: InstanceUuid) -> Option<Timestamp> {
        let last = self.last_transition(instance)?;
        last.state.is_none().then_some(last.since)
    }
}

/// The end times of the watcher's jobs for each instance, oldest first.
fn restart_times(state: &ClusterState) -> BTreeMap<InstanceName, Vec<Timestamp>> {
    let mut ends: BTreeMap<InstanceName, Vec<Timestamp>> = BTreeMap::new();
    for job in state.jobs.values() {
        if let (Some(end), Some(name)) = (job.end, instance_started_by_watcher(job)) {
            if matches!(job.origin(), Origin::Watcher { after_shutdown: true, .. }) {
                ends.remove(name);
            }
            ends.entry(name.clone()).or_default().push(end);
        } else if let Some(OpCode::InstanceStartup(op)) = job.ops.first().map(|op| &op.input.op)
            && job.status() == JobStatus::Success
            && job.ops.iter().all(|op| !op.input.common.dry_run)
        {
            // An operator has started the instance, which resets the count.
            ends.remove(&op.instance_name);
        }
    }
    ends
}

fn instance_started_by_watcher(job: &JobRecord) -> Option<&InstanceName> {
    let OpCode::InstanceStartup(op) = &job.ops.first()?.input.op else { return None };
    matches!(job.origin(), Origin::Watcher { .. }).then_some(&op.instance_name)
}

/// The most recent restarts in `ends` after which the instance did not stay up for
/// [`STABLE_UPTIME`].
fn recent_attempts(ends: &[Timestamp], died: Timestamp) -> &[Timestamp] {
    let mut next = died;
    let counts = |end: &&Timestamp| {
        let soon = next.0.saturating_sub(end.0) < STABLE_UPTIME.0 * 1000;
        next = **end;
        soon
    };
    let n_attempts = ends.iter().rev().take_while(counts).count();
    &ends[ends.len() - n_attempts..]
}

/// Whether an instance may be started again after these attempts.
fn may_start(attempts: &[Timestamp], now: Timestamp) -> bool {
    let Some((last, earlier)) = attempts.split_last() else { return true };
    last.has_passed(Millis(RETRY_DELAY_INITIAL.0 << earlier.len().min(ATTEMPTS_MAX)), now)
}

fn startup_job(
    state: &ClusterState,
    instance: &Instance,
    is_after_shutdown: bool,
    now: Timestamp,
) -> NewJob {
    let node = state.name_of_node(instance.primary);
    let reason =
        vec![Reason::new(WATCHER_SOURCE, format!("should be running on {node}, but is not"), now)];
    let origin = Origin::Watcher { after_shutdown: is_after_shutdown, user: None };
    let op = InstanceStartup { if_wanted: true, ..InstanceStartup::new(instance.name.clone()) };
    let common = OpCommon { priority: PRIORITY, origin, reason, ..OpCommon::default() };
    NewJob { ops: vec![OpRequest { op: op.into(), common }] }
}
