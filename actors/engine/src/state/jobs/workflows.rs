//! Applies the entries that start, control and advance workflows.
//!
//! A step and its jobs are one entry, which is only valid for the record that it was decided on.
//! No job is therefore submitted twice or skipped, whichever master or actor takes the next step.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::trust::SealedSecret;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobId, Serial, WorkflowId};
use gantry_model::jobs::Origin;
use gantry_model::levels::LEVEL_FIRST;
use gantry_model::names::SecretName;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest};
use gantry_model::reasons::Reason;
use gantry_model::units::Timestamp;
use gantry_model::workflows::{
    JobDefaults, JobOutcome, LoggedJob, WorkflowControl, WorkflowEvent, WorkflowJob, WorkflowKind,
    WorkflowLogEntry, WorkflowProblem, WorkflowProgress, WorkflowRecord, WorkflowSpec,
    WorkflowStatus,
};
use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};

use crate::state::ClusterState;
use crate::state::find::refuse;

/// The source of the entry in a job's reason trail whose text is the number of its workflow.
pub const WORKFLOW_SOURCE: &str = "gantry:workflow";

/// Maximum number of finished workflows of each kind; the oldest are forgotten first. Counting by
/// kind keeps a tool that runs every few minutes from displacing all others. A higher limit makes
/// snapshots larger.
pub const FINISHED_WORKFLOWS_MAX: usize = 20;

/// Maximum number of unfinished workflows. There is rarely more than one for each node group. The
/// end of every job looks at all of them.
const UNFINISHED_WORKFLOWS_MAX: usize = 100;

/// Maximum number of lines and job numbers in a workflow's log; the oldest are dropped first. A
/// lower limit loses the beginning of the maintenance of 200 nodes; a higher one makes every change
/// of the record slower.
const LOG_ITEMS_MAX: usize = 4_000;

/// Maximum number of characters that are kept of a log line or of a job's error. A lower limit cuts
/// off the causes of ordinary errors; with a higher one a full log may not fit into a message.
const TEXT_CHARS_MAX: usize = 500;

/// A change to the workflows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowChange {
    /// Adds a workflow with the status `Starting`. Does nothing if `request` has added one before.
    Start {
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        request: RequestId,
        spec: Arc<WorkflowSpec>,
        job_defaults: JobDefaults,
        /// The command lines of a rolling workflow. They are kept until it ends.
        commands: Option<SealedSecret>,
    },
    /// Replaces the options of a workflow, and resumes it.
    Continue {
        workflow: WorkflowId,
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        request: RequestId,
        spec: Arc<WorkflowSpec>,
    },
    /// Records that the client is about to receive the workflow's number, which lets it run.
    Acknowledge { workflow: WorkflowId },
    /// Pauses, resumes or aborts a workflow.
    Control {
        workflow: WorkflowId,
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        request: RequestId,
        control: WorkflowControl,
    },
    /// Takes a step. Refused with `ChangedMeanwhile` unless the workflow still has this serial.
    Step { workflow: WorkflowId, serial: Serial, step: Box<WorkflowStep> },
}

impl WorkflowChange {
    /// The lowest state level that permits the opcodes in this change.
    pub(in crate::state) fn level(&self) -> u32 {
        let Self::Step { step, .. } = self else { return LEVEL_FIRST };
        let ops = step.jobs.iter().flat_map(|job| &job.ops);
        ops.map(|request| request.op.level()).max().unwrap_or(LEVEL_FIRST)
    }
}

/// One step of a workflow. All its parts take effect together, or none does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowStep {
    /// The new progress. If it is set, the workflow forgets the jobs of its earlier steps.
    pub progress: Option<WorkflowProgress>,
    pub jobs: Vec<StepJob>,
    /// Changes of the configuration that need no locks.
    pub deltas: Vec<ConfigDelta>,
    pub events: Vec<WorkflowEvent>,
    pub stop: Option<WorkflowStop>,
}

