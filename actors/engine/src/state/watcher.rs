//! Which instances are started again that should run and do not (rows V64, V68).
//!
//! Nodes never start a guest by themselves: only the master does, with an ordinary job and a new
//! run epoch. That job looks at the node again, under its locks, and does nothing if the instance
//! runs by then or is not wanted any more. What was tried is read from those jobs, so that a new
//! master goes on where the last one was.
//!
//! Pure; asked after every look at the picture. Deliberately absent: the picture.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::config::Instance;
use gantry_model::ids::InstanceUuid;
use gantry_model::jobs::JobRecord;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceStartup, JobStatus, NewJob, OpCode, OpCommon, OpRequest};
use gantry_model::reasons::Reason;
use gantry_model::units::{Millis, Timestamp};

use super::ClusterState;

/// Source in the reason trail of these jobs (row V68).
pub const WATCHER: &str = "gnt:watcher";

/// Otherwise these jobs would queue behind one that waits for the locks of a whole group.
pub(super) const PRIORITY: i8 = -10;

/// How long an instance is down before it is started. A guest that moves or is reinstalled is gone
/// for a moment before its job is known; lower makes jobs that find nothing to do, higher keeps
/// instances down for longer.
const SETTLED: Millis = Millis(4_000);

/// Starts of an instance that does not stay up, before it is left alone. As in Ganeti; more fills
/// the queue because of a guest that somebody has to look at, fewer gives up during an outage that
/// ends after some minutes.
pub const ATTEMPTS_MAX: usize = 5;

/// Pause after the first of them; it doubles with each further one.
const PAUSE_FIRST: Millis = Millis(60_000);

/// An instance that has run for so long has come up: what was tried before does not count. It must
/// be longer than the longest pause.
const STABLE: Millis = Millis(20 * 60_000);

/// Most starts that are asked for at once. A machine that is back has some hundred instances; more
/// would fill the queue, which has room for [`super::UNFINISHED_JOBS_MAX`] jobs.
pub(super) const STARTS_MAX: usize = 1_000;

/// What is to be done, or said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatcherEffect {
    /// Submit this job.
    Start { instance: InstanceName, job: Box<NewJob> },
    /// It was started too often, and is left alone until somebody starts it.
    GivenUp { instance: InstanceName },
}

/// Since when instances are down, as this master sees it. A new one begins anew.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Watcher {
    down: BTreeMap<InstanceUuid, Timestamp>,
    /// Those that were given up, which is said once.
    given_up: BTreeSet<InstanceUuid>,
}

impl Watcher {
    /// After a look: `down` should run, and their nodes say that they do not.
    #[must_use]
    pub fn step(
        &mut self,
        state: &ClusterState,
        down: &BTreeSet<InstanceUuid>,
        now: Timestamp,
    ) -> Vec<WatcherEffect> {
        self.down.retain(|id, _| down.contains(id));
        self.given_up.retain(|id| down.contains(id));
        for id in down {
            self.down.entry(*id).or_insert(now);
        }
        if self.down.is_empty() || state.has_ended() || state.watcher_pause(now).is_some() {
            return Vec::new();
        }
        let settled = self.down.iter().filter(|(_, since)| since.has_passed(SETTLED, now));
        let due: Vec<&Arc<Instance>> =
            settled.filter_map(|(id, _)| state.instances.get(id)).collect();
        if due.is_empty() {
            return Vec::new();
        }
        let busy = busy(state);
        let tried = tried(state);
        let mut effects = Vec::new();
        for instance in due.into_iter().filter(|instance| !busy.contains(&instance.name)) {
            let ends = tried.get(&instance.name).map(Vec::as_slice).unwrap_or_default();
            let attempts = attempts(ends, state.died_at(instance.uuid).unwrap_or(now));
            if attempts.len() >= ATTEMPTS_MAX {
                if self.given_up.insert(instance.uuid) {
                    effects.push(WatcherEffect::GivenUp { instance: instance.name.clone() });
                }
            } else if effects.len() < STARTS_MAX && may_start(attempts, now) {
                let job = Box::new(start(state, instance, now));
                effects.push(WatcherEffect::Start { instance: instance.name.clone(), job });
            }
        }
        effects
    }
}

