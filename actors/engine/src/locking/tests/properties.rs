//! Property tests: invariants of the lock table after any sequence of events, valid or not.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;

use super::reference::{EffectSummary, HeldLocks, Reference, locks_conflict, summarize};
use super::*;

const JOBS: u64 = 6;
const EVENTS: usize = 60;
const CASES: u32 = 400;

/// The locks and jobs from which events are generated.
#[derive(Clone, Copy)]
struct Universe {
    locks: &'static [&'static str],
    n_jobs: u64,
    n_changes_max: usize,
}

/// The configuration lock and two lock levels, each with single locks and the `[lockset]` lock that
/// covers the whole level. That is enough for every kind of conflict.
const WIDE: Universe = Universe {
    locks: &[
        "cluster/config",
        "instance/[lockset]",
        "instance/a",
        "instance/b",
        "node/[lockset]",
        "node/a",
        "node/b",
        "node/c",
    ],
    n_jobs: JOBS,
    n_changes_max: 3,
};

/// So few locks that jobs contend all the time and their upgrades collide.
const NARROW: Universe =
    Universe { locks: &["node/[lockset]", "node/a", "node/b"], n_jobs: 3, n_changes_max: 1 };

fn any_lock(universe: Universe) -> impl Strategy<Value = LockName> {
    (0..universe.locks.len()).prop_map(move |index| lock(universe.locks[index]))
}

fn any_mode() -> impl Strategy<Value = LockMode> {
    prop_oneof![3 => Just(LockMode::Shared), 2 => Just(LockMode::Exclusive)]
}

fn any_change() -> impl Strategy<Value = LockChange> {
    prop_oneof![5 => any_mode().prop_map(LockChange::Hold), 1 => Just(LockChange::Release)]
}

/// Mostly the first attempt, so that jobs live long enough to contend.
fn any_attempt() -> impl Strategy<Value = JobAttempt> {
    prop_oneof![30 => Just(JobAttempt(1)), 1 => Just(JobAttempt(2))]
}

/// Uses both universes, because they have exposed different bugs.
fn any_events() -> impl Strategy<Value = Vec<LockEvent>> {
    prop_oneof![vec(any_event(WIDE), 1..EVENTS), vec(any_event(NARROW), 1..EVENTS)]
}

fn any_event(universe: Universe) -> impl Strategy<Value = LockEvent> {
    let job = move || (1..=universe.n_jobs).prop_map(JobId);
    let any_lock = move || any_lock(universe);
    let any_changes = vec((any_lock(), any_change()), 1..=universe.n_changes_max);
    let priority = || -1_i8..=1;
    prop_oneof![
        16 => (job(), any_attempt(), priority(), any_changes)
            .prop_map(|(job, attempt, priority, changes)| {
                LockEvent::Acquire { job, attempt, priority, changes }
            }),
        1 => (job(), any_lock()).prop_map(|(job, name)| LockEvent::Acquire {
            job,
            attempt: JobAttempt(1),
            priority: 0,
            changes: vec![(name, LockChange::Release)],
        }),
        1 => (job(), any_attempt(), 0..3_usize, vec(any_lock(), 1..4), any_mode()).prop_map(
            |(job, attempt, at_least, names, mode)| {
                LockEvent::AcquireOpportunistic { job, attempt, at_least, names, mode }
            }
        ),
        3 => job().prop_map(|job| LockEvent::Release { job }),
        1 => (job(), any_attempt(), vec((any_lock(), any_mode()), 0..3))
            .prop_map(|(job, attempt, held)| LockEvent::Restore { job, attempt, held }),
        2 => (job(), priority())
            .prop_map(|(job, priority)| LockEvent::ChangePriority { job, priority }),
    ]
}

fn settings() -> ProptestConfig {
    ProptestConfig { cases: CASES, failure_persistence: None, ..ProptestConfig::default() }
}

