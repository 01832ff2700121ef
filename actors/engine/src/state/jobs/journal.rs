//! Applies job entries, which record the progress of a job.

use std::sync::Arc;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::steps::{STEPS_MAX, Step, StepAction, StepRecord, StepResult};
use gantry_model::jobs::{JobRecord, LogLine, OpRecord};
use gantry_model::opcodes::{JobStatus, Precondition, SubmittedJob, SubmittedJobs};
use gantry_model::rpc::calls::CallOutcome;
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use crate::state::{ClusterState, JobEntry, JobFact};

impl ClusterState {
    /// Applies all facts of a job entry, or none of them.
    pub(in crate::state) fn apply_job_entry(
        &mut self,
        entry: &JobEntry,
        at: Timestamp,
    ) -> Result<(), Fault> {
        self.check_job_entry(entry)?;
        let mut changed = self.clone();
        changed.apply_facts(entry, at)?;
        *self = changed;
        Ok(())
    }

    /// Like [`Self::apply_job_entry`], for an entry in which no fact [`may_change_config`]. Only
    /// the job's record and locks have to be restored if it is refused. That saves a clone of the
    /// state, after which every change would copy a path through its map.
    pub(in crate::state) fn apply_journal_only_entry(
        &mut self,
        entry: &JobEntry,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let record = Arc::clone(self.check_job_entry(entry)?);
        let locks = self.locks.get(&entry.job).cloned();
        let applied = self.apply_facts(entry, at);
        if applied.is_err() {
            self.jobs.insert(entry.job, record);
            match locks {
                Some(locks) => self.locks.insert(entry.job, locks),
                None => self.locks.remove(&entry.job),
            };
        }
        applied
    }

