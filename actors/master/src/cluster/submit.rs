//! Job submission.
//!
//! A leader that has lost its quorum may commit a submission much later, after the client has given
//! up. Such a job must not start, so a second log entry acknowledges each job. Only then does the
//! client get the job id and the job start.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_engine::state::{Applied, ClusterState, Command, LevelTooLow};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::messages::{QuerySubmission, SubmitJobs};
use gantry_model::opcodes::{Dependency, JobStatus, NewJob, OpCode, PRIORITIES_SUBMITTED};
use gantry_runtime::{Context, Handler, Reply, Sender};
use gantry_wire::{RequestId, TraceId};

use super::ClusterActor;
use super::archive::load_archived_job;
use super::host_names::qualify_names;
use super::sealing::{check_no_sealed_references, seal};
use crate::context::MasterContext;
use crate::job::expected::{check_expected, check_membership};

/// How long a client can still claim a job whose submission was not answered. This is longer than
/// a client retries. A lower value ends jobs that are about to be claimed; a higher one starts jobs
/// that their users have given up on.
const UNANSWERED_JOB_TIMEOUT: Duration = Duration::from_secs(120);

type SubmitReply = Reply<Result<Vec<Result<JobId, Fault>>, Fault>>;

impl Handler<SubmitJobs> for ClusterActor {
    fn handle(&mut self, message: SubmitJobs, reply: SubmitReply, ctx: &mut Context<Self>) {
        let SubmitJobs { request, mut jobs, ignores_drain } = message;
        let state = self.context.state();
        if let Err(fault) = super::queue::check_not_drained(&state, request)
            && !ignores_drain
        {
            return reply.send(Err(fault));
        }
        let mut ops = jobs.iter().flat_map(|job| &job.ops);
        if ctx.delivery().from != Sender::Local
            && ops.any(|op| op.common.origin.is_reserved_for_master())
        {
            let text = "origin: only the master submits the jobs of fencing and of schedules";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let mut checks: Vec<Result<(), Fault>> = jobs
            .iter_mut()
            .map(|job| complete_names(job, &state).and_then(|()| check_job(job, state.level)))
            .collect();
        renumber_dependencies(&mut jobs, &mut checks);
        let accepted: Vec<NewJob> = jobs
            .into_iter()
            .zip(&checks)
            .filter(|(_, check)| check.is_ok())
            .map(|(job, _)| job)
            .collect();
        self.submit(request, accepted, ctx, move |_, submitted, _| {
            reply.send(submitted.map(|ids| {
                let mut ids = ids.into_iter();
                let missing = || Fault::new(FaultCode::InternalError, "the job got no id");
                checks
                    .into_iter()
                    .map(|check| check.and_then(|()| ids.next().ok_or_else(missing)))
                    .collect()
            }));
        });
    }
}

impl Handler<QuerySubmission> for ClusterActor {
    fn handle(
        &mut self,
        message: QuerySubmission,
        reply: Reply<Result<Vec<JobId>, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(self.context.verified_state().and_then(|state| {
            state.check_key_is_free(message.request)?;
            let is_acknowledged = |id: &&JobId| {
                !self.reported_as_failed.contains(id)
                    && state.jobs.get(*id).is_none_or(|job| job.acknowledged)
            };
            let jobs = state.requests.get(&message.request).map_or(&[][..], |jobs| jobs);
            Ok(jobs.iter().filter(is_acknowledged).copied().collect())
        }));
    }
}

impl ClusterActor {
    /// Submits validated jobs and calls `then` with their ids once they are acknowledged.
    pub(super) fn submit(
        &mut self,
        request: RequestId,
        jobs: Vec<NewJob>,
        ctx: &mut Context<Self>,
        then: impl FnOnce(&mut Self, Result<Vec<JobId>, Fault>, &mut Context<Self>) + 'static,
    ) {
        if jobs.is_empty() {
            then(self, Ok(Vec::new()), ctx);
            return;
        }
        let context = self.context.clone();
        let term = context.term;
        let submitting = async move {
            let mut jobs = jobs;
            qualify_names(&context, &mut jobs).await;
            drop_satisfied_dependencies(&context, &mut jobs).await;
            let secrets = seal(&context, request, &mut jobs).await?;
            context.commit_for_client(Command::Submit { term, request, jobs, secrets }).await
        };
        ctx.spawn_then(submitting, move |actor, applied, ctx| {
            let ids = match applied {
                Ok(Applied::Jobs(ids)) => ids,
                Ok(other) => {
                    let text = format!("the log answered {other:?} to a submission");
                    return then(actor, Err(Fault::new(FaultCode::InternalError, text)), ctx);
                }
                Err(fault) => return then(actor, Err(fault), ctx),
            };
            let context = actor.context.clone();
            let acknowledge = Command::Acknowledge { term, jobs: ids.clone() };
            let acknowledging = async move { context.commit_for_client(acknowledge).await };
            ctx.spawn_then(acknowledging, move |actor, acknowledged, ctx| {
                if let Err(fault) = acknowledged {
                    actor.reported_as_failed.extend(ids);
                    return then(actor, Err(fault), ctx);
                }
                actor.reported_as_failed.retain(|job| !ids.contains(job));
                actor.traces.extend(ids.iter().map(|id| (*id, TraceId::from(request))));
                actor.enqueue(ids.iter().copied());
                // Reply first, so that the client can already watch the job while it starts.
                then(actor, Ok(ids), ctx);
                actor.start_jobs(ctx);
            });
        });
    }

