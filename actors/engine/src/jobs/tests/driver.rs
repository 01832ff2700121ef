//! A test driver that acts as the job actor: it executes effects, feeds events and injects crashes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use gantry_model::config::AdminState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, JobAttempt, JobId, MasterTerm, RunEpoch, Serial};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{Direction, StepId};
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest, TestDelay};
use gantry_model::rpc::calls::CallOutcome;
use gantry_model::rpc::facts::Facts;

use super::super::{CallEnd, JobEffect, JobEvent, JobMachine, LockStage, NextStep};
use super::fake_nodes::FakeNodes;
use super::script::OpScript;
use crate::locking::{LockEffect, LockEvent, LockTable};
use crate::state::tests::sample::{Log, node_id, plan};
use crate::state::{Applied, Command, JobFact};

/// Limit on the effects of one job, to detect endless loops. No script needs a tenth of it.
const EFFECTS_MAX: usize = 5_000;

/// A job that competes for the locks of the job under test.
pub(super) const OTHER: JobId = JobId(999);

/// Whether the leader crashes before or after an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crash {
    Before,
    /// The effect happens, but its answer is lost.
    After,
}

pub(super) struct Driver {
    pub(super) log: Log,
    pub(super) nodes: FakeNodes,
    pub(super) table: LockTable,
    pub(super) job: JobId,
    pub(super) machine: Option<JobMachine>,
    pub(super) crashes: BTreeMap<usize, Crash>,
    /// The indexes of the effects before which the job is canceled.
    pub(super) cancels: BTreeSet<usize>,
    /// Whether the logical unit derives different steps after a crash.
    pub(super) diverges: bool,
    /// Larger entries are rejected; 0 means no limit.
    pub(super) entry_bytes_max: usize,
    pub(super) n_effects: usize,
    pub(super) n_abandoned: usize,
    pub(super) n_ended: usize,
    pub(super) delays_ms: Vec<u64>,
    pub(super) statuses: Vec<JobStatus>,
    script: Vec<OpScript>,
    queue: VecDeque<JobEffect>,
    attempt: JobAttempt,
    term: MasterTerm,
}

/// The results of a job, without the times and counters that a crash may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) ops: Vec<(JobStatus, Option<serde_json::Value>, Option<String>)>,
    pub(super) log_lines: Vec<String>,
    pub(super) instances: Vec<(InstanceUuid, AdminState, RunEpoch, Serial)>,
    pub(super) disks: BTreeSet<u32>,
}

impl Driver {
    /// A submitted job that has not begun.
    pub(super) fn new(script: Vec<OpScript>) -> Self {
        let mut log = Log::new();
        let ops = script
            .iter()
            .map(|op| OpRequest { op: TestDelay::default().into(), common: op.common.clone() });
        let job = log.submit(NewJob { ops: ops.collect() });
        let mut driver = Self {
            log,
            nodes: FakeNodes::default(),
            table: LockTable::default(),
            job,
            machine: None,
            crashes: BTreeMap::new(),
            cancels: BTreeSet::new(),
            diverges: false,
            entry_bytes_max: 0,
            n_effects: 0,
            n_abandoned: 0,
            n_ended: 0,
            delays_ms: Vec::new(),
            statuses: Vec::new(),
            script,
            queue: VecDeque::new(),
            attempt: JobAttempt(0),
            term: MasterTerm(0),
        };
        driver.start_machine();
        driver
    }

    pub(super) fn with_steps(
        steps: impl IntoIterator<Item = gantry_model::jobs::steps::Step>,
    ) -> Self {
        Self::new(vec![OpScript::new(steps)])
    }

    /// Runs the job until no effects are left.
    pub(super) fn run(&mut self) {
        while self.execute_next() {}
    }

    /// Runs the job until the next effect matches, and returns that effect without executing it.
    pub(super) fn run_until(&mut self, is_match: impl Fn(&JobEffect) -> bool) -> JobEffect {
        loop {
            if self.queue.front().is_some_and(&is_match) {
                return self.queue.pop_front().expect("it was there");
            }
            assert!(self.execute_next(), "it never happens: {:?}", self.machine);
        }
    }