/// The real table, the reference model, and the requests that have no answer yet.
#[derive(Default)]
struct TablePair {
    table: LockTable,
    reference: Reference,
    unanswered: BTreeMap<(JobId, JobAttempt), usize>,
}

impl TablePair {
    fn held(&self, job: JobId) -> HeldLocks {
        self.table.held(job).map(|(name, mode)| (name.clone(), mode)).collect()
    }

    /// Applies the event to both tables, which must produce the same effects and state.
    fn step(&mut self, event: &LockEvent) -> Vec<LockEffect> {
        let effects = self.table.step(event.clone());
        let mut actual: Vec<EffectSummary> = effects.iter().map(summarize).collect();
        let mut expected = self.reference.step(event.clone());
        actual.sort();
        expected.sort();
        assert_eq!(actual, expected, "effects of {event:?}");
        for job in (1..=JOBS).map(JobId) {
            assert_eq!(self.held(job), self.reference.held(job), "what {job} has after {event:?}");
            let waits = self.reference.waiting().contains(&job);
            assert_eq!(self.table.is_waiting(job), waits, "whether {job} waits after {event:?}");
        }
        effects
    }

    /// Checks that every waiter has blockers, and that only real blockers are reported.
    fn check_blockers(&self) {
        for job in (1..=JOBS).map(JobId) {
            let blockers = self.table.blockers(job);
            let holders = self.reference.conflicting_holders(job);
            let possible: BTreeSet<JobId> = &holders | &self.reference.waiters_ahead(job);
            assert_eq!(blockers.is_empty(), !self.table.is_waiting(job));
            assert!(blockers.is_superset(&holders), "all holders that block {job} are reported");
            assert!(blockers.is_subset(&possible), "only jobs that block {job} are reported");
        }
    }

    fn check_exclusion(&self) {
        for job in (1..=JOBS).map(JobId) {
            for other in (job.0 + 1..=JOBS).map(JobId) {
                let our_locks = self.held(job);
                let their_locks = self.held(other);
                let clash = our_locks.iter().find(|ours| {
                    their_locks
                        .iter()
                        .any(|theirs| locks_conflict((ours.0, *ours.1), (theirs.0, *theirs.1)))
                });
                assert_eq!(clash, None, "two jobs hold locks in conflict");
            }
        }
    }

    /// Checks that the wait-for graph is acyclic.
    fn check_no_deadlock(&self) {
        let mut left = self.reference.waiting();
        while !left.is_empty() {
            let blockers = |job: JobId| {
                &self.reference.conflicting_holders(job) | &self.reference.waiters_ahead(job)
            };
            let next = left.iter().copied().find(|job| blockers(*job).is_disjoint(&left));
            let next = next.unwrap_or_else(|| panic!("{left:?} wait for each other"));
            left.remove(&next);
        }
    }

    /// Checks that no job waits for a lock below one that it holds.
    fn check_order(&self) {
        let position = |name: &LockName| (*name == lock("cluster/config"), name.clone());
        for job in self.reference.waiting() {
            let highest = self.held(job).keys().map(position).max();
            let lowest =
                self.reference.locks_to_acquire(job).iter().map(|(name, _)| position(name)).min();
            assert!(highest.is_none() || lowest >= highest, "{job} waits out of order");
        }
    }

    fn check_rows(&self) {
        let mut owners = BTreeSet::new();
        let mut pending = BTreeSet::new();
        for row in self.table.rows() {
            assert!(row.mode.is_some() || !row.pending.is_empty(), "a row for an unused lock");
            owners.extend(row.owners.iter().map(|job| (row.name.clone(), *job, row.mode)));
            pending.extend(row.pending.iter().flat_map(|(mode, jobs)| {
                jobs.iter().map(|job| (row.name.clone(), *job, *mode)).collect::<Vec<_>>()
            }));
        }
        let jobs = || (1..=JOBS).map(JobId);
        let held = jobs().flat_map(|job| {
            self.held(job).into_iter().map(move |(name, mode)| (name, job, Some(mode)))
        });
        assert_eq!(owners, held.collect());
        let wanted = jobs().flat_map(|job| {
            self.reference
                .locks_to_acquire(job)
                .into_iter()
                .map(move |(name, mode)| (name, job, mode))
        });
        assert_eq!(pending, wanted.collect());
    }

