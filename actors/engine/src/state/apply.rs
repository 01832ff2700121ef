//! Applies Raft log entries to the cluster state: dispatch, master takeover and job submission.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::adoption::AdoptionPhase;
use gantry_model::config::trust::SealedSecret;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, NodeUuid, Revision};
use gantry_model::jobs::{JobRecord, OpRecord};
use gantry_model::names::SecretName;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest};
use gantry_model::units::Timestamp;
use gantry_wire::RequestId;

use super::jobs::journal::may_change_config;
use super::{
    Applied, BATCH_MAX, ClusterState, Command, EmittedRecord, Entry, HistoryEvent, InitCluster,
    JobEntry,
};

impl ClusterState {
    /// Applies the entry at `revision`. The same entries in the same order produce the same state
    /// and the same results on every replica.
    ///
    /// A refused entry changes nothing except [`ClusterState::revision`].
    pub fn apply(&mut self, revision: Revision, entry: &Entry) -> Applied {
        self.apply_into(revision, entry, &mut Vec::new())
    }

    /// Like [`ClusterState::apply`], but also appends the history events to `out`, in order.
    pub fn apply_into(
        &mut self,
        revision: Revision,
        entry: &Entry,
        out: &mut Vec<EmittedRecord>,
    ) -> Applied {
        debug_assert!(revision > self.revision, "entries are applied once, in order");
        self.revision = revision;
        if let Err(error) = self.check_level(&entry.command) {
            return Applied::Refused(error.into());
        }
        let outcome = match &entry.command {
            Command::Init(init) => self.init(init),
            Command::TakeOver { node } => {
                self.with_history(None, entry.at, out, |state| state.take_over(*node))
            }
            Command::Submit { term, request, jobs, secrets } => self
                .check_term(*term)
                .and_then(|()| self.submit(*request, jobs, secrets, entry.at, out)),
            Command::Archive { term, jobs } => {
                self.check_term(*term).and_then(|()| self.archive(jobs, entry.at, out))
            }
            Command::Job(job_entry) => self
                .check_term(job_entry.term)
                .and_then(|()| self.apply_job_entry_with_history(job_entry, entry.at, out))
                .map(|()| Applied::Done),
            Command::RestartJob { term, job } => self.check_term(*term).map(|()| {
                // The job may have ended after this entry was proposed, and that is final.
                if self.unfinished.contains(job) {
                    self.change_job(*job, |job| job.attempt = job.attempt.next());
                }
                Applied::Done
            }),
            Command::Config { term, deltas } => self
                .check_term(*term)
                .and_then(|()| {
                    let change = |state: &mut Self| state.change_config(deltas, entry.at);
                    self.with_history(None, entry.at, out, change)
                })
                .map(|()| Applied::Done),
            Command::Transitions { term, seen } => self
                .check_term(*term)
                .and_then(|()| self.record_transitions(seen, entry.at, out))
                .map(|()| Applied::Done),
            Command::ForgetWriters { term, instances } => self.check_term(*term).map(|()| {
                self.forget_writers(instances);
                Applied::Done
            }),
            #[cfg(feature = "next-version")]
            Command::NextVersionTest { term, value } => self.check_term(*term).map(|()| {
                self.next_version_value = *value;
                Applied::Done
            }),
            Command::RaiseLevel { term, to } => {
                self.check_term(*term).and_then(|()| self.raise_level(*to))
            }
            Command::Cancel { term, job, kill } => self
                .check_term(*term)
                .and_then(|()| self.cancel(*job, *kill, entry.at))
                .map(|()| Applied::Done),
            Command::Acknowledge { term, jobs } => {
                self.check_term(*term).map(|()| self.acknowledge(jobs))
            }
            Command::Expire { term, jobs } => {
                self.check_term(*term).map(|()| self.expire(jobs, entry.at))
            }
            Command::ChangePriority { term, job, priority } => self
                .check_term(*term)
                .and_then(|()| self.change_priority(*job, *priority))
                .map(|()| Applied::Done),
            Command::Workflow { term, change } => self.check_term(*term).and_then(|()| {
                let apply = |state: &mut Self| state.change_workflow(change, entry.at);
                self.with_history(None, entry.at, out, apply)?;
                self.archive_excess(entry.at, out);
                Ok(Applied::Done)
            }),
        };
        self.reservation_cache.update(&self.instances, self.cluster.as_deref());
        self.instance_index.update(&self.instances);
        outcome.unwrap_or_else(Applied::Refused)
    }

