//! Model checks all interleavings of three jobs on three locks, with upgrades, early releases, a
//! rollback, one cancel and one takeover.
//!
//! The checker runs the production code: the job machines, the lock table and the cluster state.
//! The model only delivers messages. Each message from a job actor and each answer from the lock
//! actor is a separate action. A job's own decisions happen immediately, and so do the answers of
//! the log and the nodes: only a takeover could come between such an answer and the job's next
//! message, and it would lose both.
//!
//! A takeover loses everything but the log. The new leader restores its lock table from the log and
//! restarts every job. Messages that the old leader's actors were sending (a node call, a log entry
//! or a lock request) stay in flight and arrive at any later time, or never. They are rejected
//! because of their fencing tokens: the master term and the attempt.
//!
//! A check that finds nothing proves little, so `guards` repeats it with one safeguard removed at a
//! time and expects a violation.

mod guards;
mod late;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::hash::{Hash, Hasher};

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, MasterTerm};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{Direction, Step, StepId, StepResult};
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest, TestDelay};
use gantry_model::rpc::calls::CallOutcome;
use gantry_model::rpc::facts::Facts;
use gantry_model::units::Timestamp;
use guards::{Guard, premature_release};
use late::LateMessage;
use stateright::{Checker, Model, Property};

use super::super::{CallEnd, JobEffect, JobEvent, JobMachine, LockStage, NextStep};
use super::script::create;
use crate::locking::{LockEffect, LockEvent, LockTable};
use crate::state::tests::sample::{Log, node_id, plan};
use crate::state::{Applied, ClusterState, Command, Entry, JobEntry, JobFact};

const N_JOBS: usize = 3;
const NOW: Timestamp = Timestamp(9_000);

/// The minimum number of states for a meaningful check; the real number is far higher.
const STATES_MIN: usize = 10_000;

fn lock(number: u8) -> LockName {
    LockName::node(node_id(number))
}

/// The names of the invariants.
const NO_TWO_OWNERS: &str = "no lock has two owners";
const EFFECTS_IN_ORDER: &str = "no effect is out of turn";
const ALL_END: &str = "whoever cannot go on has ended";
const INVARIANTS: [&str; 3] = [NO_TWO_OWNERS, EFFECTS_IN_ORDER, ALL_END];

/// The locks of each job, stage by stage. Two jobs upgrade the same lock.
fn lock_stage(job: usize, stage: u32) -> LockStage {
    let shared = LockChange::Hold(LockMode::Shared);
    let exclusive = LockChange::Hold(LockMode::Exclusive);
    let changes = match (job, stage) {
        (0 | 1, 0) => vec![(lock(1), shared)],
        (0, _) => vec![(lock(1), exclusive), (lock(2), exclusive)],
        (1, _) => vec![(lock(1), exclusive), (lock(3), exclusive)],
        _ => vec![(lock(2), exclusive), (lock(3), exclusive)],
    };
    LockStage { changes, last: job == 2 || stage > 0 }
}

/// The steps of each job. The first job's second step fails after releasing a lock.
fn job_steps(job: usize) -> Vec<Step> {
    let keeps = match job {
        0 => vec![(lock(2), LockMode::Exclusive)],
        1 => vec![(lock(1), LockMode::Shared), (lock(3), LockMode::Exclusive)],
        _ => vec![(lock(2), LockMode::Shared)],
    };
    let first = Step { log_message: None, ..create(u32::try_from(job * 2).expect("small")) };
    let second = Step { log_message: None, ..create(u32::try_from(job * 2 + 1).expect("small")) };
    vec![first, Step { keeps: Some(keeps), ..second }]
}

/// The locks that a step needs when it takes effect. An undo needs none, as it only touches what
/// the job itself has created.
fn required_locks(step: StepId, job: usize) -> Vec<(LockName, LockMode)> {
    match (step.direction, step.seq, job) {
        (Direction::Undo, ..) => vec![],
        (_, 0, 0) => vec![(lock(1), LockMode::Exclusive), (lock(2), LockMode::Exclusive)],
        (_, 0, 1) => vec![(lock(1), LockMode::Exclusive), (lock(3), LockMode::Exclusive)],
        (_, 0, _) => vec![(lock(2), LockMode::Exclusive), (lock(3), LockMode::Exclusive)],
        (_, _, 0) => vec![(lock(2), LockMode::Exclusive)],
        (_, _, 1) => vec![(lock(1), LockMode::Shared), (lock(3), LockMode::Exclusive)],
        _ => vec![(lock(2), LockMode::Shared)],
    }
}