impl WorkflowStep {
    /// Adds a line to the workflow's log.
    pub fn info(&mut self, text: impl Into<String>) {
        self.events.push(WorkflowEvent::Message(text.into()));
    }

    /// Adds a warning to the workflow's log.
    pub fn warn(&mut self, text: impl Into<String>) {
        self.events.push(WorkflowEvent::Warning(text.into()));
    }

    /// Adds a job. `subject` is usually the name of an instance or a node.
    pub fn submit(&mut self, subject: impl Into<String>, ops: Vec<OpRequest>) {
        self.jobs.push(StepJob { subject: subject.into(), ops });
    }
}

/// A job that a step submits. Its opcodes also get the workflow's [`JobDefaults`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StepJob {
    pub subject: String,
    pub ops: Vec<OpRequest>,
}

/// How a step pauses or ends its workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowStop {
    Paused(WorkflowProblem),
    Failed(WorkflowProblem),
    Succeeded,
    Aborted,
}

impl ClusterState {
    /// Finds a workflow by its number.
    ///
    /// # Errors
    /// `UnknownEntity` if it never existed or has been forgotten.
    pub fn find_workflow(&self, id: WorkflowId) -> Result<&Arc<WorkflowRecord>, Fault> {
        self.workflows.get(&id).ok_or_else(|| {
            Fault::new(FaultCode::UnknownEntity, format!("workflow {id} does not exist"))
        })
    }

    /// The workflow that this request has started.
    #[must_use]
    pub fn workflow_started_by(&self, request: RequestId) -> Option<&Arc<WorkflowRecord>> {
        self.workflows.values().find(|record| record.request == request)
    }

    /// Checks that no unfinished workflow conflicts with a new one.
    ///
    /// # Errors
    /// `WrongState`, naming the other workflow.
    pub fn check_workflow_conflicts(&self, spec: &WorkflowSpec) -> Result<(), Fault> {
        let mut unfinished = self.workflows.values().filter(|other| !other.status.is_final());
        match unfinished.find(|other| spec.conflicts_with(&other.spec)) {
            Some(other) => Err(conflict_fault(other)),
            None => Ok(()),
        }
    }

    /// Applies a change atomically.
    pub(in crate::state) fn change_workflow(
        &mut self,
        change: &WorkflowChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let mut changed = self.clone();
        match change {
            WorkflowChange::Start { request, spec, job_defaults, commands } => {
                if self.workflow_started_by(*request).is_none() {
                    changed.add_workflow(*request, spec, job_defaults, at)?;
                    if let Some(sealed) = commands {
                        let name = SecretName::workflow_commands(*request);
                        changed.add_secrets(&BTreeMap::from([(name, sealed.clone())]))?;
                    }
                }
            }
            WorkflowChange::Continue { workflow, request, spec } => {
                changed.control_workflow(*workflow, *request, WorkflowControl::Resume, at)?;
                if let Some(record) = changed.workflows.get_mut(workflow) {
                    Arc::make_mut(record).spec = Arc::clone(spec);
                }
            }
            WorkflowChange::Acknowledge { workflow } => {
                let mut record = WorkflowRecord::clone(self.find_workflow(*workflow)?);
                if record.status == WorkflowStatus::Starting {
                    record.status = WorkflowStatus::Running;
                    if record.spec.is_power_off() {
                        changed.pause_workflows_for_power_off(*workflow, at);
                    }
                    changed.store_workflow(record);
                }
            }
            WorkflowChange::Control { workflow, request, control } => {
                changed.control_workflow(*workflow, *request, *control, at)?;
            }
            WorkflowChange::Step { workflow, serial, step } => {
                let record = WorkflowRecord::clone(self.find_workflow(*workflow)?);
                if record.serial != *serial || !record.status.is_active() {
                    let text = format!("workflow {workflow} has changed meanwhile");
                    return refuse(FaultCode::ChangedMeanwhile, text);
                }
                changed.take_workflow_step(record, step, at)?;
            }
        }
        *self = changed;
        Ok(())
    }

