//! Submits the jobs of scheduled backups and snapshots: a thin shell around [`BackupScheduler`].

use std::time::Duration;

use gantry_engine::automation::{BackupEffects, BackupScheduler};
use gantry_engine::state::Command;
use gantry_model::deltas::ConfigDelta;
use gantry_runtime::Context;
use gantry_wire::RequestId;

use super::ClusterActor;

/// The polling interval, which is also the minimum time between two backups on a node.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl ClusterActor {
    /// Polls for due backups. The next poll is scheduled only after this poll's jobs are committed.
    pub(super) fn run_backup_rounds(&self, mut rounds: BackupScheduler, ctx: &mut Context<Self>) {
        ctx.after(POLL_INTERVAL, move |actor, ctx| {
            let context = actor.context.clone();
            let BackupEffects { mut jobs, ends, new_errors } =
                rounds.step(&context.state(), context.now());
            jobs.extend(context.state().scheduled_snapshot_jobs(context.now()));
            for (repository, error) in new_errors {
                tracing::error!(%repository, %error, "scheduled backups cannot run");
            }
            if !ends.is_empty() {
                let deltas = ends.into_iter().map(ConfigDelta::Repository).collect();
                let command = Command::Config { term: context.term, deltas };
                // If the commit fails, the next poll repeats it.
                ctx.spawn_then(
                    async move { context.commit_for_client(command).await },
                    |_, _, _| {},
                );
            }
            if jobs.is_empty() {
                return actor.run_backup_rounds(rounds, ctx);
            }
            let request = RequestId(ctx.system().platform().random_uuid());
            actor.submit(request, jobs, ctx, |actor, submitted, ctx| {
                if let Err(fault) = submitted {
                    tracing::warn!(fault = fault.one_line(), "scheduled jobs are delayed");
                }
                actor.run_backup_rounds(rounds, ctx);
            });
        })
        .detach();
    }
}