/// A job actor with its outgoing and incoming messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Actor {
    machine: Option<JobMachine>,
    outbox: VecDeque<JobEffect>,
    inbox: VecDeque<JobEvent>,
    /// Whether the log has a cancel that the actor has not received yet.
    has_pending_cancel: bool,
}

#[derive(Clone, Debug)]
struct ModelState {
    /// The safeguard that is disabled, if any.
    disabled_guard: Option<Guard>,
    log: ClusterState,
    table: LockTable,
    actors: Vec<Actor>,
    /// Messages from the old leader that are still in flight.
    late: Vec<LateMessage>,
    /// The old leader's master term.
    first_term: MasterTerm,
    /// Whether the nodes know the new master term.
    fenced: bool,
    taken_over: bool,
    canceled: bool,
    /// How often each step had its effect.
    effects: BTreeMap<StepId, u8>,
    violation: Option<String>,
}

impl ModelState {
    /// The parts of the state that affect its future. Revisions and terms are left out, as they
    /// only increase.
    fn state_key(&self) -> impl Hash + PartialEq + '_ {
        let jobs: Vec<_> = self.log.jobs.values().map(|job| job.as_ref()).collect();
        let locks: Vec<_> = self.log.locks.iter().map(|(job, held)| (job, held.as_ref())).collect();
        let flags = (self.fenced, self.taken_over, self.canceled);
        (jobs, locks, &self.table, &self.actors, &self.late, flags, &self.effects, &self.violation)
    }
}

impl Hash for ModelState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.state_key().hash(hasher);
    }
}

