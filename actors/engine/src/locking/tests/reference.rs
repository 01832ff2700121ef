//! A reference model of the lock table, simple and slow. It stores requests unchanged and
//! recomputes everything from the rules. The real table must agree with it.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::locking::LockError;

pub(super) type HeldLocks = BTreeMap<LockName, LockMode>;
type Rank = (i8, JobId);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Job {
    attempt: JobAttempt,
    held: HeldLocks,
    pending: Option<(i8, Vec<(LockName, LockChange)>)>,
}

/// The implementation-independent part of an effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EffectSummary {
    Granted(JobId, JobAttempt, Vec<(LockName, LockMode)>),
    Refused(JobId, JobAttempt, String),
    Waiting(JobId),
}

pub(super) fn summarize(effect: &LockEffect) -> EffectSummary {
    match effect {
        LockEffect::Granted { job, attempt, held } => {
            EffectSummary::Granted(*job, *attempt, held.clone())
        }
        LockEffect::Refused { job, attempt, reason } => {
            // If several locks or jobs are at fault, the error may name any of them.
            let reason = format!("{reason:?}");
            let kind = reason.split([' ', '{']).next().unwrap_or_default();
            EffectSummary::Refused(*job, *attempt, kind.to_owned())
        }
        LockEffect::Waiting { job, .. } => EffectSummary::Waiting(*job),
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Reference {
    jobs: BTreeMap<JobId, Job>,
}

pub(super) fn locks_conflict(left: (&LockName, LockMode), right: (&LockName, LockMode)) -> bool {
    let config = lock("cluster/config");
    let set_and_member = left.0.level == right.0.level
        && (left.0.member == LockMember::Set) != (right.0.member == LockMember::Set)
        && *left.0 != config
        && *right.0 != config;
    let both_shared = left.1 == LockMode::Shared && right.1 == LockMode::Shared;
    (left.0 == right.0 || set_and_member) && !both_shared
}

fn position(name: &LockName) -> (bool, &LockName) {
    (*name == lock("cluster/config"), name)
}

fn is_covered(name: &LockName, mode: LockMode, held: &HeldLocks) -> bool {
    let set = LockName::set(name.level);
    let by_set = *name != lock("cluster/config")
        && held.get(&set).is_some_and(|held_mode| *held_mode >= mode);
    by_set && *name != set || held.get(name).is_some_and(|held_mode| *held_mode >= mode)
}

impl Job {
    fn locks_to_acquire(&self) -> Vec<(LockName, LockMode)> {
        let changes = self.pending.iter().flat_map(|(_, changes)| changes);
        let holds = changes.filter_map(|(name, change)| match change {
            LockChange::Hold(mode) if !is_covered(name, *mode, &self.held) => {
                Some((name.clone(), *mode))
            }
            LockChange::Hold(_) | LockChange::Release => None,
        });
        holds.collect()
    }

    fn violated_rule(&self, changes: &[(LockName, LockChange)]) -> Option<&'static str> {
        let names: BTreeSet<&LockName> = changes.iter().map(|(name, _)| name).collect();
        if names.len() != changes.len() {
            return Some("NamedTwice");
        }
        let mut sorted = changes.to_vec();
        sorted.sort_by(|(left, _), (right, _)| left.cmp(right));
        let probe = Self { pending: Some((0, sorted)), ..self.clone() };
        probe.locks_to_acquire().iter().find_map(|(name, mode)| {
            let higher = |held: &&LockName| position(held) > position(name);
            let member = name.member != LockMember::Set && *name != lock("cluster/config");
            let set_held = member && self.held.contains_key(&LockName::set(name.level));
            if self.held.keys().any(|held| higher(&held)) {
                Some("OutOfOrder")
            } else if *mode == LockMode::Exclusive && set_held {
                Some("SetHeldShared")
            } else {
                None
            }
        })
    }
}

impl Reference {
    pub(super) fn held(&self, job: JobId) -> HeldLocks {
        self.jobs.get(&job).map(|job| job.held.clone()).unwrap_or_default()
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = JobId> {
        self.jobs.keys().copied()
    }

    pub(super) fn attempt(&self, job: JobId) -> JobAttempt {
        self.jobs.get(&job).map(|job| job.attempt).unwrap_or_default()
    }

    pub(super) fn waiting(&self) -> BTreeSet<JobId> {
        let waiting = self.jobs.iter().filter(|(_, job)| job.pending.is_some());
        waiting.map(|(id, _)| *id).collect()
    }

    pub(super) fn locks_to_acquire(&self, job: JobId) -> Vec<(LockName, LockMode)> {
        self.jobs.get(&job).map(Job::locks_to_acquire).unwrap_or_default()
    }

    pub(super) fn rank(&self, job: JobId) -> Option<Rank> {
        Some((self.jobs.get(&job)?.pending.as_ref()?.0, job))
    }

    /// Returns the jobs that hold a lock that conflicts with the job's request.
    pub(super) fn conflicting_holders(&self, job: JobId) -> BTreeSet<JobId> {
        let wants = self.locks_to_acquire(job);
        let holds = |held: &HeldLocks| {
            wants.iter().any(|want| {
                held.iter().any(|has| locks_conflict((&want.0, want.1), (has.0, *has.1)))
            })
        };
        let others = self.jobs.iter().filter(|(id, other)| **id != job && holds(&other.held));
        others.map(|(id, _)| *id).collect()
    }

    /// Whether `from` waits for a lock held by `to`, directly or transitively.
    pub(super) fn waits_for(&self, from: JobId, to: JobId) -> bool {
        let mut seen = BTreeSet::new();
        let mut next = vec![from];
        while let Some(job) = next.pop() {
            for holder in self.conflicting_holders(job) {
                if holder == to {
                    return true;
                }
                if seen.insert(holder) {
                    next.push(holder);
                }
            }
        }
        false
    }

    /// Returns the best rank among the job and all jobs that wait for it.
    pub(super) fn effective_rank(&self, job: JobId) -> Option<Rank> {
        let waiters = self.waiting().into_iter().filter(|other| self.waits_for(*other, job));
        waiters
            .chain([job])
            .filter_map(|other| self.rank(other))
            .min()
            .filter(|_| self.jobs.get(&job).is_some_and(|job| job.pending.is_some()))
    }

    /// Returns the conflicting waiters that are ahead of the job in the queue.
    pub(super) fn waiters_ahead(&self, job: JobId) -> BTreeSet<JobId> {
        let wants = self.locks_to_acquire(job);
        let rank = self.effective_rank(job);
        let blocks = |other: &JobId| {
            let others = self.locks_to_acquire(*other);
            self.effective_rank(*other) < rank
                && wants.iter().any(|want| {
                    others
                        .iter()
                        .any(|theirs| locks_conflict((&want.0, want.1), (&theirs.0, theirs.1)))
                })
        };
        self.waiting().into_iter().filter(|other| *other != job).filter(blocks).collect()
    }

    pub(super) fn step(&mut self, event: LockEvent) -> Vec<EffectSummary> {
        let mut out = Vec::new();
        match event {
            LockEvent::Acquire { job, attempt, priority, changes } => {
                if let Err(kind) = self.acquire(job, attempt, priority, changes, &mut out) {
                    out.push(EffectSummary::Refused(job, attempt, kind.into()));
                }
            }
            LockEvent::AcquireOpportunistic { job, attempt, at_least, names, mode } => {
                if let Err(kind) =
                    self.acquire_opportunistic(job, attempt, at_least, names, mode, &mut out)
                {
                    out.push(EffectSummary::Refused(job, attempt, kind.into()));
                }
            }
            LockEvent::Release { job } => self.remove(job, "Withdrawn", &mut out),
            LockEvent::Restore { job, attempt, held } => {
                if let Err(kind) = self.restore(job, attempt, held, &mut out) {
                    out.push(EffectSummary::Refused(job, attempt, kind.into()));
                }
            }
            LockEvent::ChangePriority { job, priority } => {
                if let Some(job) = self.jobs.get_mut(&job)
                    && let Some(pending) = &mut job.pending
                {
                    pending.0 = priority;
                }
            }
        }
        self.grant_unblocked(&mut out);
        self.jobs.retain(|_, job| !job.held.is_empty() || job.pending.is_some());
        out
    }

    fn grant_unblocked(&mut self, out: &mut Vec<EffectSummary>) {
        loop {
            let free = |id: &JobId| {
                self.conflicting_holders(*id).is_empty() && self.waiters_ahead(*id).is_empty()
            };
            let free = self.waiting().into_iter().filter(free);
            let Some(id) = free.min_by_key(|id| (self.effective_rank(*id), *id)) else { return };
            let job = self.jobs.get_mut(&id).expect("it waits");
            let (_, changes) = job.pending.take().expect("it waits");
            for (name, change) in changes {
                match change {
                    LockChange::Hold(mode) => job.held.insert(name, mode),
                    LockChange::Release => job.held.remove(&name),
                };
            }
            let held = job.held.clone().into_iter().collect();
            out.retain(|effect| *effect != EffectSummary::Waiting(id));
            out.push(EffectSummary::Granted(id, job.attempt, held));
        }
    }

    fn admit(
        &mut self,
        job: JobId,
        attempt: JobAttempt,
        out: &mut Vec<EffectSummary>,
    ) -> Result<(), &'static str> {
        if self.jobs.contains_key(&job) && self.attempt(job) > attempt {
            return Err("StaleAttempt");
        }
        if self.jobs.contains_key(&job) && self.attempt(job) < attempt {
            self.remove(job, "Superseded", out);
        }
        Ok(())
    }

    fn remove(&mut self, job: JobId, kind: &str, out: &mut Vec<EffectSummary>) {
        if let Some(Job { attempt, pending: Some(_), .. }) = self.jobs.remove(&job) {
            out.push(EffectSummary::Refused(job, attempt, kind.into()));
        }
    }

    fn acquire(
        &mut self,
        id: JobId,
        attempt: JobAttempt,
        priority: i8,
        changes: Vec<(LockName, LockChange)>,
        out: &mut Vec<EffectSummary>,
    ) -> Result<(), &'static str> {
        self.admit(id, attempt, out)?;
        let mut job = self.jobs.get(&id).cloned().unwrap_or_default();
        job.attempt = attempt;
        let releases = changes.iter().all(|(_, change)| *change == LockChange::Release);
        if job.pending.is_some() && !releases {
            return Err("RequestPending");
        }
        if let Some(rule) = job.violated_rule(&changes) {
            return Err(rule);
        }
        if job.pending.is_some() {
            out.push(EffectSummary::Refused(id, attempt, "Withdrawn".into()));
        }
        let before = self.jobs.insert(id, Job { pending: Some((priority, changes)), ..job });
        if self.waits_for(id, id) {
            match before {
                Some(job) => self.jobs.insert(id, job),
                None => self.jobs.remove(&id),
            };
            return Err("UpgradeContended");
        }
        out.push(EffectSummary::Waiting(id));
        Ok(())
    }

    fn acquire_opportunistic(
        &mut self,
        id: JobId,
        attempt: JobAttempt,
        at_least: usize,
        names: Vec<LockName>,
        mode: LockMode,
        out: &mut Vec<EffectSummary>,
    ) -> Result<(), &'static str> {
        self.admit(id, attempt, out)?;
        let mut job = self.jobs.get(&id).cloned().unwrap_or_default();
        job.attempt = attempt;
        let changes: Vec<_> =
            names.into_iter().map(|name| (name, LockChange::Hold(mode))).collect();
        if job.pending.is_some() {
            return Err("RequestPending");
        }
        if let Some(rule) = job.violated_rule(&changes) {
            return Err(rule);
        }
        job.pending = Some((0, changes));
        let mut free = job.locks_to_acquire();
        job.pending = None;
        free.retain(|want| {
            self.jobs.iter().filter(|(other, _)| **other != id).all(|(_, other)| {
                let wants = other.locks_to_acquire();
                let theirs = wants.iter().map(|(name, mode)| (name, *mode));
                let held = other.held.iter().map(|(name, mode)| (name, *mode));
                !theirs.chain(held).any(|has| locks_conflict((&want.0, want.1), has))
            })
        });
        if free.len() < at_least {
            return Err("TooFewFree");
        }
        job.held.extend(free);
        out.push(EffectSummary::Granted(id, attempt, job.held.clone().into_iter().collect()));
        self.jobs.insert(id, job);
        Ok(())
    }

    fn restore(
        &mut self,
        id: JobId,
        attempt: JobAttempt,
        held: Vec<(LockName, LockMode)>,
        out: &mut Vec<EffectSummary>,
    ) -> Result<(), &'static str> {
        if self.attempt(id) > attempt {
            return Err("StaleAttempt");
        }
        let n_named = held.len();
        let held: HeldLocks = held.into_iter().collect();
        if held.len() != n_named {
            return Err("NamedTwice");
        }
        let taken = self.jobs.iter().filter(|(other, _)| **other != id).any(|(_, other)| {
            let mut theirs = other.held.iter();
            theirs.any(|has| {
                held.iter().any(|mine| locks_conflict((mine.0, *mine.1), (has.0, *has.1)))
            })
        });
        if taken {
            return Err("RestoreConflict");
        }
        self.admit(id, attempt, out)?;
        self.remove(id, "Withdrawn", out);
        self.jobs.insert(id, Job { attempt, held, pending: None });
        Ok(())
    }
}

#[test]
fn errors_are_compared_by_kind() {
    let reason = LockError::OutOfOrder { name: lock("node/a"), highest: lock("node/b") };
    let effect = LockEffect::Refused { job: JobId(1), attempt: JobAttempt(1), reason };
    let kind = EffectSummary::Refused(JobId(1), JobAttempt(1), "OutOfOrder".into());
    assert_eq!(summarize(&effect), kind);
}