    fn add_workflow(
        &mut self,
        request: RequestId,
        spec: &Arc<WorkflowSpec>,
        job_defaults: &JobDefaults,
        at: Timestamp,
    ) -> Result<(), Fault> {
        self.check_active()?;
        self.check_workflow_conflicts(spec)?;
        let unfinished = self.workflows.values().filter(|record| !record.status.is_final());
        let n_unfinished = unfinished.count();
        // Members can apply manifests, and must leave room for the maintenance of nodes.
        let is_apply = spec.kind() == WorkflowKind::Apply;
        if n_unfinished >= UNFINISHED_WORKFLOWS_MAX / if is_apply { 2 } else { 1 } {
            let text = format!("{n_unfinished} workflows are unfinished; abort some");
            return refuse(FaultCode::InsufficientResources, text);
        }
        if let WorkflowSpec::Apply(spec) = spec.as_ref() {
            spec.expected.iter().try_for_each(|expected| self.check_expectation(expected))?;
        }
        self.last_workflow = self.last_workflow.next();
        self.store_workflow(WorkflowRecord {
            id: self.last_workflow,
            request,
            last_control: None,
            serial: Serial(0),
            status: WorkflowStatus::Starting,
            abort: None,
            problem: None,
            spec: Arc::clone(spec),
            job_defaults: job_defaults.clone(),
            progress: spec.initial_progress(),
            jobs: Vec::new(),
            log: Vec::new(),
            started: at,
            resumed: at,
            ended: None,
        });
        Ok(())
    }

    fn control_workflow(
        &mut self,
        workflow: WorkflowId,
        request: RequestId,
        control: WorkflowControl,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let mut record = WorkflowRecord::clone(self.find_workflow(workflow)?);
        if record.last_control != Some(request) {
            record.last_control = Some(request);
            apply_control(&mut record, control, at)?;
            // Even an abort may start guests.
            if record.status.is_active() && !record.spec.is_power_off() {
                self.check_no_power_off()?;
            }
            self.store_workflow(record);
        }
        Ok(())
    }

    fn check_no_power_off(&self) -> Result<(), Fault> {
        let mut unfinished = self.workflows.values().filter(|other| !other.status.is_final());
        match unfinished.find(|other| other.spec.is_power_off()) {
            Some(other) => Err(conflict_fault(other)),
            None => Ok(()),
        }
    }

    fn take_workflow_step(
        &mut self,
        mut record: WorkflowRecord,
        step: &WorkflowStep,
        at: Timestamp,
    ) -> Result<(), Fault> {
        if !step.deltas.is_empty() {
            self.change_config(&step.deltas, at)?;
            if let WorkflowSpec::Apply(spec) = record.spec.as_ref() {
                self.record_new_projects(spec, &step.deltas);
            }
        }
        if let Some(progress) = &step.progress {
            record.progress = progress.clone();
            record.jobs.clear();
        }
        append_to_log(&mut record, step.events.iter().cloned(), at);
        if !step.jobs.is_empty() {
            self.submit_workflow_jobs(&mut record, &step.jobs, at)?;
        }
        if let Some(stop) = &step.stop {
            (record.status, record.problem) = match stop {
                WorkflowStop::Paused(problem) => (WorkflowStatus::Paused, Some(problem.clone())),
                WorkflowStop::Failed(problem) => (WorkflowStatus::Failed, Some(problem.clone())),
                WorkflowStop::Succeeded => (WorkflowStatus::Succeeded, None),
                WorkflowStop::Aborted => (WorkflowStatus::Aborted, None),
            };
        }
        if record.status.is_final() {
            record.ended = Some(at);
            record.drop_work();
            self.secrets.remove(&SecretName::workflow_commands(record.request));
            self.forget_old_workflows(record.spec.kind());
        }
        self.store_workflow(record);
        Ok(())
    }