impl PartialEq for ModelState {
    fn eq(&self, other: &Self) -> bool {
        // The opaque values of `state_key` cannot be compared, so compare its parts one by one.
        self.log.jobs == other.log.jobs
            && self.log.locks == other.log.locks
            && self.table == other.table
            && self.actors == other.actors
            && self.late == other.late
            && (self.fenced, self.taken_over, self.canceled)
                == (other.fenced, other.taken_over, other.canceled)
            && self.effects == other.effects
            && self.violation == other.violation
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Action {
    /// Delivers the job's next outgoing message.
    Send(usize),
    /// Delivers the next answer to the job.
    Receive(usize),
    /// Commits a cancel of the job.
    Cancel(usize),
    /// Tells the job actor about the cancel.
    NotifyCancel(usize),
    /// A message of the old leader arrives.
    Late(usize),
    /// The leader dies and another takes over. The given job's next message stays in flight; with
    /// `None`, the calls of all jobs do.
    TakeOver(Option<usize>),
}

fn id(job: usize) -> JobId {
    JobId(job as u64 + 1)
}

fn index(job: JobId) -> usize {
    usize::try_from(job.0).expect("small") - 1
}

impl ModelState {
    fn new(disabled_guard: Option<Guard>) -> Self {
        let mut log = Log::new();
        for _ in 0..N_JOBS {
            log.submit(NewJob { ops: vec![OpRequest::from(TestDelay::default())] });
        }
        let mut state = Self {
            disabled_guard,
            first_term: log.state.term,
            log: log.state,
            table: LockTable::default(),
            actors: vec![Actor::default(); N_JOBS],
            late: Vec::new(),
            fenced: false,
            taken_over: false,
            canceled: false,
            effects: BTreeMap::new(),
            violation: None,
        };
        for job in 0..N_JOBS {
            state.start_actor(job);
        }
        state
    }

    fn apply(&mut self, command: Command) -> Applied {
        self.log.apply(self.log.revision.next(), &Entry { at: NOW, command })
    }

    fn record_violation(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    /// Creates a job's actor from the log.
    fn start_actor(&mut self, job: usize) {
        self.actors[job] = Actor::default();
        let record = self.log.jobs.get(&id(job)).expect("submitted").clone();
        let held = self.log.locks.get(&id(job)).map(|held| held.to_vec()).unwrap_or_default();
        let restore =
            LockEvent::Restore { job: id(job), attempt: record.attempt, held: held.clone() };
        let effects = self.table.step(restore);
        self.queue_lock_answers(effects, None);
        if !record.status().is_final() {
            self.actors[job].machine = Some(JobMachine::new(&record, held));
            self.feed(job, JobEvent::Start);
        }
    }

    /// Feeds an event to a machine. Requests to the logical unit are answered immediately.
    fn feed(&mut self, job: usize, event: JobEvent) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let Some(machine) = &mut self.actors[job].machine else { return };
            let effects = machine.step(event, NOW);
            let n_steps = machine.steps().len();
            for effect in effects {
                if self.disabled_guard == Some(Guard::ReleaseAfterCommit) {
                    self.actors[job].outbox.extend(premature_release(&effect));
                }
                match effect {
                    JobEffect::DeclareLocks { stage, .. } => {
                        events.push_back(JobEvent::LocksDeclared(Ok(lock_stage(job, stage))));
                    }
                    JobEffect::DeclareFacts { .. } => {
                        events.push_back(JobEvent::FactsDeclared(Ok(Vec::new())));
                    }
                    JobEffect::Gather(_) => events.push_back(JobEvent::Gathered(Facts::default())),
                    JobEffect::Check { .. } => events.push_back(JobEvent::Checked(Ok(plan()))),
                    JobEffect::Decide { .. } => {
                        let next = match job_steps(job).into_iter().nth(n_steps) {
                            Some(step) => NextStep::Step(Box::new(step)),
                            None => NextStep::Finish(serde_json::Value::Null),
                        };
                        events.push_back(JobEvent::Next(Ok(next)));
                    }
                    JobEffect::Replay { .. } => events.push_back(JobEvent::Replayed(Ok(()))),
                    JobEffect::Wait(_) => events.push_back(JobEvent::Elapsed),
                    JobEffect::SetWaitReason(_) => {}
                    other => self.actors[job].outbox.push_back(other),
                }
            }
        }
    }

    /// Queues the lock actor's answers, except for the job `silent`, which has only released locks.
    fn queue_lock_answers(&mut self, effects: Vec<LockEffect>, silent: Option<usize>) {
        for effect in effects {
            let (job, event) = match effect {
                LockEffect::Granted { job, held, .. } => (index(job), JobEvent::Locks(Ok(held))),
                LockEffect::Refused { job, reason, .. } => {
                    (index(job), JobEvent::Locks(Err(reason.to_fault())))
                }
                LockEffect::Waiting { .. } => continue,
            };
            if silent != Some(job) {
                self.actors[job].inbox.push_back(event);
            }
        }
    }

    fn attempt(&self, job: usize) -> JobAttempt {
        self.log.jobs.get(&id(job)).expect("submitted").attempt
    }

    fn send(&mut self, job: usize) {
        let Some(effect) = self.actors[job].outbox.pop_front() else { return };
        let attempt = self.attempt(job);
        match effect {
            JobEffect::Acquire { changes, priority } => {
                let request = LockEvent::Acquire { job: id(job), attempt, priority, changes };
                let effects = self.table.step(request);
                self.queue_lock_answers(effects, None);
            }
            JobEffect::ReleaseEarly(changes) => {
                let request = LockEvent::Acquire { job: id(job), attempt, priority: 0, changes };
                let effects = self.table.step(request);
                self.queue_lock_answers(effects, Some(job));
            }
            JobEffect::Release => {
                let effects = self.table.step(LockEvent::Release { job: id(job) });
                self.queue_lock_answers(effects, Some(job));
            }
            JobEffect::Commit(facts) => {
                let committed = self.commit(job, self.log.term, attempt, facts);
                self.feed(job, JobEvent::Committed(committed));
            }
            JobEffect::Call { step, .. } => {
                // The nodes learn the new master term from its first call.
                self.fenced |= self.taken_over;
                let end = self.execute_call(step);
                self.feed(job, JobEvent::CallEnded(end));
            }
            JobEffect::InstallTerm { step, .. } => {
                self.fenced = true;
                let known = self.effects.contains_key(&step).then(|| step_result(step));
                self.feed(job, JobEvent::TermInstalled(Ok(known)));
            }
            JobEffect::Ended => self.actors[job].machine = None,
            JobEffect::Abandon(_) => {
                let term = self.log.term;
                self.apply(Command::RestartJob { term, job: id(job) });
                self.start_actor(job);
            }
            other => self.record_violation(format!("job {job} wants {other:?}")),
        }
    }

    fn commit(
        &mut self,
        job: usize,
        term: MasterTerm,
        attempt: JobAttempt,
        facts: Vec<JobFact>,
    ) -> Result<(), Fault> {
        let entry = JobEntry { term, job: id(job), attempt, facts };
        match self.apply(Command::Job(Box::new(entry))) {
            Applied::Refused(fault) => Err(fault),
            _ => Ok(()),
        }
    }

    /// Delivers a call to its node, which does not repeat a step that it has already executed.
    fn execute_call(&mut self, step: StepId) -> CallEnd {
        if !self.effects.contains_key(&step) {
            self.check_effect(step);
            self.effects.insert(step, 1);
        }
        match step_result(step) {
            StepResult::Done(outcome) => CallEnd::Done(outcome),
            StepResult::Failed(fault) => CallEnd::Failed(fault),
        }
    }

    /// Checks that the job is unfinished and holds the needed locks, and that the step is logged.
    fn check_effect(&mut self, step: StepId) {
        let job = index(step.job);
        let record = self.log.jobs.get(&step.job).expect("submitted");
        let op = &record.ops[0];
        let begun = op.steps.get(step.seq as usize).is_some();
        let is_rolling_back = op.rolling_back.is_some();
        let is_right_direction = is_rolling_back == (step.direction == Direction::Undo);
        let has_ended = record.status().is_final();
        let held = self.log.locks.get(&step.job).map(|held| held.to_vec()).unwrap_or_default();
        let missing = required_locks(step, job).into_iter().find(|(name, mode)| {
            !held.iter().any(|(held, held_mode)| held == name && held_mode >= mode)
        });
        if has_ended || !begun || !is_right_direction || missing.is_some() {
            self.record_violation(format!("step {step} acts out of turn, or without {missing:?}"));
        }
        let reversed = StepId { direction: Direction::Undo, ..step };
        if step.direction == Direction::Forward && self.effects.contains_key(&reversed) {
            self.record_violation(format!("step {step} acts after it was rolled back"));
        }
    }

    fn take_over(&mut self, sender: Option<usize>) {
        self.taken_over = true;
        self.late = self.in_flight_messages(sender);
        self.apply(Command::TakeOver { node: node_id(1) });
        self.table = LockTable::default();
        // Restore all locks first and then restart the jobs, as the lock and cluster actors do.
        let held: Vec<_> = self.log.locks.iter().map(|(job, held)| (*job, held.to_vec())).collect();
        for (job, held) in held {
            let attempt = self.attempt(index(job));
            let effects = self.table.step(LockEvent::Restore { job, attempt, held });
            if !effects.is_empty() {
                self.record_violation(format!(
                    "the locks of job {job} cannot be restored: {effects:?}"
                ));
            }
        }
        for job in 0..N_JOBS {
            self.start_actor(job);
        }
    }

    fn has_ended(&self, job: usize) -> bool {
        self.log.jobs.get(&id(job)).expect("submitted").status().is_final()
    }

    fn has_two_owners(&self) -> bool {
        let in_log: Vec<_> = self
            .log
            .locks
            .iter()
            .flat_map(|(job, held)| held.iter().map(move |held_lock| (held_lock, job)))
            .collect();
        let conflict = in_log.iter().any(|((name, mode), job)| {
            in_log.iter().any(|((other, other_mode), other_job)| {
                let is_exclusive = [mode, other_mode].contains(&&LockMode::Exclusive);
                name == other && job != other_job && is_exclusive
            })
        });
        let has_conflict = |row: gantry_model::jobs::locks::LockRow| {
            row.mode == Some(LockMode::Exclusive) && row.owners.len() > 1
        };
        conflict || self.table.rows().into_iter().any(has_conflict)
    }
}

/// The second step of the first job fails.
fn step_result(step: StepId) -> StepResult {
    if (index(step.job), step.seq, step.direction) == (0, 1, Direction::Forward) {
        StepResult::Failed(Fault::new(FaultCode::EnvironmentError, "no"))
    } else {
        StepResult::Done(CallOutcome::default())
    }
}

/// The model. Checking everything at once would take an hour, so it explores either a cancel with
/// late calls, or one late message of any kind.
#[derive(Default)]
struct JobModel {
    has_late_message: bool,
    disabled_guard: Option<Guard>,
}

impl Model for JobModel {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        vec![ModelState::new(self.disabled_guard)]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        for job in 0..N_JOBS {
            let actor = &state.actors[job];
            if !actor.outbox.is_empty() {
                actions.push(Action::Send(job));
            }
            if !actor.inbox.is_empty() {
                actions.push(Action::Receive(job));
            }
            if actor.has_pending_cancel {
                actions.push(Action::NotifyCancel(job));
            }
            if !self.has_late_message && !state.canceled && !state.has_ended(job) {
                actions.push(Action::Cancel(job));
            }
        }
        actions.extend((0..state.late.len()).map(Action::Late));
        if !state.taken_over && (0..N_JOBS).any(|job| !state.has_ended(job)) {
            if self.has_late_message {
                actions.extend((0..N_JOBS).map(|job| Action::TakeOver(Some(job))));
            } else {
                actions.push(Action::TakeOver(None));
            }
        }
    }

