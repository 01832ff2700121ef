//! A job's handle to the master's cluster and lock actors, which may be on another node.

use futures_util::future::LocalBoxFuture;
use gantry_engine::state::{Command, JobEntry, JobFact};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobId, Revision};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::messages::{AcquireLocks, ReleaseLocks, job_path, locks_path};
use gantry_runtime::{ActorRef, LocalRef};
use gantry_wire::{Message, NotDelivered};

use super::LOCK_WAIT_MAX;
use crate::cluster::ClusterActor;
use crate::context::{COMMIT_DEADLINE, MasterContext};
use crate::job::hosting::{
    AcquireHosted, CATCH_UP, CommitHosted, Hosted, HostedLocks, JobNews, Placement, TellHosted,
};
use crate::locks::LockActor;

/// The locks that a job holds, or the reason why its request was rejected.
pub(super) type Granted = Result<Vec<(LockName, LockMode)>, Fault>;

/// How a job reaches the master's actors.
#[derive(Clone)]
pub(super) enum Side {
    /// The job runs on the master.
    Master { cluster: LocalRef<ClusterActor>, locks: LocalRef<LockActor> },
    /// The job is hosted on this node for a remote master.
    Host(Hosted),
}

/// The job's proxy on the master.
fn on_master<M: Message>(context: &MasterContext, hosted: &Hosted, job: JobId) -> ActorRef<M> {
    context.system.remote(hosted.master.into(), job_path(job))
}

/// The fault for an unknown outcome, after which the job must be placed again.
fn lost(attempted: &str, error: &(dyn std::error::Error + 'static)) -> Fault {
    Fault::from_error(FaultCode::StaleToken, attempted, error)
}

/// Waits until the local state has reached the revision that a reply of the master is based on.
pub(super) async fn catch_up(context: &MasterContext, revision: Revision) -> Result<(), Fault> {
    let applied = context.store.wait_for(revision, CATCH_UP).await;
    applied.map(drop).map_err(|error| lost("follow the master", &error))
}

impl Side {
    /// Sends an update that needs no reply.
    pub(super) fn tell(
        &self,
        context: &MasterContext,
        (job, attempt): Placement,
        news: JobNews,
    ) -> Result<(), NotDelivered> {
        let (cluster, locks) = match self {
            Self::Master { cluster, locks } => (cluster, locks),
            Self::Host(hosted) => {
                return on_master(context, hosted, job).tell(TellHosted { attempt, news });
            }
        };
        match news {
            JobNews::Is(status) => cluster.act(move |cluster, _| cluster.job_is(job, status)),
            JobNews::Waits(reason) => cluster.act(move |cluster, _| cluster.job_waits(job, reason)),
            JobNews::Priority(priority) => {
                locks.act(move |locks, _| locks.change_priority(job, priority))
            }
            JobNews::GiveUp(changes) => {
                locks.act(move |locks, _| locks.give_up(job, attempt, changes))
            }
            JobNews::Release => locks.to::<ReleaseLocks>().tell(ReleaseLocks { job }),
        }
    }

    /// Sends a lock request at once. The inner result is the grant or the rejection. The outer
    /// error means that the outcome is unknown: the lock actor was restarted, or the job has
    /// withdrawn the request.
    pub(super) fn acquire(
        &self,
        context: &MasterContext,
        (job, attempt): Placement,
        priority: i8,
        changes: Vec<(LockName, LockChange)>,
    ) -> LocalBoxFuture<'static, Result<Granted, Fault>> {
        let attempted = "acquire locks";
        let Self::Host(hosted) = self else {
            let message = AcquireLocks { job, attempt, priority, changes };
            let locks = context.system.actor_ref::<AcquireLocks>(locks_path());
            let request = locks.ask(message, LOCK_WAIT_MAX);
            return Box::pin(async move {
                let answer = request.await.map_err(|error| lost(attempted, &error))?;
                Ok(answer.map(|granted| granted.held))
            });
        };
        let message = AcquireHosted { attempt, priority, changes };
        let request = on_master(context, hosted, job).ask(message, LOCK_WAIT_MAX);
        let context = context.clone();
        Box::pin(async move {
            match request.await.map_err(|error| lost(attempted, &error))? {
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
            Self::Master { cluster, .. } => {
                let cluster = cluster.clone();
                Box::pin(async move {
                    let entry = JobEntry { reign: context.reign, job, attempt, facts };
                    let committed = context.commit(Command::Job(Box::new(entry))).await;
                    let _ignored = cluster.act(move |cluster, ctx| cluster.job_moved(job, ctx));
                    committed.map(drop)
                })
            }
            Self::Host(hosted) => {
                // The master's own timeout, plus time for the round trip.
                let timeout = COMMIT_DEADLINE + CATCH_UP;
                let message = CommitHosted { attempt, facts };
                let request = on_master(&context, hosted, job).ask(message, timeout);
                Box::pin(async move {
                    let answer = request.await.map_err(|error| lost("write to the log", &error))?;
                    catch_up(&context, answer?).await
                })
            }
        }
    }
}