    /// Applies `change` and records the old values of the changed objects in the history.
    fn with_history<T>(
        &mut self,
        job: Option<JobId>,
        at: Timestamp,
        out: &mut Vec<EmittedRecord>,
        change: impl FnOnce(&mut Self) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let before = self.clone();
        let result = change(self)?;
        if let Some(change) = self.change_since(&before, job) {
            self.emit(HistoryEvent::Change(Box::new(change)), at, out);
        }
        Ok(result)
    }

    fn apply_job_entry_with_history(
        &mut self,
        entry: &JobEntry,
        at: Timestamp,
        out: &mut Vec<EmittedRecord>,
    ) -> Result<(), Fault> {
        if !entry.facts.iter().any(may_change_config) {
            return self.apply_journal_only_entry(entry, at);
        }
        self.with_history(Some(entry.job), at, out, |state| state.apply_job_entry(entry, at))
    }

    fn check_term(&self, term: MasterTerm) -> Result<(), Fault> {
        if term != self.term {
            let text = format!("master term {term} is over, the current one is {}", self.term);
            return Err(Fault::new(FaultCode::StaleToken, text));
        }
        Ok(())
    }

    /// Checks that the cluster is neither destroyed nor merged into another. Such a cluster accepts
    /// no new work, but the job that destroyed it may still finish.
    pub(super) fn check_active(&self) -> Result<(), Fault> {
        if self.destroyed {
            return Err(Fault::new(FaultCode::WrongState, "the cluster has been destroyed"));
        }
        if self.adoption_phase() == Some(AdoptionPhase::HandedBack) {
            let text = "the cluster is going back to Ganeti; `gantry adopt hand-back` continues";
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        if let Some(successor) = &self.successor {
            let text = format!("this cluster has been merged into cluster {}", successor.name);
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        Ok(())
    }

    fn init(&mut self, init: &InitCluster) -> Result<Applied, Fault> {
        if self.cluster.is_some() || self.destroyed {
            return Err(Fault::new(FaultCode::WrongState, "the cluster already exists"));
        }
        self.level = init.level;
        self.cluster = Some(Arc::new(init.cluster.clone()));
        self.groups.insert(init.group.uuid, Arc::new(init.group.clone()));
        self.node_names.insert(init.node.name.clone(), init.node.uuid);
        self.nodes.insert(init.node.uuid, Arc::new(init.node.clone()));
        Ok(Applied::Done)
    }

    fn take_over(&mut self, node: NodeUuid) -> Result<Applied, Fault> {
        if self.cluster.is_none() {
            return Err(Fault::new(FaultCode::WrongState, "there is no cluster"));
        }
        self.term = MasterTerm(self.revision.0);
        self.master = Some(node);
        for id in self.unfinished.clone() {
            self.change_job(id, |job| job.attempt = job.attempt.next());
        }
        Ok(Applied::MasterTerm(self.term))
    }

    fn submit(
        &mut self,
        request: RequestId,
        jobs: &[NewJob],
        secrets: &BTreeMap<SecretName, SealedSecret>,
        at: Timestamp,
        out: &mut Vec<EmittedRecord>,
    ) -> Result<Applied, Fault> {
        if let Some(ids) = self.requests.get(&request) {
            return Ok(Applied::Jobs(ids.as_ref().clone()));
        }
        self.check_key_is_free(request)?;
        self.check_jobs(jobs)?;
        let mut sealed = jobs.iter().flat_map(|job| &job.ops).filter_map(|op| op.op.secret());
        if let Some(name) = sealed.find(|name| !secrets.contains_key(*name)) {
            let text = format!("the submission refers to secret {name} but does not contain it");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        self.add_secrets(secrets)?;
        let ids: Vec<JobId> = jobs.iter().map(|job| self.add_job(job, at)).collect();
        self.remember_request(request, &ids);
        self.archive_excess(at, out);
        Ok(Applied::Jobs(ids))
    }

    /// Submits follow-up jobs for an opcode. They count as acknowledged, like their parent job.
    pub(super) fn submit_follow_ups(
        &mut self,
        jobs: &[NewJob],
        at: Timestamp,
    ) -> Result<(), Fault> {
        self.check_jobs(jobs)?;
        let ids: Vec<JobId> = jobs.iter().map(|job| self.add_job(job, at)).collect();
        self.acknowledge(&ids);
        Ok(())
    }

    fn check_jobs(&self, jobs: &[NewJob]) -> Result<(), Fault> {
        self.check_active()?;
        if jobs.len() > BATCH_MAX || jobs.iter().any(|job| job.ops.len() > BATCH_MAX) {
            let text = format!("more than {BATCH_MAX} jobs or opcodes in one submission");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        if jobs.iter().any(|job| job.ops.is_empty()) {
            return Err(Fault::new(FaultCode::WrongInput, "a job needs at least one opcode"));
        }
        self.check_queue_capacity(jobs)?;
        let numbers = (self.last_job.0 + 1..).map(JobId);
        if let Some((id, _)) = numbers.zip(jobs).find(|(id, job)| !can_resolve(*id, job)) {
            let text = format!("job {id} would depend on a job before the first one");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        Ok(())
    }

    fn add_job(&mut self, job: &NewJob, at: Timestamp) -> JobId {
        let id = self.last_job.next();
        self.last_job = id;
        let record = JobRecord {
            id,
            ops: job.ops.iter().map(|input| queued_op(id, input)).collect(),
            received: at,
            start: None,
            end: None,
            attempt: JobAttempt(1),
            cancel: false,
            kill: false,
            acknowledged: false,
        };
        self.jobs.insert(id, Arc::new(record));
        self.unfinished.insert(id);
        id
    }

    /// Changes a job's record in place; does nothing if it does not exist.
    pub(super) fn change_job(&mut self, id: JobId, change: impl FnOnce(&mut JobRecord)) {
        if let Some(job) = self.jobs.get_mut(&id) {
            change(Arc::make_mut(job));
        }
    }

    /// Ends a job. Releases its locks and erases the data that only a running job needs, including
    /// its secret parameters.
    pub(super) fn finish_job(&mut self, id: JobId, at: Timestamp) {
        let secrets = &mut self.secrets;
        // A backup repository keeps using the secret of the job that configured it.
        let is_in_use = |name: &SecretName| {
            self.repositories
                .values()
                .flat_map(|repository| repository.sealed_secret_names())
                .any(|used| used == name)
        };
        if let Some(job) = self.jobs.get_mut(&id) {
            let job = Arc::make_mut(job);
            job.end = Some(at);
            for op in &mut job.ops {
                op.plan = None;
                op.input.op.redact();
                if let Some(params) = op.input.op.secret_mut() {
                    if let Some(secret) = params.secret() {
                        for name in [secret.clone(), secret.credentials()] {
                            if !is_in_use(&name) {
                                secrets.remove(&name);
                            }
                        }
                    }
                    *params = params.redacted().into();
                }
                op.steps = Vec::new();
                op.log.shrink_to_fit();
                op.rolling_back = None;
            }
        }
        self.record_workflow_job_end(id, at);
        self.record_task_outcomes(id, at);
        self.unfinished.remove(&id);
        self.locks.remove(&id);
    }
}

/// Whether all dependencies of `job` resolve to valid job IDs if the job gets `id`.
fn can_resolve(id: JobId, job: &NewJob) -> bool {
    let mut dependencies = job.ops.iter().flat_map(|op| &op.common.depends);
    dependencies.all(|dependency| dependency.resolve(id).is_some())
}

fn queued_op(id: JobId, input: &OpRequest) -> OpRecord {
    let mut input = input.clone();
    for dependency in &mut input.common.depends {
        if let Some(resolved) = dependency.resolve(id) {
            *dependency = resolved;
        }
    }
    OpRecord {
        input,
        status: JobStatus::Queued,
        result: None,
        created: Vec::new(),
        fault: None,
        log: Vec::new(),
        start: None,
        exec: None,
        end: None,
        plan: None,
        steps: Vec::new(),
        rolling_back: None,
        priority: None,
    }
}