    pub(super) fn run_until_call(&mut self) -> StepId {
        match self.run_until(|effect| matches!(effect, JobEffect::Call { .. })) {
            JobEffect::Call { step, .. } => step,
            other => panic!("not a call: {other:?}"),
        }
    }

    pub(super) fn run_until_commit(
        &mut self,
        is_wanted_fact: impl Fn(&JobFact) -> bool,
    ) -> Vec<JobFact> {
        let is_match = |effect: &JobEffect| match effect {
            JobEffect::Commit(facts) => facts.iter().any(&is_wanted_fact),
            _ => false,
        };
        match self.run_until(is_match) {
            JobEffect::Commit(facts) => facts,
            other => panic!("not a commit: {other:?}"),
        }
    }

    /// Feeds an event and returns the effects without executing them.
    pub(super) fn step_machine(&mut self, event: JobEvent) -> Vec<JobEffect> {
        let machine = self.machine.as_mut().expect("a placed job");
        machine.step(event, self.log.now)
    }

    /// Feeds an event and queues the effects.
    pub(super) fn feed(&mut self, event: JobEvent) {
        let effects = self.step_machine(event);
        self.queue.extend(effects);
        let status = self.machine.as_ref().expect("a placed job").live_status();
        if self.statuses.last() != Some(&status) {
            self.statuses.push(status);
        }
    }

    /// The leader crashes and another one takes over.
    pub(super) fn crash(&mut self) {
        self.log.take_over();
        self.start_machine();
    }

    /// Cancels the job, if that is still possible.
    pub(super) fn cancel(&mut self) -> Applied {
        let applied = self.log.apply(self.log.cancel_command(self.job));
        if applied == Applied::Done && self.machine.is_some() {
            self.feed(JobEvent::Cancel);
        }
        applied
    }

    /// Makes another job lock the node first.
    pub(super) fn lock_node(&mut self) {
        let changes = vec![(LockName::node(node_id(2)), LockChange::Hold(LockMode::Exclusive))];
        let event = LockEvent::Acquire { job: OTHER, attempt: JobAttempt(1), priority: 0, changes };
        let effects = self.table.step(event);
        assert!(matches!(effects[..], [LockEffect::Granted { .. }]));
    }

    /// Makes the other job release the node.
    pub(super) fn unlock_node(&mut self) {
        let effects = self.table.step(LockEvent::Release { job: OTHER });
        if let Some(event) = self.lock_event(effects) {
            self.feed(event);
        }
    }

    pub(super) fn record(&self) -> &JobRecord {
        self.log.state.jobs.get(&self.job).expect("submitted")
    }

    pub(super) fn log_lines(&self) -> Vec<String> {
        let lines = self.record().ops.iter().flat_map(|op| &op.log);
        lines.map(|line| line.text.clone()).collect()
    }

    /// All committed facts of the job, in order. Must not be called if an entry was rejected.
    pub(super) fn facts(&self) -> Vec<JobFact> {
        self.entries().into_iter().flatten().collect()
    }

    /// The facts of each committed entry of the job.
    pub(super) fn entries(&self) -> Vec<Vec<JobFact>> {
        let entries = self.log.entries.iter().filter_map(|(_, entry)| match &entry.command {
            Command::Job(entry) => Some(entry.facts.clone()),
            _ => None,
        });
        entries.collect()
    }

    pub(super) fn outcome(&self) -> Outcome {
        let ops = self.record().ops.iter();
        let instances = self.log.state.instances.values();
        Outcome {
            ops: ops
                .map(|op| {
                    let fault = op.fault.as_ref().map(Fault::one_line);
                    (op.status, op.result.clone(), fault)
                })
                .collect(),
            log_lines: self.log_lines(),
            instances: instances
                .map(|instance| {
                    (instance.uuid, instance.admin_state, instance.run_epoch, instance.serial)
                })
                .collect(),
            disks: self.nodes.disks.clone(),
        }
    }

    /// Checks the invariants of a finished job.
    pub(super) fn check_ended(&self) {
        assert!(self.record().status().is_final(), "has not ended: {:?}", self.machine);
        assert!(self.log.state.unfinished.is_empty());
        assert!(self.log.state.locks.is_empty(), "locks in the log");
        assert!(self.table.is_empty(), "locks in the table: {:?}", self.table.rows());
        let distinct: BTreeSet<_> = self.nodes.executed.iter().collect();
        assert_eq!(distinct.len(), self.nodes.executed.len(), "a step had its effect twice");
        let serials: BTreeSet<u64> =
            self.record().ops.iter().flat_map(|op| &op.log).map(|line| line.serial).collect();
        assert_eq!(serials.len(), self.log_lines().len(), "a serial is there twice");
    }