    fn submit_workflow_jobs(
        &mut self,
        record: &mut WorkflowRecord,
        jobs: &[StepJob],
        at: Timestamp,
    ) -> Result<(), Fault> {
        let mut id = self.last_job;
        let complete: Vec<NewJob> = jobs.iter().map(|job| complete_job(record, job, at)).collect();
        self.submit_follow_ups(&complete, at)?;
        let mut logged = Vec::new();
        for job in jobs {
            id = id.next();
            record.jobs.push(WorkflowJob { id, subject: job.subject.clone(), outcome: None });
            logged.push(LoggedJob { id, subject: job.subject.clone() });
        }
        append_to_log(record, [WorkflowEvent::Jobs(logged)], at);
        Ok(())
    }

    /// Stores a changed record under its next serial.
    fn store_workflow(&mut self, mut record: WorkflowRecord) {
        record.serial = record.serial.next();
        self.workflows.insert(record.id, Arc::new(record));
    }

    /// Makes room for one more finished workflow of this kind.
    fn forget_old_workflows(&mut self, kind: WorkflowKind) {
        let mut finished: Vec<(Option<Timestamp>, WorkflowId)> = Vec::new();
        for record in self.workflows.values() {
            if record.status.is_final() && record.spec.kind() == kind {
                finished.push((record.ended, record.id));
            }
        }
        finished.sort_unstable();
        for (_, id) in finished.iter().rev().skip(FINISHED_WORKFLOWS_MAX - 1) {
            self.workflows.remove(id);
        }
    }

    /// Copies the outcome of a job that has just ended into the workflow that submitted it, if any.
    /// The serial stays the same, because this invalidates no step that was decided before.
    pub(in crate::state) fn record_workflow_job_end(&mut self, id: JobId, at: Timestamp) {
        let found = self.workflows.values().find_map(|record| {
            let index = record.jobs.binary_search_by_key(&id, |job| job.id).ok()?;
            Some((record.id, index))
        });
        let Some((workflow, index)) = found else { return };
        let Some(job) = self.jobs.get(&id).cloned() else { return };
        let error = (job.status() != JobStatus::Success).then(|| {
            let fault = job.ops.iter().find_map(|op| op.fault.as_ref());
            truncate(&fault.map_or_else(|| job.status().to_string(), Fault::one_line))
        });
        let result = job.ops.last().and_then(|op| op.result.clone()).unwrap_or_default();
        if let Some(record) = self.workflows.get_mut(&workflow) {
            Arc::make_mut(record).jobs[index].outcome = Some(JobOutcome { at, error, result });
        }
        if let Some(record) = self.workflows.get(&workflow).cloned()
            && let WorkflowSpec::Apply(spec) = record.spec.as_ref()
        {
            self.record_provenance(spec, &record.jobs[index].subject, &job);
        }
    }

    /// Pauses all workflows, because the recovered state may lack their last steps.
    pub(in crate::state) fn pause_workflows_after_recovery(&mut self, at: Timestamp) {
        let problem = WorkflowProblem::new("the cluster was recovered from an earlier state")
            .hint("the workflow may have got further than it shows, and would repeat those steps");
        self.pause_workflows(&problem, at, |_| true);
    }

    fn pause_workflows_for_power_off(&mut self, power_off: WorkflowId, at: Timestamp) {
        let problem = WorkflowProblem::new(format!("workflow {power_off} switched nodes off"))
            .hint("first bring them back with `gnt-cluster epo --on`");
        self.pause_workflows(&problem, at, |record| !record.spec.is_power_off());
    }

