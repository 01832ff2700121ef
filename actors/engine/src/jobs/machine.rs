//! The state machine of a job.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Direction, PlanRecord, Step, StepAction, StepRecord, StepResult};
use gantry_model::jobs::{JobRecord, LogKind, OpRecord};
use gantry_model::messages::WaitReason;
use gantry_model::opcodes::{JobStatus, OpRequest};
use gantry_model::units::{Millis, Timestamp};

use super::protocol::{JobEffect, JobEvent, LockStage, NextStep, RETRY_DELAY_MIN};
use crate::state::JobFact;

/// What a job is waiting for. Each variant carries the data that is valid only in that phase.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// The job has not received [`JobEvent::Start`] yet.
    New,
    /// The logical unit is declaring its locks.
    Declaring { stage: u32 },
    /// Waiting for the lock actor.
    Locking { stage: u32, last: bool },
    /// The logical unit is declaring the facts that it needs.
    DeclaringFacts,
    /// Waiting for those facts from the nodes.
    Gathering,
    /// The logical unit is checking the prerequisites and making its plan.
    Checking,
    /// The logical unit is deriving the journaled steps again.
    Replaying,
    /// The logical unit is choosing the next step.
    Deciding,
    /// Waiting for the log to apply an entry.
    Committing(AfterCommit),
    /// Waiting for a node to accept the current master term.
    InstallingTerm { pause: Millis },
    /// Waiting for a step's call or wait to end. `pause` is the delay before the next retry, and
    /// `uncertain` is set if an earlier attempt may have reached the node.
    Executing { direction: Direction, seq: u32, pause: Millis, uncertain: bool },
    /// Waiting to resend a step's call.
    RetryingCall { direction: Direction, seq: u32, pause: Millis, uncertain: bool },
    /// Waiting to resend the master term.
    RetryingInstall { pause: Millis },
    /// The job has ended or was abandoned.
    Finished,
}

/// What to do after a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum AfterCommit {
    /// Execute the step that began in the entry.
    Execute { seq: u32 },
    /// Choose the next step.
    Decide,
    /// Execute the next undo.
    Undo,
    /// Start the next opcode or end the job.
    NextOp { ok: bool },
}

/// The state machine of one job. The [module documentation](super) has a diagram.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JobMachine {
    pub(super) id: JobId,
    ops: Vec<OpRequest>,
    pub(super) op_idx: usize,
    pub(super) phase: Phase,
    pub(super) cancel: bool,
    pub(super) kill: bool,
    pub(super) held: Vec<(LockName, LockMode)>,
    /// The locks that remain after the commit in progress, if it releases or downgrades any.
    pub(super) reduced_locks: Option<Vec<(LockName, LockMode)>>,
    pub(super) check_attempt: CheckAttempt,
    /// Whether a check of the current opcode has found that it cannot share the node's resources.
    pub(super) needs_exclusive_node: bool,
    /// Whether the start of the current opcode is committed.
    pub(super) began: bool,
    start: Timestamp,
    exec: Timestamp,
    pub(super) plan: Option<PlanRecord>,
    pub(super) steps: Vec<StepRecord>,
    pub(super) rollback_cause: Option<Fault>,
    /// The replay fault with which the opcode rolls back once the call in progress has ended.
    pub(super) replay_fault: Option<Fault>,
    /// Facts to include in the next commit.
    pub(super) pending_facts: Vec<JobFact>,
    /// The facts of the commit in progress.
    pub(super) committing_facts: Vec<JobFact>,
    /// The batch of uncommitted steps, if there is one.
    pub(super) batch: Option<BatchStart>,
    /// Set when the log has rejected a batch; every further step then gets its own entry.
    pub(super) is_batching_disabled: bool,
    /// See [`JobMachine::into_confirmed`].
    pub(super) is_confirmed: bool,
}

/// Marks the start of the steps that are not committed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BatchStart {
    /// The number of pending facts that precede the batch.
    pub(super) n_facts: usize,
    /// The number of committed steps.
    pub(super) n_steps: usize,
}