    /// Creates the machine from the log and restores its locks, as the job actor does.
    fn start_machine(&mut self) {
        self.queue.clear();
        self.machine = None;
        self.term = self.log.term();
        self.table = LockTable::default();
        for (job, held) in self.log.state.locks.clone() {
            let attempt = self.log.state.jobs.get(&job).expect("known").attempt;
            let held = held.as_ref().clone();
            assert!(self.table.step(LockEvent::Restore { job, attempt, held }).is_empty());
        }
        let record = self.record().clone();
        if record.status().is_final() {
            return;
        }
        self.attempt = record.attempt;
        let held = self.log.state.locks.get(&self.job).cloned().unwrap_or_default();
        let machine = JobMachine::new(&record, held.as_ref().clone());
        self.machine = Some(if self.n_abandoned > 0 { machine.into_confirmed() } else { machine });
        self.feed(JobEvent::Start);
    }

    fn execute_next(&mut self) -> bool {
        if self.cancels.remove(&self.n_effects) && !self.record().status().is_final() {
            self.cancel();
        }
        let Some(effect) = self.queue.pop_front() else { return false };
        let crash = self.crashes.get(&self.n_effects).copied();
        self.n_effects += 1;
        assert!(self.n_effects < EFFECTS_MAX, "the job is in an endless loop: {effect:?}");
        if crash == Some(Crash::Before) {
            self.crash();
            return true;
        }
        let answer = self.execute(effect);
        if crash == Some(Crash::After) {
            self.crash();
        } else if let Some(event) = answer {
            self.feed(event);
        }
        true
    }

    fn execute(&mut self, effect: JobEffect) -> Option<JobEvent> {
        match effect {
            JobEffect::DeclareLocks { stage, .. } => {
                Some(JobEvent::LocksDeclared(Ok(lock_stage(stage))))
            }
            JobEffect::Acquire { changes, priority } => self.acquire(changes, priority),
            JobEffect::Reprioritize(priority) => {
                let event = LockEvent::ChangePriority { job: self.job, priority };
                let effects = self.table.step(event);
                self.lock_event(effects)
            }
            JobEffect::DeclareFacts { .. } => Some(JobEvent::FactsDeclared(Ok(Vec::new()))),
            JobEffect::Gather(_) => Some(JobEvent::Gathered(Facts::default())),
            JobEffect::Check { op_idx, .. } => {
                let check_error = self.script[op_idx as usize].check_error.clone();
                Some(JobEvent::Checked(check_error.map_or_else(|| Ok(plan()), Err)))
            }
            JobEffect::Decide { op_idx } => Some(JobEvent::Next(Ok(self.choose_next_step(op_idx)))),
            JobEffect::Replay { op_idx } => Some(JobEvent::Replayed(self.replay(op_idx))),
            JobEffect::Commit(facts) => Some(JobEvent::Committed(self.commit(facts))),
            JobEffect::Call { step, call, .. } => {
                self.check_intent(step);
                Some(JobEvent::CallEnded(self.nodes.call(self.term, step, &call)))
            }
            JobEffect::InstallTerm { step, .. } => {
                Some(JobEvent::TermInstalled(self.nodes.install_term(self.term, step)))
            }
            JobEffect::Wait(pause) => {
                self.delays_ms.push(pause.0);
                Some(JobEvent::Elapsed)
            }
            JobEffect::AwaitRaftMember { .. } | JobEffect::Await(_) => {
                Some(JobEvent::CallEnded(CallEnd::Done(CallOutcome::default())))
            }
            JobEffect::SetWaitReason(_) | JobEffect::AbortGuestShutdown { .. } => None,
            JobEffect::ReleaseEarly(changes) => {
                let job = self.job;
                let attempt = self.attempt;
                let event = LockEvent::Acquire { job, attempt, priority: 0, changes };
                let effects = self.table.step(event);
                assert!(matches!(effects[0], LockEffect::Granted { .. }), "{effects:?}");
                None
            }
            JobEffect::Release => {
                let effects = self.table.step(LockEvent::Release { job: self.job });
                // A pending request is withdrawn, and its answer is no longer needed.
                if let Some(JobEvent::Locks(answer)) = self.lock_event(effects) {
                    let code = answer.map_err(|fault| fault.code);
                    assert_eq!(code, Err(FaultCode::Canceled));
                }
                None
            }
            JobEffect::Ended => {
                self.n_ended += 1;
                assert!(self.record().status().is_final(), "ended, but not in the log");
                None
            }
            JobEffect::Abandon(_) => {
                self.n_abandoned += 1;
                self.log.apply(Command::RestartJob { term: self.log.term(), job: self.job });
                self.start_machine();
                None
            }
        }
    }

