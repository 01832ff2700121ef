//! Submits, cancels and archives the rounds of asynchronous replicas.

use std::time::Duration;

use gantry_engine::automation::ReplicationEffects;
use gantry_engine::state::Command;
use gantry_model::ids::JobId;
use gantry_runtime::Context;
use gantry_wire::RequestId;

use super::ClusterActor;
use crate::reconcilers::archive::{ARCHIVE_BATCH_MAX, archive_batch};

/// A round starts up to this late. It also limits how many rounds a cluster manages per minute.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl ClusterActor {
    /// Polls for due rounds. The next poll is scheduled only after this poll's jobs are committed,
    /// and repeats whatever has failed.
    pub(super) fn run_replication_rounds(&self, ctx: &mut Context<Self>) {
        ctx.after(POLL_INTERVAL, |actor, ctx| {
            let context = actor.context.clone();
            let ReplicationEffects { jobs, to_cancel, mut to_archive } =
                context.state().replication_effects(&actor.observed, context.now());
            for job in to_cancel {
                actor.cancel_round(job, ctx);
            }
            if !to_archive.is_empty() {
                to_archive.truncate(ARCHIVE_BATCH_MAX);
                let archive = async move { archive_batch(&context, to_archive).await };
                ctx.spawn_then(archive, |_, _, _| {});
            }
            if jobs.is_empty() {
                return actor.run_replication_rounds(ctx);
            }
            let request = RequestId(ctx.system().platform().random_uuid());
            actor.submit(request, jobs, ctx, |actor, submitted, ctx| {
                if let Err(fault) = submitted {
                    tracing::debug!(fault = fault.one_line(), "replication rounds are delayed");
                }
                actor.run_replication_rounds(ctx);
            });
        })
        .detach();
    }

    fn cancel_round(&self, job: JobId, ctx: &mut Context<Self>) {
        let context = self.context.clone();
        let command = Command::Cancel { term: context.term, job, kill: false };
        let commit = async move { context.commit_for_client(command).await };
        ctx.spawn_then(commit, move |actor, committed, ctx| match committed {
            Ok(_) if actor.scheduler.is_running(job) => actor.notify_job_actor(job),
            Ok(_) => actor.on_job_ended(job, ctx),
            Err(fault) => tracing::debug!(fault = fault.one_line(), "a round was not canceled"),
        });
    }
}