    fn next_state(&self, state: &ModelState, action: Action) -> Option<ModelState> {
        let mut state = state.clone();
        match action {
            Action::Send(job) => state.send(job),
            Action::Receive(job) => {
                let event = state.actors[job].inbox.pop_front()?;
                state.feed(job, event);
            }
            Action::Cancel(job) => {
                state.canceled = true;
                let term = state.log.term;
                let applied = state.apply(Command::Cancel { term, job: id(job), kill: false });
                state.actors[job].has_pending_cancel = applied == Applied::Done;
            }
            Action::NotifyCancel(job) => {
                state.actors[job].has_pending_cancel = false;
                state.feed(job, JobEvent::Cancel);
            }
            Action::Late(position) => {
                let late = state.late.remove(position);
                state.deliver_late(late);
            }
            Action::TakeOver(sender) => state.take_over(sender),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(NO_TWO_OWNERS, |_, state: &ModelState| !state.has_two_owners()),
            Property::always(EFFECTS_IN_ORDER, |_, state: &ModelState| state.violation.is_none()),
            Property::always(ALL_END, |model: &JobModel, state: &ModelState| {
                let mut actions = Vec::new();
                model.actions(state, &mut actions);
                let done = (0..N_JOBS).all(|job| state.has_ended(job));
                !actions.is_empty()
                    || (done && state.table.is_empty() && state.log.locks.is_empty())
            }),
            Property::sometimes("all succeed that can", |_, state: &ModelState| {
                let status = |job| state.log.jobs.get(&id(job)).map(|record| record.status());
                status(0) == Some(JobStatus::Error)
                    && [1, 2].into_iter().all(|job| status(job) == Some(JobStatus::Success))
            }),
            Property::sometimes(
                "a call of the old leader arrives late",
                |_, state: &ModelState| {
                    state.taken_over && !state.fenced && !state.effects.is_empty()
                },
            ),
            Property::sometimes(
                "two upgrade one lock and one is refused",
                |_, state: &ModelState| {
                    state.log.jobs.values().any(|job| {
                        let fault = job.ops[0].fault.as_ref();
                        fault.is_some_and(|fault| fault.message.contains("upgrade"))
                    })
                },
            ),
        ];
        properties.extend(if self.has_late_message {
            late::properties()
        } else {
            vec![Property::sometimes("one is canceled", |_, state: &ModelState| {
                state.log.jobs.values().any(|job| job.status() == JobStatus::Canceled)
            })]
        });
        properties
    }
}

fn check_model(model: JobModel) {
    let checker = model.checker().threads(2).spawn_bfs().join();
    checker.assert_properties();
    let n_states = checker.unique_state_count();
    println!("{n_states} states, {} deep", checker.max_depth());
    assert!(n_states > STATES_MIN, "only {n_states} states");
}

// covers: L15 L24 L76 Q34
#[test]
fn three_jobs_on_three_locks_with_a_cancel_and_a_takeover() {
    check_model(JobModel::default());
}

// covers: L15 L24 L76 Q34
#[test]
fn three_jobs_on_three_locks_with_a_takeover_and_any_late_message() {
    check_model(JobModel { has_late_message: true, ..JobModel::default() });
}