    /// Periodically ends the jobs that no client has claimed in time, and enqueues all other queued
    /// jobs in case the scheduler has missed one.
    pub(super) fn expire_unanswered(&self, ctx: &mut Context<Self>) {
        ctx.after(UNANSWERED_JOB_TIMEOUT, |actor, ctx| {
            let state = actor.context.state();
            actor.reported_as_failed.retain(|job| state.unfinished.contains(job));
            let record = |id: &JobId| state.jobs.get(id);
            let is_unanswered = |id: &JobId| {
                actor.reported_as_failed.contains(id)
                    || record(id).is_some_and(|job| job.is_unacknowledged())
            };
            let (unanswered, answered): (BTreeSet<JobId>, BTreeSet<JobId>) =
                state.unfinished.iter().copied().partition(is_unanswered);
            // A job is overdue if it was also unanswered at the previous check. Timestamps would
            // be unreliable, because clocks jump.
            let overdue = unanswered.intersection(&actor.previously_unanswered).copied();
            let (acknowledged_late, unacknowledged) =
                overdue.partition(|id| record(id).is_some_and(|job| job.acknowledged));
            actor.previously_unanswered = unanswered;
            actor.enqueue(answered);
            actor.start_jobs(ctx);
            ctx.spawn_then(
                end_unanswered_jobs(actor.context.clone(), acknowledged_late, unacknowledged),
                |actor, ended, ctx| {
                    for id in ended {
                        actor.on_job_ended(id, ctx);
                    }
                    actor.expire_unanswered(ctx);
                },
            );
        })
        .detach();
    }