/// Which attempt to check the current opcode is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CheckAttempt {
    /// The first one, under all locks.
    First,
    /// The first one, after it has released the node.
    Unlocked,
    /// The second one. It keeps its locks, so that storage that is always slow ends the job too.
    Repeated,
}

impl JobMachine {
    /// Creates a machine from a job's record and the locks that the log lists for the job.
    #[must_use]
    pub fn new(record: &JobRecord, held: Vec<(LockName, LockMode)>) -> Self {
        let op_idx =
            record.ops.iter().position(|op| !op.status.is_final()).unwrap_or(record.ops.len());
        let op = record.ops.get(op_idx);
        Self {
            id: record.id,
            ops: record.ops.iter().map(with_current_priority).collect(),
            op_idx,
            phase: Phase::New,
            cancel: record.cancel,
            kill: record.kill,
            held,
            reduced_locks: None,
            check_attempt: CheckAttempt::First,
            needs_exclusive_node: false,
            began: op.is_some_and(|op| op.plan.is_some()),
            start: op.and_then(|op| op.start).unwrap_or_default(),
            exec: op.and_then(|op| op.exec).unwrap_or_default(),
            plan: op.and_then(|op| op.plan.clone()),
            steps: op.map(|op| op.steps.clone()).unwrap_or_default(),
            rollback_cause: op.and_then(|op| op.rolling_back.clone()),
            replay_fault: None,
            pending_facts: Vec::new(),
            committing_facts: Vec::new(),
            batch: None,
            is_batching_disabled: false,
            is_confirmed: false,
        }
    }

    /// Marks this attempt as confirmed by the log after the previous one was abandoned. A node that
    /// still reports a later attempt is then wrong, and its step fails. Believing the node would
    /// make the master restart the job again and again.
    #[must_use]
    pub fn into_confirmed(self) -> Self {
        Self { is_confirmed: true, ..self }
    }

    /// The current opcode; `None` if the job has ended.
    #[must_use]
    pub fn op(&self) -> Option<&OpRequest> {
        self.ops.get(self.op_idx)
    }

    /// The plan of the current opcode, once it is made.
    #[must_use]
    pub fn plan(&self) -> Option<&PlanRecord> {
        self.plan.as_ref()
    }

    /// The steps of the current opcode so far.
    #[must_use]
    pub fn steps(&self) -> &[StepRecord] {
        &self.steps
    }

    /// Whether the job is waiting for the lock actor.
    #[must_use]
    pub fn waits_for_locks(&self) -> bool {
        matches!(self.phase, Phase::Locking { .. })
    }