    fn commit(&mut self, facts: Vec<JobFact>) -> Result<(), Fault> {
        let Command::Job(mut entry) = self.log.job_command(self.job, facts) else {
            unreachable!("job_command returns Command::Job");
        };
        entry.term = self.term;
        entry.attempt = self.attempt;
        if self.entry_bytes_max > 0 {
            let bytes = gantry_wire::encode(&entry).expect("encodes").len();
            if bytes > self.entry_bytes_max {
                return Err(Fault::new(FaultCode::WrongInput, "the entry is too large"));
            }
        }
        match self.log.apply(Command::Job(entry)) {
            Applied::Refused(fault) => Err(fault),
            _ => Ok(()),
        }
    }

    fn choose_next_step(&self, op_idx: u32) -> NextStep {
        let script = &self.script[op_idx as usize];
        let n_done = self.machine.as_ref().expect("a placed job").steps().len();
        match script.steps.get(n_done) {
            Some(step) => NextStep::Step(Box::new(step.clone())),
            None => NextStep::Finish(script.result.clone()),
        }
    }

    fn replay(&self, op_idx: u32) -> Result<(), Fault> {
        let journal = self.machine.as_ref().expect("a placed job").steps();
        let steps = &self.script[op_idx as usize].steps;
        let same = journal.iter().zip(steps).all(|(record, step)| record.step == *step);
        if self.diverges || !same {
            return Err(Fault::new(FaultCode::LuDiverged, "another program"));
        }
        Ok(())
    }

    fn acquire(&mut self, changes: Vec<(LockName, LockChange)>, priority: i8) -> Option<JobEvent> {
        let job = self.job;
        let attempt = self.attempt;
        let effects = self.table.step(LockEvent::Acquire { job, attempt, priority, changes });
        self.lock_event(effects)
    }

    fn lock_event(&self, effects: Vec<LockEffect>) -> Option<JobEvent> {
        effects.into_iter().find_map(|effect| match effect {
            LockEffect::Granted { job, held, .. } if job == self.job => {
                Some(JobEvent::Locks(Ok(held)))
            }
            LockEffect::Refused { job, reason, .. } if job == self.job => {
                Some(JobEvent::Locks(Err(reason.to_fault())))
            }
            _ => None,
        })
    }

    /// Checks that the log has the intent of a call, and the locks under which it runs.
    fn check_intent(&self, step: StepId) {
        let op = &self.record().ops[step.op_idx as usize];
        let record = op.steps.get(step.seq as usize).expect("a call whose step is not in the log");
        assert_eq!(op.rolling_back.is_some(), step.direction == Direction::Undo, "{step}");
        if step.direction == Direction::Undo {
            assert!(record.undone.is_none(), "{step}: already rolled back");
        }
        let logged = self.log.state.locks.get(&self.job).expect("locks of a job that acts");
        let held = self.table.held(self.job).map(|(name, mode)| (name.clone(), mode));
        assert!(held.eq(logged.iter().cloned()), "{step}: acts under locks that are not logged");
    }
}

/// Returns one of two lock stages, as most logical units have.
fn lock_stage(stage: u32) -> LockStage {
    let (name, mode) = match stage {
        0 => (LockName::bgl(), LockMode::Shared),
        _ => (LockName::node(node_id(2)), LockMode::Exclusive),
    };
    LockStage { changes: vec![(name, LockChange::Hold(mode))], last: stage > 0 }
}