    /// Checks that each request is answered once, and that it is pending until then.
    fn check_answers(&mut self, event: &LockEvent, effects: &[LockEffect]) {
        if let LockEvent::Acquire { job, attempt, .. }
        | LockEvent::AcquireOpportunistic { job, attempt, .. }
        | LockEvent::Restore { job, attempt, .. } = event
        {
            *self.unanswered.entry((*job, *attempt)).or_insert(0) += 1;
        }
        let mut refused = false;
        for effect in effects {
            let answered = match effect {
                LockEffect::Granted { job, attempt, .. } => (*job, *attempt),
                LockEffect::Refused { job, attempt, reason } => {
                    refused |= !reason.answers_earlier_request();
                    (*job, *attempt)
                }
                LockEffect::Waiting { .. } => continue,
            };
            let count = self.unanswered.get_mut(&answered).expect("an answer to a request");
            *count = count.checked_sub(1).expect("one answer to each request");
        }
        if let LockEvent::Restore { job, attempt, .. } = event
            && !refused
        {
            *self.unanswered.entry((*job, *attempt)).or_insert(1) -= 1;
        }
        self.unanswered.retain(|_, count| *count > 0);
        let waiting = self.reference.waiting().into_iter();
        let waiting = waiting.map(|job| ((job, self.reference.attempt(job)), 1));
        assert_eq!(self.unanswered, waiting.collect(), "requests without an answer");
    }
}

/// Checks that a job overtakes a waiter only if it has a better priority, or if it blocks,
/// directly or transitively, a job whose priority is at least as good as the waiter's.
fn check_overtaking(
    before: &Reference,
    pair: &TablePair,
    event: &LockEvent,
    effects: &[LockEffect],
) {
    let after = &pair.reference;
    for effect in effects {
        let LockEffect::Granted { job, held, .. } = effect else { continue };
        let own_rank = match event {
            LockEvent::Acquire { job: requester, priority, .. } if requester == job => {
                Some((*priority, *job))
            }
            LockEvent::ChangePriority { job: requester, priority } if requester == job => {
                Some((*priority, *job))
            }
            _ => before.rank(*job),
        };
        let held_before = before.held(*job);
        let acquired = held.iter().filter(|(name, mode)| held_before.get(name) < Some(mode));
        for (name, mode) in acquired {
            for overtaken in after.waiting().intersection(&before.waiting()) {
                let wants = after.locks_to_acquire(*overtaken);
                let conflicts =
                    wants.iter().any(|want| locks_conflict((&want.0, want.1), (name, *mode)));
                if !conflicts || before.conflicting_holders(*overtaken).contains(job) {
                    continue;
                }
                let rank = after.rank(*overtaken);
                let inherits = |state: &Reference| {
                    let waiting = state.waiting().into_iter();
                    let mut urgent = waiting.filter(|other| state.rank(*other) <= rank);
                    urgent.any(|other| state.waits_for(other, *job))
                };
                let outranks = own_rank.is_some_and(|own_rank| Some(own_rank) < rank);
                assert!(
                    outranks || inherits(before) || inherits(after),
                    "{job} passed {overtaken}: {event:?}"
                );
            }
        }
    }
}