impl ClusterState {
    /// Until when nobody is started again, if that is so now.
    #[must_use]
    pub fn watcher_pause(&self, now: Timestamp) -> Option<Timestamp> {
        self.cluster.as_ref()?.settings.watcher_pause?.in_force_until(now)
    }

    /// What the watcher has tried for an instance that is down, for people.
    pub(crate) fn restart_attempts(&self, instance: &Instance) -> Option<String> {
        let ends = tried(self).remove(&instance.name)?;
        match attempts(&ends, self.died_at(instance.uuid)?).len() {
            0 => None,
            n_attempts @ ..ATTEMPTS_MAX => Some(format!(
                "the watcher has made {n_attempts} of {ATTEMPTS_MAX} attempts to restart it"
            )),
            _ => Some("the watcher has given up; `gnt-instance startup` starts it".to_owned()),
        }
    }

    /// When the guest of an instance was last seen to be gone.
    fn died_at(&self, instance: InstanceUuid) -> Option<Timestamp> {
        let last = self.last_transition(instance)?;
        last.state.is_none().then_some(last.since)
    }
}

/// Whether a job deals with an instance, or will.
pub(crate) fn is_busy(state: &ClusterState, instance: &Instance) -> bool {
    busy(state).contains(&instance.name)
}

/// Instances that a job deals with, or will.
pub(super) fn busy(state: &ClusterState) -> BTreeSet<InstanceName> {
    let jobs = state.unfinished.iter().filter_map(|job| state.jobs.get(job));
    let names = |op: &OpCode| -> Vec<InstanceName> {
        let mut op = op.clone();
        op.named().instances.into_iter().map(|name| name.clone()).collect()
    };
    jobs.flat_map(|job| &job.ops).flat_map(|op| names(&op.input.op)).collect()
}

/// When jobs of the watcher for each instance have ended, oldest first.
fn tried(state: &ClusterState) -> BTreeMap<InstanceName, Vec<Timestamp>> {
    let mut ends: BTreeMap<InstanceName, Vec<Timestamp>> = BTreeMap::new();
    for job in state.jobs.values() {
        if let (Some(end), Some(name)) = (job.end, started_by_watcher(job)) {
            ends.entry(name.clone()).or_default().push(end);
        } else if let Some(OpCode::InstanceStartup(op)) = job.ops.first().map(|op| &op.input.op)
            && job.status() == JobStatus::Success
            && job.ops.iter().all(|op| !op.input.common.dry_run)
        {
            // Somebody has looked after it, so the count begins again.
            ends.remove(&op.instance_name);
        }
    }
    ends
}

fn started_by_watcher(job: &JobRecord) -> Option<&InstanceName> {
    let first = &job.ops.first()?.input;
    let OpCode::InstanceStartup(op) = &first.op else { return None };
    first.common.reason.iter().any(|reason| reason.source == WATCHER).then_some(&op.instance_name)
}

/// The last of these starts that were not followed by a time in which the instance ran.
fn attempts(ends: &[Timestamp], died: Timestamp) -> &[Timestamp] {
    let mut next = died;
    let counts = |end: &&Timestamp| {
        let soon = next.0.saturating_sub(end.0) < STABLE.0 * 1000;
        next = **end;
        soon
    };
    let n_attempts = ends.iter().rev().take_while(counts).count();
    &ends[ends.len() - n_attempts..]
}

/// Whether an instance may be started again after these attempts.
fn may_start(attempts: &[Timestamp], now: Timestamp) -> bool {
    let Some((last, earlier)) = attempts.split_last() else { return true };
    last.has_passed(Millis(PAUSE_FIRST.0 << earlier.len().min(ATTEMPTS_MAX)), now)
}

fn start(state: &ClusterState, instance: &Instance, now: Timestamp) -> NewJob {
    let node = state.name_of_node(instance.primary);
    let reason = Reason {
        source: WATCHER.to_owned(),
        text: format!("should be running on {node}, but is not"),
        at_ns: now.0.saturating_mul(1000),
    };
    let op = InstanceStartup { if_wanted: true, ..InstanceStartup::new(instance.name.clone()) };
    let common = OpCommon { priority: PRIORITY, reason: vec![reason], ..OpCommon::default() };
    NewJob { ops: vec![OpRequest { op: op.into(), common }] }
}