    pub(super) fn enqueue(&mut self, ids: impl IntoIterator<Item = JobId>) {
        let state = self.context.state();
        for id in ids {
            let queued = state.jobs.get(&id).filter(|job| job.status() == JobStatus::Queued);
            if let Some(record) = queued.filter(|job| job.start.is_none()) {
                self.scheduler.enqueue(id, record.priority());
            }
        }
    }
}

/// Removes dependencies on archived jobs that ended as required. Any other dependency on an
/// archived job makes the new job fail.
async fn drop_satisfied_dependencies(context: &MasterContext, jobs: &mut [NewJob]) {
    let state = context.state();
    let is_archived = |dependency: &Dependency| {
        let id = dependency.job;
        dependency.back.is_none() && id <= state.last_job && !state.jobs.contains_key(&id)
    };
    let mut statuses: BTreeMap<JobId, Option<JobStatus>> = BTreeMap::new();
    for op in jobs.iter_mut().flat_map(|job| &mut job.ops) {
        for id in op
            .common
            .depends
            .iter()
            .filter(|dependency| is_archived(dependency))
            .map(|dependency| dependency.job)
        {
            if let Entry::Vacant(entry) = statuses.entry(id) {
                entry.insert(load_archived_job(context, id).await.ok().map(|job| job.status()));
            }
        }
        op.common.depends.retain(|dependency| {
            let status = statuses.get(&dependency.job).copied().flatten();
            let states = &dependency.states;
            !status.is_some_and(|status| states.is_empty() || states.contains(&status))
        });
    }
}

/// Ends jobs whose clients never got an id: `late` ones were acknowledged after the client was told
/// of a failure, `due` ones were never acknowledged. Returns the jobs that were ended.
async fn end_unanswered_jobs(
    context: MasterContext,
    late: Vec<JobId>,
    due: Vec<JobId>,
) -> Vec<JobId> {
    let term = context.term;
    let mut ended = Vec::new();
    if !due.is_empty() {
        tracing::warn!(?due, "these jobs were never acknowledged to a client and will not start");
        if let Ok(Applied::Jobs(ids)) = context.commit(Command::Expire { term, jobs: due }).await {
            ended = ids;
        }
    }
    for job in late {
        tracing::warn!(%job, "its client was told that the submission failed; it will not start");
        if context.commit(Command::Cancel { term, job, kill: false }).await.is_ok() {
            ended.push(job);
        }
    }
    ended
}

/// Expands abbreviated node and instance names, so that objects created later cannot change their
/// meaning. Unknown names are kept, because an earlier job may create them. Also adds the firmware
/// disks that a new instance needs.
pub(super) fn complete_names(job: &mut NewJob, state: &ClusterState) -> Result<(), Fault> {
    let ignore_unknown = |fault: Fault| match fault.code {
        FaultCode::UnknownEntity => Ok(()),
        _ => Err(fault),
    };
    for request in &mut job.ops {
        gantry_ops::add_firmware_disks(&mut request.op, state);
        let named = request.op.referenced_names();
        for name in named.nodes {
            match state.find_node(name.as_str()) {
                Ok(node) => *name = node.name.clone(),
                Err(fault) => ignore_unknown(fault)?,
            }
        }
        for name in named.instances {
            match state.find_instance(name.as_str()) {
                Ok(instance) => *name = instance.name.clone(),
                Err(fault) => ignore_unknown(fault)?,
            }
        }
        check_expected(&request.common, state).or_else(ignore_unknown)?;
        check_membership(request, state)?;
    }
    Ok(())
}

/// Adjusts relative dependencies, which must not count rejected jobs because those get no id. A job
/// that depends on a rejected job is rejected too.
fn renumber_dependencies(jobs: &mut [NewJob], checks: &mut [Result<(), Fault>]) {
    for idx in 0..jobs.len() {
        let n_rejected_before =
            |end: usize| checks[..end].iter().filter(|result| result.is_err()).count();
        let depends = jobs[idx].ops.iter_mut().flat_map(|op| &mut op.common.depends);
        let mut rejection = None;
        for back in depends.filter_map(|dependency| dependency.back.as_mut()) {
            let distance = usize::try_from(*back).unwrap_or(usize::MAX);
            let target = idx.checked_sub(distance);
            if let Some(fault) = target.and_then(|target| checks[target].as_ref().err()) {
                let text = "the job depends on one that was refused";
                rejection = Some(fault.clone().context(text));
            }
            let gaps = n_rejected_before(idx) - n_rejected_before(target.unwrap_or(0));
            *back -= u32::try_from(gaps).unwrap_or(*back).min(*back);
        }
        if let (Some(fault), Ok(())) = (rejection, &checks[idx]) {
            checks[idx] = Err(fault);
        }
    }
}

/// The fault for a priority that clients may not use.
pub(super) fn invalid_priority_fault(priority: i8) -> Fault {
    let text = format!("priority {priority} is not one of -10, 0, 10");
    Fault::new(FaultCode::WrongInput, text)
}

/// Validates a job as far as the state level alone allows.
pub(super) fn check_job(job: &NewJob, level: u32) -> Result<(), Fault> {
    let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
    if job.ops.is_empty() {
        return refuse("a job needs at least one opcode".into());
    }
    check_no_sealed_references(job)?;
    for request in &job.ops {
        let priority = request.common.priority;
        if !PRIORITIES_SUBMITTED.contains(&priority) {
            return Err(invalid_priority_fault(priority));
        }
        let operation = request.op.op_id();
        let required = request.op.level();
        if required > level {
            return Err(LevelTooLow { operation, required, level }.into());
        }
        if let OpCode::NodeAdd(_) = request.op {
            return refuse(
                "nodes are added by presenting a join token, not by submitting a job".into(),
            );
        }
        gantry_ops::check_arguments(&request.op)?;
    }
    Ok(())
}