/// Checks that requests are atomic: a job's locks change only through a grant or its own event.
fn check_atomicity(
    before: &Reference,
    pair: &TablePair,
    event: &LockEvent,
    effects: &[LockEffect],
) {
    for job in (1..=JOBS).map(JobId) {
        let held_before = before.held(job);
        let held_after = pair.held(job);
        let granted = effects.iter().rev().find_map(|effect| match effect {
            LockEffect::Granted { job: grantee, held, .. } if *grantee == job => Some(held.clone()),
            _ => None,
        });
        let sender = match event {
            LockEvent::Acquire { job, attempt, .. }
            | LockEvent::AcquireOpportunistic { job, attempt, .. }
            | LockEvent::Restore { job, attempt, .. } => Some((*job, Some(*attempt))),
            LockEvent::Release { job } => Some((*job, None)),
            LockEvent::ChangePriority { .. } => None,
        };
        match granted {
            Some(held) => assert_eq!(held.into_iter().collect::<HeldLocks>(), held_after),
            // The job dropped its own locks through a release, a restore or a newer attempt.
            None if sender.is_some_and(|(sender_job, attempt)| {
                let newer = attempt.is_none_or(|attempt| attempt > before.attempt(job));
                sender_job == job && (newer || matches!(event, LockEvent::Restore { .. }))
            }) => {}
            None => assert_eq!(held_before, held_after, "{job} has something else after {event:?}"),
        }
    }
}

proptest! {
    #![proptest_config(settings())]

    // covers: L10 L12 L13 L16 L17 L18 L21 L23 L24 L70 L71 L73
    #[test]
    fn any_sequence_of_events_keeps_the_rules(events in any_events()) {
        let mut pair = TablePair::default();
        for event in &events {
            let before = pair.reference.clone();
            let effects = pair.step(event);
            pair.check_exclusion();
            pair.check_blockers();
            pair.check_no_deadlock();
            pair.check_rows();
            pair.check_order();
            pair.check_answers(event, &effects);
            check_overtaking(&before, &pair, event, &effects);
            check_atomicity(&before, &pair, event, &effects);
        }
    }

    // covers: L16 L24 L73
    #[test]
    fn every_waiter_is_granted_once_running_jobs_end(events in any_events()) {
        let mut pair = TablePair::default();
        for event in &events {
            pair.step(event);
        }
        // Each round ends all running jobs, which must unblock at least one waiter.
        for _ in 0..=JOBS {
            let waiting = pair.reference.waiting();
            let jobs: BTreeSet<JobId> = pair.reference.jobs().collect();
            for job in jobs.difference(&waiting).copied() {
                pair.step(&LockEvent::Release { job });
            }
            let later = pair.reference.waiting();
            prop_assert!(later.is_empty() || later.len() < waiting.len());
        }
        prop_assert_eq!(&pair.table, &LockTable::default());
    }

    // covers: L22
    #[test]
    fn a_new_leader_accepts_restored_locks_and_repeated_requests(
        events in any_events(),
    ) {
        let mut old = TablePair::default();
        for event in &events {
            old.step(event);
        }
        let mut new = TablePair::default();
        for job in old.reference.jobs() {
            let attempt = old.reference.attempt(job);
            let held = old.held(job);
            let held = held.into_iter().collect();
            prop_assert_eq!(new.step(&LockEvent::Restore { job, attempt, held }), []);
            prop_assert_eq!(new.held(job), old.held(job));
        }
        for job in old.reference.waiting() {
            let changes = old.reference.locks_to_acquire(job).into_iter();
            let changes = changes.map(|(name, mode)| (name, LockChange::Hold(mode))).collect();
            let priority = old.reference.rank(job).expect("it waits").0;
            let attempt = old.reference.attempt(job);
            let effects = new.step(&LockEvent::Acquire { job, attempt, priority, changes });
            // A job that was blocked only by other waiters may now be granted ahead of them.
            let accepted =
                effects.iter().all(|effect| !matches!(effect, LockEffect::Refused { .. }));
            prop_assert!(accepted, "reordering requests makes none of them invalid: {effects:?}");
            let holders = old.reference.conflicting_holders(job);
            prop_assert!(holders.is_empty() || new.table.is_waiting(job));
        }
        new.check_exclusion();
        new.check_no_deadlock();
    }
}