    /// Returns the entry's job if that job accepts the entry.
    fn check_job_entry(&self, entry: &JobEntry) -> Result<&Arc<JobRecord>, Fault> {
        let Some(job) = self.jobs.get(&entry.job) else {
            let text = format!("job {} does not exist", entry.job);
            return Err(Fault::new(FaultCode::UnknownEntity, text));
        };
        if job.status().is_final() {
            let text = format!("job {} has ended", entry.job);
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        if entry.attempt != job.attempt {
            let text = format!(
                "job {}: attempt {} is over, the current one is {}",
                entry.job, entry.attempt, job.attempt
            );
            return Err(Fault::new(FaultCode::StaleToken, text));
        }
        let begins = entry.facts.iter().any(|fact| matches!(fact, JobFact::OpBegan { .. }));
        if begins && job.cancel {
            return Err(canceled_fault(entry.job));
        }
        Ok(job)
    }

    /// After an error, the facts before the refused one remain applied.
    fn apply_facts(&mut self, entry: &JobEntry, at: Timestamp) -> Result<(), Fault> {
        for fact in &entry.facts {
            if let JobFact::OpBegan { plan, .. } = fact {
                plan.claims.iter().try_for_each(|claim| self.check_claim(claim))?;
            }
            self.apply_fact(entry, fact, at)?;
        }
        if self.jobs.get(&entry.job).is_some_and(|job| job.status().is_final()) {
            self.finish_job(entry.job, at);
        }
        Ok(())
    }

    fn apply_fact(&mut self, entry: &JobEntry, fact: &JobFact, at: Timestamp) -> Result<(), Fault> {
        match fact {
            JobFact::Locks(held) if held.is_empty() => {
                self.locks.remove(&entry.job);
                Ok(())
            }
            JobFact::Locks(held) => {
                self.locks.insert(entry.job, Arc::new(held.clone()));
                Ok(())
            }
            JobFact::OpBegan { op_idx, start, exec, plan } => self.with_job(entry, |job| {
                job.start = job.start.or(Some(*start));
                let op = op_mut(job, *op_idx)?;
                op.status = JobStatus::Running;
                op.start = Some(*start);
                op.exec = Some(*exec);
                op.plan = Some(plan.clone());
                Ok(())
            }),
            JobFact::Log { op_idx, at: logged_at, kind, text, progress } => {
                self.with_job(entry, |job| {
                    let serial = job.log_serial() + 1;
                    let line = LogLine {
                        serial,
                        at: *logged_at,
                        kind: *kind,
                        text: text.clone(),
                        progress: progress.clone(),
                    };
                    op_mut(job, *op_idx)?.log.push(line);
                    Ok(())
                })
            }
            JobFact::StepBegan { op_idx, seq, step } => {
                self.begin_step(entry, *op_idx, *seq, step, at)
            }
            JobFact::StepEnded { op_idx, seq, result } => self.with_job(entry, |job| {
                step_mut(job, *op_idx, *seq)?.result = Some(result.clone());
                Ok(())
            }),
            JobFact::RollingBack { op_idx, fault } => self.with_job(entry, |job| {
                op_mut(job, *op_idx)?.rolling_back = Some(fault.clone());
                Ok(())
            }),
            JobFact::UndoEnded { op_idx, seq, result } => {
                self.end_undo(entry, *op_idx, *seq, result, at)
            }
            JobFact::OpEnded { op_idx, status, result, fault } => self.with_job(entry, |job| {
                job.start = job.start.or(Some(at));
                let op = op_mut(job, *op_idx)?;
                op.status = *status;
                op.result = with_follow_ups(op.result.take(), result.clone());
                let prerequisite = op.exec.is_none();
                op.fault = fault.clone().map(|fault| Fault { prerequisite, ..fault });
                op.end = Some(at);
                if let (JobStatus::Error | JobStatus::Canceled, Some(fault)) = (status, fault) {
                    end_unfinished_ops(job, *status, fault, at);
                }
                Ok(())
            }),
        }
    }

    fn begin_step(
        &mut self,
        entry: &JobEntry,
        op_idx: u32,
        seq: u32,
        step: &Step,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let mut result = None;
        let mut created = Vec::new();
        if let StepAction::Config(deltas) = &step.action {
            let last_job = self.last_job;
            created = self.created_by(deltas);
            self.change_config(deltas, at)?;
            if let Some(job) = self.jobs.get(&entry.job).cloned() {
                self.record_deleter(deltas, job.origin());
            }
            if self.last_job != last_job {
                self.link_follow_ups(entry, op_idx, last_job.next())?;
            }
            result = Some(StepResult::Done(CallOutcome::default()));
        }
        if let StepAction::Call { call, .. } = &step.action {
            self.record_grants(call);
            self.record_writers(call);
        }
        self.with_job(entry, |job| {
            let op = op_mut(job, op_idx)?;
            op.created.extend(created);
            if op.steps.len() != seq as usize || seq >= STEPS_MAX {
                let text = format!("step {seq} cannot follow {} steps", op.steps.len());
                return Err(Fault::new(FaultCode::InternalError, text));
            }
            op.steps.push(StepRecord { step: step.clone(), result, undone: None });
            Ok(())
        })
    }

    /// Makes the jobs from `first` on follow-ups of an opcode. They become its result and inherit
    /// its priority, debug level, comment, origin and reason trail, and the limits of a member.
    fn link_follow_ups(
        &mut self,
        entry: &JobEntry,
        op_idx: u32,
        first: JobId,
    ) -> Result<(), Fault> {
        let ids = (first.0..=self.last_job.0).map(JobId);
        let mut parent = None;
        self.with_job(entry, |job| {
            let op = op_mut(job, op_idx)?;
            let jobs = ids.clone().map(|id| SubmittedJob { is_accepted: true, id }).collect();
            op.result = Some(json!(SubmittedJobs { jobs }));
            parent = Some(op.input.common.clone());
            Ok(())
        })?;
        let mut parent = parent.unwrap_or_default();
        parent.expected.retain(|expected| matches!(expected, Precondition::Member { .. }));
        for id in ids {
            self.change_job(id, |job| {
                for common in job.ops.iter_mut().map(|op| &mut op.input.common) {
                    common.priority = parent.priority;
                    common.debug_level = parent.debug_level;
                    common.comment.clone_from(&parent.comment);
                    common.origin.clone_from(&parent.origin);
                    common.reason.clone_from(&parent.reason);
                    common.expected.extend_from_slice(&parent.expected);
                }
            });
        }
        Ok(())
    }

    fn end_undo(
        &mut self,
        entry: &JobEntry,
        op_idx: u32,
        seq: u32,
        result: &StepResult,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let mut undo = None;
        self.with_job(entry, |job| {
            let record = step_mut(job, op_idx, seq)?;
            // Even a call that has failed may have written to a disk.
            let is_call = matches!(record.step.undo, Some(StepAction::Call { .. }));
            if record.undone.is_none() && (is_call || matches!(result, StepResult::Done(_))) {
                undo.clone_from(&record.step.undo);
            }
            record.undone = Some(result.clone());
            Ok(())
        })?;
        match undo {
            Some(StepAction::Config(deltas)) => self.change_config(&deltas, at),
            Some(StepAction::Call { call, .. }) => {
                self.record_writers(&call);
                Ok(())
            }
            Some(
                StepAction::Wait { .. } | StepAction::AwaitMembership { .. } | StepAction::Await(_),
            )
            | None => Ok(()),
        }
    }

    fn with_job(
        &mut self,
        entry: &JobEntry,
        change: impl FnOnce(&mut JobRecord) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        match self.jobs.get_mut(&entry.job) {
            Some(job) => change(Arc::make_mut(job)),
            None => Err(Fault::new(FaultCode::UnknownEntity, format!("no job {}", entry.job))),
        }
    }
}

/// Whether applying a fact may change more than the record and the locks of its job.
pub(crate) fn may_change_config(fact: &JobFact) -> bool {
    match fact {
        JobFact::StepBegan { step, .. } => match step.action {
            // A call may change the grants of an instance, and the writers of its disks.
            StepAction::Config(_) | StepAction::Call { .. } => true,
            StepAction::Wait { .. } | StepAction::AwaitMembership { .. } | StepAction::Await(_) => {
                false
            }
        },
        JobFact::UndoEnded { .. } => true,
        JobFact::Locks(_)
        | JobFact::OpBegan { .. }
        | JobFact::Log { .. }
        | JobFact::StepEnded { .. }
        | JobFact::RollingBack { .. }
        | JobFact::OpEnded { .. } => false,
    }
}

/// Adds the ids of an opcode's follow-up jobs to its result. A null result becomes `None`, because
/// the encoding of the log and of snapshots cannot tell the two apart.
fn with_follow_ups(submitted: Option<Value>, result: Option<Value>) -> Option<Value> {
    match (submitted, result.filter(|result| !result.is_null())) {
        (Some(Value::Object(submitted)), Some(Value::Object(mut result))) => {
            result.extend(submitted);
            Some(Value::Object(result))
        }
        (submitted, result) => submitted.or(result),
    }
}

fn op_mut(job: &mut JobRecord, op_idx: u32) -> Result<&mut OpRecord, Fault> {
    let id = job.id;
    job.ops.get_mut(op_idx as usize).ok_or_else(|| {
        Fault::new(FaultCode::InternalError, format!("job {id} has no opcode {op_idx}"))
    })
}

fn step_mut(job: &mut JobRecord, op_idx: u32, seq: u32) -> Result<&mut StepRecord, Fault> {
    let id = job.id;
    op_mut(job, op_idx)?.steps.get_mut(seq as usize).ok_or_else(|| {
        Fault::new(FaultCode::InternalError, format!("job {id} has no step {op_idx}.{seq}"))
    })
}

/// Ends every unfinished opcode of a job with `status` and `fault`.
pub(in crate::state) fn end_unfinished_ops(
    job: &mut JobRecord,
    status: JobStatus,
    fault: &Fault,
    at: Timestamp,
) {
    for op in job.ops.iter_mut().filter(|op| !op.status.is_final()) {
        op.status = status;
        op.fault = Some(fault.clone());
        op.end = Some(at);
    }
}

/// The fault with which a canceled job ends.
pub(super) fn canceled_fault(id: JobId) -> Fault {
    Fault::new(FaultCode::Canceled, format!("job {id} was canceled"))
}
