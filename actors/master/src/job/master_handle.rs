//! A job's handle to the master's cluster and lock actors, which may be on another node.

use futures_util::future::LocalBoxFuture;
use gantry_engine::state::{Command, JobEntry, JobFact};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobId, Revision};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::messages::{AcquireLocks, ReleaseLocks, job_path, locks_path};
use gantry_runtime::{ActorRef, LocalRef};
use gantry_wire::{Message, NotDelivered};

use super::LOCK_TIMEOUT;
use crate::cluster::ClusterActor;
use crate::context::{COMMIT_TIMEOUT, MasterContext};
use crate::job::hosting::{
    AcquireHosted, CATCH_UP_TIMEOUT, CommitHosted, HostContext, HostedJobUpdate, HostedLocks,
    JobUpdate, Placement,
};
use crate::locks::LockActor;

/// The locks that a job holds, or the reason why its request was rejected.
pub(super) type LockResult = Result<Vec<(LockName, LockMode)>, Fault>;

/// How a job reaches the master's actors.
#[derive(Clone)]
pub(super) enum MasterHandle {
    /// The job runs on the master.
    Local { cluster: LocalRef<ClusterActor>, locks: LocalRef<LockActor> },
    /// The job is hosted on this node for a remote master.
    Remote(HostContext),
}

/// The job's proxy on the master.
fn master_job_actor<M: Message>(
    context: &MasterContext,
    hosted: &HostContext,
    job: JobId,
) -> ActorRef<M> {
    context.system.remote(hosted.master.into(), job_path(job))
}

/// The fault for an unknown outcome, after which the job must be placed again.
fn unknown_outcome_fault(attempted: &str, error: &(dyn std::error::Error + 'static)) -> Fault {
    Fault::from_error(FaultCode::StaleToken, attempted, error)
}

/// Waits until the local state has reached the revision that a reply of the master is based on.
pub(super) async fn catch_up(context: &MasterContext, revision: Revision) -> Result<(), Fault> {
    let applied = context.store.wait_for(revision, CATCH_UP_TIMEOUT).await;
    applied.map(drop).map_err(|error| unknown_outcome_fault("follow the master", &error))
}

impl MasterHandle {
    /// Sends an update that needs no reply.
    pub(super) fn notify(
        &self,
        context: &MasterContext,
        (job, attempt): Placement,
        update: JobUpdate,
    ) -> Result<(), NotDelivered> {
        let (cluster, locks) = match self {
            Self::Local { cluster, locks } => (cluster, locks),
            Self::Remote(hosted) => {
                return master_job_actor(context, hosted, job)
                    .tell(HostedJobUpdate { attempt, update });
            }
        };
        match update {
            JobUpdate::Status(status) => {
                cluster.act(move |cluster, _| cluster.set_job_status(job, status))
            }
            JobUpdate::WaitReason(reason) => {
                cluster.act(move |cluster, _| cluster.set_wait_reason(job, reason))
            }
            JobUpdate::Priority(priority) => {
                locks.act(move |locks, _| locks.change_priority(job, priority))
            }
            JobUpdate::RelaxLocks(changes) => {
                locks.act(move |locks, _| locks.relax_locks(job, attempt, changes))
            }
            JobUpdate::ReleaseLocks => locks.to::<ReleaseLocks>().tell(ReleaseLocks { job }),
            JobUpdate::Ending => cluster.act(move |cluster, ctx| cluster.on_job_ending(job, ctx)),
        }
    }

    /// Sends a lock request at once. The inner result is the grant or the rejection. The outer
    /// error means that the outcome is unknown: the lock actor has failed, or the job has
    /// withdrawn the request.
    pub(super) fn acquire(
        &self,
        context: &MasterContext,
        (job, attempt): Placement,
        priority: i8,
        changes: Vec<(LockName, LockChange)>,
    ) -> LocalBoxFuture<'static, Result<LockResult, Fault>> {
        let attempted = "acquire locks";
        let Self::Remote(hosted) = self else {
            let message = AcquireLocks { job, attempt, priority, changes };
            let locks = context.system.actor_ref::<AcquireLocks>(locks_path());
            let request = locks.ask(message, LOCK_TIMEOUT);
            return Box::pin(async move {
                let answer =
                    request.await.map_err(|error| unknown_outcome_fault(attempted, &error))?;
                Ok(answer.map(|granted| granted.held))
            });
        };
        let message = AcquireHosted { attempt, priority, changes };
        let request = master_job_actor(context, hosted, job).ask(message, LOCK_TIMEOUT);
        let context = context.clone();
        Box::pin(async move {
            match request.await.map_err(|error| unknown_outcome_fault(attempted, &error))? {
                Ok(HostedLocks { held, revision }) => {
                    catch_up(&context, revision).await?;
                    Ok(Ok(held))
                }
                Err(fault) => Ok(Err(fault)),
            }
        })
    }

    /// Commits facts and notifies the clients that wait for the job.
    pub(super) fn commit(
        &self,
        context: &MasterContext,
        (job, attempt): Placement,
        facts: Vec<JobFact>,
    ) -> LocalBoxFuture<'static, Result<(), Fault>> {
        let context = context.clone();
        match self {
            Self::Local { cluster, .. } => {
                let cluster = cluster.clone();
                Box::pin(async move {
                    let entry = JobEntry { term: context.term, job, attempt, facts };
                    let committed = context.commit(Command::Job(Box::new(entry))).await;
                    let _ignored =
                        cluster.act(move |cluster, ctx| cluster.on_job_updated(job, ctx));
                    committed.map(drop)
                })
            }
            Self::Remote(hosted) => {
                // The master's own timeout, plus time for the round trip.
                let timeout = COMMIT_TIMEOUT + CATCH_UP_TIMEOUT;
                let message = CommitHosted { attempt, facts };
                let request = master_job_actor(&context, hosted, job).ask(message, timeout);
                Box::pin(async move {
                    let answer = request
                        .await
                        .map_err(|error| unknown_outcome_fault("write to the log", &error))?;
                    catch_up(&context, answer?).await
                })
            }
        }
    }
}