    /// Whether the job only waits for the commit of its last entry.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        match self.phase {
            Phase::Committing(AfterCommit::NextOp { ok }) => {
                !ok || self.op_idx + 1 >= self.ops.len()
            }
            _ => false,
        }
    }

    /// The status to show to users. It may be ahead of the log, which has only the durable state.
    #[must_use]
    pub fn live_status(&self) -> JobStatus {
        match &self.phase {
            Phase::New => JobStatus::Queued,
            Phase::Declaring { .. }
            | Phase::Locking { .. }
            | Phase::DeclaringFacts
            | Phase::Gathering
            | Phase::Checking
            | Phase::Committing(AfterCommit::NextOp { ok: false })
                if !self.began =>
            {
                if self.cancel {
                    JobStatus::Canceling
                } else {
                    JobStatus::Waiting
                }
            }
            _ => JobStatus::Running,
        }
    }

    /// Handles one event and returns the effects to execute. An event that does not match the phase
    /// is a late answer and is ignored.
    pub fn step(&mut self, event: JobEvent, now: Timestamp) -> Vec<JobEffect> {
        match (self.phase.clone(), event.truncated()) {
            (Phase::New, JobEvent::Start) => self.begin_or_resume(now),
            (_, JobEvent::Cancel) => self.on_cancel(),
            (_, JobEvent::Kill) => self.on_kill(now),
            (_, JobEvent::Priority(priority)) => self.on_priority(priority),
            (Phase::Declaring { stage }, JobEvent::LocksDeclared(declared)) => {
                self.on_declared(stage, declared)
            }
            (Phase::Locking { stage, last }, JobEvent::Locks(granted)) => {
                self.on_locks(stage, last, granted, now)
            }
            (Phase::DeclaringFacts, JobEvent::FactsDeclared(declared)) => match declared {
                Ok(queries) => {
                    self.phase = Phase::Gathering;
                    vec![JobEffect::Gather(queries)]
                }
                Err(fault) => self.fail(fault),
            },
            (Phase::Gathering, JobEvent::GatheringIsSlow) => self.on_slow_gathering(),
            (Phase::Gathering, JobEvent::Gathered(facts)) => {
                self.phase = Phase::Checking;
                vec![JobEffect::Check { op_idx: self.op_number(), facts }]
            }
            (Phase::Checking, JobEvent::Checked(checked)) => self.on_checked(checked),
            (Phase::Replaying, JobEvent::Replayed(replayed)) => self.on_replayed(replayed),
            (Phase::Deciding, JobEvent::Next(next)) => self.on_next(next, now),
            (Phase::Committing(after), JobEvent::Committed(result)) => {
                self.on_committed(after, result, now)
            }
            (Phase::InstallingTerm { pause }, JobEvent::TermInstalled(result)) => {
                self.on_term_installed(pause, result, now)
            }
            (Phase::RetryingInstall { pause }, JobEvent::Elapsed) => self.install_term(pause),
            (Phase::Executing { direction, seq, .. }, JobEvent::Elapsed)
                if !self.expects_answer(direction, seq) =>
            {
                self.on_executed(direction, seq, StepResult::Done(Default::default()), now)
            }
            (Phase::Executing { direction, seq, pause, uncertain }, JobEvent::CallEnded(end))
                if self.expects_answer(direction, seq) =>
            {
                self.on_call_ended(direction, seq, pause, uncertain, end, now)
            }
            (Phase::RetryingCall { direction, seq, pause, uncertain }, JobEvent::Elapsed) => {
                self.execute(direction, seq, pause, uncertain)
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn op_number(&self) -> u32 {
        u32::try_from(self.op_idx).unwrap_or(u32::MAX)
    }

    pub(super) fn begin_op(&mut self, now: Timestamp) -> Vec<JobEffect> {
        if self.op_idx >= self.ops.len() {
            return self.end();
        }
        if self.cancel {
            return self.fail(cancel_fault(self.id));
        }
        self.start = now;
        self.check_attempt = CheckAttempt::First;
        self.needs_exclusive_node = false;
        self.declare_first_locks()
    }

    pub(super) fn declare_first_locks(&mut self) -> Vec<JobEffect> {
        self.phase = Phase::Declaring { stage: 0 };
        vec![JobEffect::DeclareLocks { op_idx: self.op_number(), stage: 0 }]
    }

    pub(super) fn on_cancel(&mut self) -> Vec<JobEffect> {
        self.cancel = true;
        match self.phase {
            // A job that is waiting for locks has nothing to roll back.
            Phase::Locking { .. } if !self.began => {
                let mut effects = vec![JobEffect::Release];
                effects.extend(self.fail(cancel_fault(self.id)));
                effects
            }
            // Gathering is read-only, and it may be slow if it runs an allocator.
            Phase::Gathering if !self.began => self.fail(cancel_fault(self.id)),
            Phase::Executing { direction: Direction::Forward, seq, .. } => {
                self.abort_guest_shutdown(seq).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Changes the priority of the opcodes that have not begun.
    fn on_priority(&mut self, priority: i8) -> Vec<JobEffect> {
        let first = if self.began { self.op_idx + 1 } else { self.op_idx };
        for op in self.ops.iter_mut().skip(first) {
            op.common.priority = priority;
        }
        match self.phase {
            Phase::Locking { .. } if !self.began => vec![JobEffect::Reprioritize(priority)],
            _ => Vec::new(),
        }
    }

    fn on_declared(&mut self, stage: u32, declared: Result<LockStage, Fault>) -> Vec<JobEffect> {
        match declared {
            Ok(mut locks) => {
                if self.needs_exclusive_node {
                    self.make_node_exclusive(&mut locks.changes);
                }
                self.phase = Phase::Locking { stage, last: locks.last };
                let priority = self.op().map(|op| op.common.priority).unwrap_or_default();
                vec![
                    JobEffect::SetWaitReason(Some(WaitReason::Locks { blocker: None })),
                    JobEffect::Acquire { changes: locks.changes, priority },
                ]
            }
            Err(fault) => self.fail(fault),
        }
    }

    fn on_locks(
        &mut self,
        stage: u32,
        last: bool,
        granted: Result<Vec<(LockName, LockMode)>, Fault>,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        match granted {
            Ok(held) => self.held = held,
            Err(fault) => return self.fail(fault),
        }
        let mut effects = vec![JobEffect::SetWaitReason(None)];
        if self.cancel {
            effects.extend(self.fail(cancel_fault(self.id)));
        } else if last {
            self.exec = now;
            self.phase = Phase::DeclaringFacts;
            effects.push(JobEffect::DeclareFacts { op_idx: self.op_number() });
        } else {
            self.phase = Phase::Declaring { stage: stage + 1 };
            effects.push(JobEffect::DeclareLocks { op_idx: self.op_number(), stage: stage + 1 });
        }
        effects
    }

    fn on_checked(&mut self, checked: Result<PlanRecord, Fault>) -> Vec<JobEffect> {
        if self.check_attempt == CheckAttempt::Unlocked {
            return self.on_checked_unlocked(checked);
        }
        if !self.cancel && self.must_check_exclusively(&checked) {
            return self.check_again_exclusively();
        }
        let plan = match checked {
            Ok(plan) => plan,
            Err(fault) => return self.fail(fault),
        };
        if self.cancel {
            return self.fail(cancel_fault(self.id));
        }
        let op_idx = self.op_number();
        self.pending_facts.push(JobFact::Locks(self.held.clone()));
        self.pending_facts.push(JobFact::OpBegan {
            op_idx,
            start: self.start,
            exec: self.exec,
            plan: plan.clone(),
        });
        self.plan = Some(plan);
        self.decide()
    }

    pub(super) fn decide(&mut self) -> Vec<JobEffect> {
        self.phase = Phase::Deciding;
        vec![JobEffect::Decide { op_idx: self.op_number() }]
    }

    fn on_next(&mut self, next: Result<NextStep, Fault>, now: Timestamp) -> Vec<JobEffect> {
        match next {
            Ok(next) if self.is_dry_run() && !next.is_pre_hook() => {
                self.log(LogKind::Message, DRY_RUN_MESSAGE.to_owned(), now);
                self.finish(serde_json::Value::Null)
            }
            Ok(NextStep::Step(step)) => self.begin_step(*step, now),
            Ok(NextStep::Finish(result)) => self.finish(result),
            Err(fault) => self.fail(fault),
        }
    }

    /// Whether this is a dry run, which stops after the prerequisite check and the pre-hooks.
    fn is_dry_run(&self) -> bool {
        self.op().is_some_and(|op| op.common.dry_run)
    }

    fn begin_step(&mut self, step: Step, now: Timestamp) -> Vec<JobEffect> {
        let op_idx = self.op_number();
        let seq = u32::try_from(self.steps.len()).unwrap_or(u32::MAX);
        self.open_batch();
        for line in step.log_message.iter().flat_map(|text| text.lines()) {
            self.log(LogKind::Message, line.to_owned(), now);
        }
        if let Some(socket) = &step.waits_at {
            self.log(LogKind::DelayTest, socket.clone(), now);
        }
        if let Err(fault) = self.plan_early_release(&step) {
            return self.fail(fault);
        }
        let is_config = matches!(step.action, StepAction::Config(_));
        self.pending_facts.push(JobFact::StepBegan { op_idx, seq, step: step.clone() });
        let result = is_config.then(|| StepResult::Done(Default::default()));
        self.steps.push(StepRecord { step, result, undone: None });
        if !is_config {
            self.commit(AfterCommit::Execute { seq })
        } else if self.can_extend_batch() {
            self.decide()
        } else {
            self.commit(AfterCommit::Decide)
        }
    }

    pub(super) fn log(&mut self, kind: LogKind, text: String, at: Timestamp) {
        let op_idx = self.op_number();
        self.pending_facts.push(JobFact::log(op_idx, at, kind, text));
    }

    pub(super) fn commit(&mut self, after: AfterCommit) -> Vec<JobEffect> {
        self.phase = Phase::Committing(after);
        self.committing_facts = std::mem::take(&mut self.pending_facts);
        vec![JobEffect::Commit(self.committing_facts.clone())]
    }

    fn on_committed(
        &mut self,
        after: AfterCommit,
        result: Result<(), Fault>,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        if let Err(fault) = result {
            return self.on_rejected(after, fault, now);
        }
        self.began = true;
        self.batch = None;
        let mut effects: Vec<JobEffect> = self.apply_early_release().into_iter().collect();
        effects.extend(match after {
            AfterCommit::Execute { seq } if self.kill && self.can_kill_at(seq) => {
                self.fail_killed_step(seq, now)
            }
            AfterCommit::Execute { seq } => {
                self.execute(Direction::Forward, seq, RETRY_DELAY_MIN, false)
            }
            AfterCommit::Decide => self.decide(),
            AfterCommit::Undo => self.undo_next(),
            AfterCommit::NextOp { ok } => self.next_op(ok, now),
        });
        effects
    }

    fn next_op(&mut self, ok: bool, now: Timestamp) -> Vec<JobEffect> {
        self.held.clear();
        self.steps.clear();
        self.plan = None;
        self.rollback_cause = None;
        self.began = false;
        self.is_batching_disabled = false;
        self.op_idx = if ok { self.op_idx + 1 } else { self.ops.len() };
        if self.op_idx >= self.ops.len() {
            return self.end();
        }
        let mut effects = vec![JobEffect::Release];
        effects.extend(self.begin_op(now));
        effects
    }

    /// Finishes once the end of the job is committed.
    pub(super) fn end(&mut self) -> Vec<JobEffect> {
        self.phase = Phase::Finished;
        vec![JobEffect::Release, JobEffect::Ended]
    }

    /// Stops because another attempt of the job has taken over.
    pub(super) fn abandon(&mut self, fault: Fault) -> Vec<JobEffect> {
        self.phase = Phase::Finished;
        vec![JobEffect::Abandon(fault)]
    }

    fn finish(&mut self, result: serde_json::Value) -> Vec<JobEffect> {
        let op_idx = self.op_number();
        self.pending_facts.push(JobFact::OpEnded {
            op_idx,
            status: JobStatus::Success,
            // The log's encoding does not distinguish a null result from none.
            result: Some(result).filter(|result| !result.is_null()),
            fault: None,
        });
        self.pending_facts.push(JobFact::Locks(Vec::new()));
        self.commit(AfterCommit::NextOp { ok: true })
    }

    /// Fails the opcode, after rolling back its steps if any need it.
    pub(super) fn fail(&mut self, fault: Fault) -> Vec<JobEffect> {
        // The message may quote a parameter that is as large as a whole log entry.
        let fault = fault.into_truncated();
        if self.steps.iter().any(|record| record.step.is_undone_after(&fault)) {
            return self.begin_rollback(fault);
        }
        self.end_failed(fault)
    }

    pub(super) fn end_failed(&mut self, fault: Fault) -> Vec<JobEffect> {
        let op_idx = self.op_number();
        let status = match fault.code {
            FaultCode::Canceled => JobStatus::Canceled,
            _ => JobStatus::Error,
        };
        self.pending_facts.push(JobFact::OpEnded {
            op_idx,
            status,
            result: None,
            fault: Some(fault),
        });
        self.pending_facts.push(JobFact::Locks(Vec::new()));
        self.commit(AfterCommit::NextOp { ok: false })
    }
}

/// The submitted opcode with its current priority.
fn with_current_priority(op: &OpRecord) -> OpRequest {
    let mut input = op.input.clone();
    input.common.priority = op.priority();
    input
}

/// Ganeti's message, including its log prefix.
const DRY_RUN_MESSAGE: &str =
    " - INFO: dry-run mode requested, not actually executing the operation";

pub(super) fn cancel_fault(id: JobId) -> Fault {
    Fault::new(FaultCode::Canceled, format!("job {id} was canceled"))
}