    fn pause_workflows(
        &mut self,
        problem: &WorkflowProblem,
        at: Timestamp,
        is_selected: impl Fn(&WorkflowRecord) -> bool,
    ) {
        for old in self.workflows.clone().values() {
            if old.status.is_active() && is_selected(old.as_ref()) {
                let mut record = WorkflowRecord::clone(old);
                record.status = WorkflowStatus::Paused;
                record.problem = Some(problem.clone());
                let event = WorkflowEvent::Warning(format!("Paused: {}", problem.text));
                append_to_log(&mut record, [event], at);
                self.store_workflow(record);
            }
        }
    }
}

fn conflict_fault(other: &WorkflowRecord) -> Fault {
    let id = other.id;
    let text = format!(
        "workflow {id} ({}, {}) is unfinished; see `gantry workflow info {id}`, or end it with \
         `gantry workflow abort {id}`",
        other.spec.kind().as_str(),
        other.status.as_str()
    );
    Fault::new(FaultCode::WrongState, text)
}

fn apply_control(
    record: &mut WorkflowRecord,
    control: WorkflowControl,
    at: Timestamp,
) -> Result<(), Fault> {
    if record.status.is_final() {
        let text = format!("workflow {} has ended: {}", record.id, record.status.as_str());
        return refuse(FaultCode::WrongState, text);
    }
    let is_paused = record.status == WorkflowStatus::Paused;
    match control {
        WorkflowControl::Pause => {
            if !is_paused {
                append_to_log(record, [WorkflowEvent::Message("Paused by a user.".to_owned())], at);
            }
            record.status = WorkflowStatus::Paused;
            return Ok(());
        }
        WorkflowControl::Resume if is_paused => {
            append_to_log(record, [WorkflowEvent::Message("Resumed by a user.".to_owned())], at);
        }
        WorkflowControl::Resume => {}
        WorkflowControl::Abort(mode) => record.abort = record.abort.max(Some(mode)),
    }
    record.status =
        if record.abort.is_some() { WorkflowStatus::Aborting } else { WorkflowStatus::Running };
    record.problem = None;
    record.resumed = at;
    Ok(())
}

fn complete_job(record: &WorkflowRecord, job: &StepJob, at: Timestamp) -> NewJob {
    let defaults = &record.job_defaults;
    let own_reason = Reason::new(WORKFLOW_SOURCE, record.id.to_string(), at);
    let mut ops = job.ops.clone();
    for op in &mut ops {
        let mut reason = defaults.reason.clone();
        reason.append(&mut op.common.reason);
        reason.push(own_reason.clone());
        op.common.reason = reason;
        op.common.origin = match op.common.origin {
            Origin::Repair { .. } => {
                Origin::Repair { user: defaults.origin.user().map(str::to_owned) }
            }
            _ if matches!(defaults.origin, Origin::Tenant { .. }) => defaults.origin.clone(),
            // A client cannot pose as the master through a workflow.
            _ => Origin::from_user(defaults.origin.user()),
        };
        op.common.priority = defaults.priority;
        op.common.debug_level = defaults.debug_level;
    }
    NewJob { ops }
}

fn append_to_log(
    record: &mut WorkflowRecord,
    events: impl IntoIterator<Item = WorkflowEvent>,
    at: Timestamp,
) {
    for mut event in events {
        if let WorkflowEvent::Message(text) | WorkflowEvent::Warning(text) = &mut event {
            *text = truncate(text);
        }
        let serial = record.log_serial() + 1;
        record.log.push(Arc::new(WorkflowLogEntry { serial, at, event }));
    }
    // The last entry always stays, because the next one is numbered after it.
    let mut n_items = 0;
    let mut n_kept = 0;
    for entry in record.log.iter().rev() {
        n_items += if let WorkflowEvent::Jobs(jobs) = &entry.event { jobs.len() } else { 1 };
        if n_items > LOG_ITEMS_MAX && n_kept > 0 {
            break;
        }
        n_kept += 1;
    }
    let n_dropped = record.log.len() - n_kept;
    record.log.drain(..n_dropped);
}

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
