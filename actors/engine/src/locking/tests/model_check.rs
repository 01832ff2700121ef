//! Model check of the lock table for deadlocks and mutual exclusion.
//!
//! It explores every interleaving of three scripted jobs over three locks, with upgrades, early
//! releases, cancellations and one takeover. A job's locks are written to its journal with each
//! side effect, and a release is journaled before the table learns of it. A takeover restores only
//! what the journals contain.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Checker, Model, Property};

use super::reference::locks_conflict;
use super::*;
use crate::locking::LockError;

/// One step of a job.
#[derive(Clone, Copy, Debug)]
enum ScriptStep {
    /// Requests lock changes.
    Request(&'static str),
    /// Performs a side effect under the held locks.
    Effect,
    /// Releases or downgrades locks, first in the journal and then in the table.
    Narrow(&'static str),
}
use ScriptStep::{Effect, Narrow, Request};

/// How often a refused job starts over. The bound makes every path finite.
const RESTARTS: u8 = 1;

type Locks = Vec<(LockName, LockMode)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Ready,
    Waiting,
    Refused,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Job {
    attempt: JobAttempt,
    phase: Phase,
    next: usize,
    /// The locks that the table has reported as granted.
    held: Locks,
    /// The script position and the locks with which the job resumes after a takeover.
    journal: (usize, Locks),
    restarts_left: u8,
    cancelled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    table: LockTable,
    jobs: Vec<Job>,
    took_over: bool,
    /// Whether a job was waiting when the takeover happened.
    took_over_waiting: bool,
    /// Describes an effect that the table must never produce.
    unexpected_effect: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Action {
    Run(usize),
    Cancel(usize),
    TakeOver,
    /// A message from the attempt before the takeover arrives late.
    Stale(usize),
}

struct LockModel {
    scripts: [(i8, &'static [ScriptStep]); 3],
}

impl LockModel {
    fn script(&self, index: usize) -> &'static [ScriptStep] {
        self.scripts[index].1
    }

    fn request(&self, state: &mut State, index: usize, changes: Vec<(LockName, LockChange)>) {
        let attempt = state.jobs[index].attempt;
        let priority = self.scripts[index].0;
        let event = LockEvent::Acquire { job: id(index), attempt, priority, changes };
        step(state, event);
    }

    /// Runs the next step in the script of job `index`.
    fn run_step(&self, state: &mut State, index: usize) {
        let job = &mut state.jobs[index];
        let next_step = self.script(index).get(job.next).copied();
        if job.phase == Phase::Refused || next_step.is_none() {
            let restart = job.phase == Phase::Refused && job.restarts_left > 0;
            job.restarts_left -= u8::from(restart);
            job.phase = if restart { Phase::Ready } else { Phase::Done };
            job.next = 0;
            job.held = Locks::new();
            job.journal = (0, Locks::new());
            return step(state, LockEvent::Release { job: id(index) });
        }
        match next_step {
            Some(Request(text)) => self.request(state, index, changes(text)),
            Some(Narrow(text)) => {
                let changes = changes(text);
                job.journal = (job.next, apply_changes(&job.held, &changes));
                self.request(state, index, changes);
            }
            Some(Effect) => {
                job.next += 1;
                job.journal = (job.next, job.held.clone());
            }
            None => {}
        }
    }

    fn cancel(&self, state: &mut State, index: usize) {
        self.request(state, index, Vec::new());
        let job = &mut state.jobs[index];
        job.next = self.script(index).len();
        job.cancelled = true;
    }
}

fn apply_changes(held: &Locks, changes: &[(LockName, LockChange)]) -> Locks {
    let mut after: BTreeMap<LockName, LockMode> = held.iter().cloned().collect();
    for (name, change) in changes {
        match change {
            LockChange::Hold(mode) => after.insert(name.clone(), *mode),
            LockChange::Release => after.remove(name),
        };
    }
    after.into_iter().collect()
}

fn id(index: usize) -> JobId {
    JobId(index as u64 + 1)
}

fn step(state: &mut State, event: LockEvent) {
    let effects = state.table.step(event);
    for effect in effects {
        match effect {
            LockEffect::Granted { job, attempt, held } => {
                let owner = state.jobs.get_mut(job.0 as usize - 1);
                match owner.filter(|owner| owner.attempt == attempt) {
                    Some(owner) => {
                        owner.phase = Phase::Ready;
                        owner.held = held;
                        owner.next += 1;
                    }
                    None => {
                        state.unexpected_effect = Some(format!("{attempt} of {job} is granted"));
                    }
                }
            }
            LockEffect::Waiting { job, .. } => {
                state.jobs[job.0 as usize - 1].phase = Phase::Waiting;
            }
            LockEffect::Refused { job, reason: LockError::UpgradeContended { .. }, .. } => {
                state.jobs[job.0 as usize - 1].phase = Phase::Refused;
            }
            LockEffect::Refused { reason: LockError::Withdrawn, .. } => {}
            LockEffect::Refused { job, reason, .. } => {
                state.unexpected_effect = Some(format!("{job} is refused: {reason}"));
            }
        }
    }
}

/// Simulates a new leader: an empty table, restored from the journals for new attempts of the jobs.
fn take_over(state: &mut State) {
    state.took_over = true;
    state.took_over_waiting = state.jobs.iter().any(|job| job.phase == Phase::Waiting);
    state.table = LockTable::default();
    for index in 0..state.jobs.len() {
        let job = &mut state.jobs[index];
        if job.phase == Phase::Done {
            continue;
        }
        job.attempt = job.attempt.next();
        job.phase = Phase::Ready;
        (job.next, job.held) = job.journal.clone();
        let attempt = job.attempt;
        let held = job.held.clone();
        step(state, LockEvent::Restore { job: id(index), attempt, held });
    }
}

/// Sends a request from an old attempt. The table must refuse it and stay unchanged.
fn send_stale_request(state: &mut State, index: usize) {
    let event = LockEvent::Acquire {
        job: id(index),
        attempt: JobAttempt(1),
        priority: 0,
        changes: changes("network/n=x"),
    };
    let before = state.table.clone();
    let effects = state.table.step(event);
    let refused =
        matches!(effects[..], [LockEffect::Refused { reason: LockError::StaleAttempt { .. }, .. }]);
    if !refused || state.table != before {
        state.unexpected_effect = Some(format!("a late message: {effects:?}"));
    }
}

impl Model for LockModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let job = Job {
            attempt: JobAttempt(1),
            phase: Phase::Ready,
            next: 0,
            held: Locks::new(),
            journal: (0, Locks::new()),
            restarts_left: RESTARTS,
            cancelled: false,
        };
        let jobs = vec![job; self.scripts.len()];
        let table = LockTable::default();
        vec![State {
            table,
            jobs,
            took_over: false,
            took_over_waiting: false,
            unexpected_effect: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (index, job) in state.jobs.iter().enumerate() {
            match job.phase {
                Phase::Ready | Phase::Refused => actions.push(Action::Run(index)),
                Phase::Waiting => actions.push(Action::Cancel(index)),
                Phase::Done => {}
            }
            // The table forgets jobs without locks. The lock actor rejects their late messages.
            if state.took_over && state.table.held(id(index)).next().is_some() {
                actions.push(Action::Stale(index));
            }
        }
        if !state.took_over && state.jobs.iter().any(|job| job.phase != Phase::Done) {
            actions.push(Action::TakeOver);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        match action {
            Action::Run(index) => self.run_step(&mut state, index),
            Action::Cancel(index) => self.cancel(&mut state, index),
            Action::TakeOver => take_over(&mut state),
            Action::Stale(index) => send_stale_request(&mut state, index),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("mutual exclusion", |_, state: &State| has_mutual_exclusion(state)),
            Property::always("grants match the table", |_, state: &State| {
                grants_match_table(state)
            }),
            Property::always("no deadlock", |_, state: &State| is_deadlock_free(state)),
            Property::always("no unexpected effect", |_, state: &State| {
                state.unexpected_effect.is_none()
            }),
            Property::always("nothing is left", |_, state: &State| {
                state.jobs.iter().any(|job| job.phase != Phase::Done)
                    || state.table == LockTable::default()
            }),
            Property::eventually("every job ends", |_, state: &State| {
                state.jobs.iter().all(|job| job.phase == Phase::Done)
            }),
            Property::sometimes("somebody is refused", |_, state: &State| {
                state.jobs.iter().any(|job| job.phase == Phase::Refused)
            }),
            Property::sometimes("somebody is cancelled", |_, state: &State| {
                state.jobs.iter().any(|job| job.cancelled && !job.held.is_empty())
            }),
            Property::sometimes("a takeover meets a waiting job", |_, state: &State| {
                state.took_over_waiting
            }),
            Property::sometimes("two jobs wait", |_, state: &State| {
                state.jobs.iter().filter(|job| job.phase == Phase::Waiting).count() == 2
            }),
        ]
    }
}

/// Whether the wait-for graph is acyclic, so that every path ends at a job that can run.
fn is_deadlock_free(state: &State) -> bool {
    let ids = (0..state.jobs.len()).map(id);
    let mut left: BTreeSet<JobId> = ids.filter(|job| state.table.is_waiting(*job)).collect();
    let phases = (0..).zip(&state.jobs);
    let waiting = phases.filter(|(_, job)| job.phase == Phase::Waiting);
    if left != waiting.map(|(index, _)| id(index)).collect() {
        return false;
    }
    while let Some(job) = left.iter().copied().find(|job| {
        let blockers = state.table.blockers(*job);
        !blockers.is_empty() && blockers.is_disjoint(&left)
    }) {
        left.remove(&job);
    }
    left.is_empty()
}

fn has_mutual_exclusion(state: &State) -> bool {
    let held: Vec<Locks> = (0..state.jobs.len()).map(|index| table_held(state, index)).collect();
    held.iter().enumerate().all(|(index, locks)| {
        locks.iter().all(|ours| {
            let mut others = held[index + 1..].iter().flatten();
            !others.any(|theirs| locks_conflict((&ours.0, ours.1), (&theirs.0, theirs.1)))
        })
    })
}

fn grants_match_table(state: &State) -> bool {
    state.jobs.iter().enumerate().all(|(index, job)| job.held == table_held(state, index))
}

fn table_held(state: &State, index: usize) -> Locks {
    state.table.held(id(index)).map(|(name, mode)| (name.clone(), mode)).collect()
}

fn check(scripts: [(i8, &'static [ScriptStep]); 3]) {
    let checker = LockModel { scripts }.checker().spawn_bfs().join();
    checker.assert_properties();
    let states = checker.unique_state_count();
    assert!(states > 1_000, "only {states} states: the scripts hardly contend");
}

// covers: L10 L13 L15 L16 L24 L71 L75 L76
#[test]
fn members_of_two_levels() {
    check([
        (
            0,
            &[
                Request("instance/i=x"),
                Effect,
                Request("node/a=s node/b=s"),
                Effect,
                Request("node/b=x"),
                Effect,
                Narrow("node/a=-"),
            ],
        ),
        (0, &[Request("node/a=s"), Request("node/b=s"), Effect, Request("node/b=x"), Effect]),
        (
            -1,
            &[
                Request("instance/i=s node/a=x"),
                Effect,
                Narrow("instance/i=-"),
                Request("node/b=x"),
            ],
        ),
    ]);
}

// covers: L12 L14 L15 L16 L24 L71 L75 L76
#[test]
fn a_set_and_its_members() {
    check([
        (
            0,
            &[
                Request("node/[lockset]=s"),
                Effect,
                Request("node/[lockset]=x"),
                Effect,
                Narrow("node/a=x node/[lockset]=-"),
                Effect,
            ],
        ),
        (0, &[Request("node/a=s"), Effect, Request("node/a=x"), Effect, Request("node/b=x")]),
        (-1, &[Request("node/b=s"), Effect, Request("node/b=x")]),
    ]);
}

// covers: L15 L16 L24 L71 L73 L75
#[test]
fn three_jobs_upgrade_and_downgrade_one_lock() {
    check([
        (0, &[Request("node/a=s"), Request("node/a=x"), Effect, Narrow("node/a=s")]),
        (0, &[Request("node/a=s"), Request("node/a=x"), Effect, Request("node/b=x")]),
        (1, &[Request("instance/i=x node/a=s"), Effect, Request("node/a=x")]),
    ]);
}

/// The caller must journal releases and downgrades first. If it does not, a takeover finds two
/// conflicting owners, and the table reports the conflict instead of restoring both.
// covers: L22 L75
#[test]
fn a_downgrade_missing_from_the_journal_is_detected() {
    let scripts: [(i8, &'static [ScriptStep]); 3] = [
        (0, &[Request("node/a=x"), Effect, Request("node/a=s")]),
        (0, &[Request("node/a=s"), Effect]),
        (0, &[]),
    ];
    let checker = LockModel { scripts }.checker().spawn_bfs().join();
    checker.assert_any_discovery("no unexpected effect");
    let path = checker.discovery("no unexpected effect").expect("just asserted");
    let unexpected = path.last_state().unexpected_effect.clone().expect("an unexpected effect");
    assert!(unexpected.contains("cannot be restored"), "{unexpected}");
    assert!(checker.discovery("mutual exclusion").is_none());
}
