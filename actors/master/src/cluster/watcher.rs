//! The watcher, which restarts instances that should be running and reconnects their replicas.
//!
//! This is a thin shell around [`Watcher`](gantry_engine::automation::Watcher): it passes in the
//! observed state, then submits the resulting jobs and logs the errors. The watcher can be paused.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_engine::automation::WatcherEffect;
use gantry_engine::query::{disconnected_instances, down_instances};
use gantry_engine::state::{ClusterState, Command};
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, Revision};
use gantry_model::messages::PauseWatcher;
use gantry_model::units::{Millis, Timestamp};
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::RequestId;

use super::ClusterActor;

/// How often the watcher checks the instances. A lower value costs more with many instances; a
/// higher one leaves them down for longer.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The longest pause is a year. A longer one is probably given in the wrong unit.
const PAUSE_MAX: Millis = Millis(366 * 24 * 3600 * 1000);

/// The result of the last search for instances that are down, and what it was derived from.
pub(super) struct DownInstances {
    revision: Revision,
    observed_version: u64,
    instances: BTreeSet<InstanceUuid>,
}

impl ClusterActor {
    /// Checks the instances periodically while this actor runs.
    pub(super) fn watch_instances(&self, ctx: &mut Context<Self>) {
        ctx.after(POLL_INTERVAL, |actor, ctx| {
            actor.restart_down_instances(ctx);
            actor.watch_instances(ctx);
        })
        .detach();
    }

    /// The search visits every instance, so it is only repeated after a log entry or a report that
    /// can change its result.
    fn find_down_instances(&mut self, state: &ClusterState) -> BTreeSet<InstanceUuid> {
        if let Some(last) = &self.last_down
            && last.revision == state.revision
            && last.observed_version == self.observed_version
        {
            return last.instances.clone();
        }
        let instances = down_instances(state, &self.observed);
        self.last_down = Some(DownInstances {
            revision: state.revision,
            observed_version: self.observed_version,
            instances: instances.clone(),
        });
        instances
    }

    fn restart_down_instances(&mut self, ctx: &mut Context<Self>) {
        let state = self.context.state();
        let down = self.find_down_instances(&state);
        let effects = self.watcher.step(&state, &down, self.context.now());
        // A start connects the replicas too.
        let disconnected = &disconnected_instances(&state, &self.observed) - &down;
        let mut jobs = self.reconnecting.step(&state, &disconnected, self.context.now());
        for effect in effects {
            match effect {
                WatcherEffect::Start { instance, job } => {
                    tracing::warn!(%instance, "restarting an instance that should be running");
                    jobs.push(*job);
                }
                WatcherEffect::Abandoned { instance } => tracing::error!(
                    %instance,
                    "an instance keeps failing and must now be started manually; see its jobs for \
                     the reason"
                ),
            }
        }
        let request = RequestId(ctx.system().platform().random_uuid());
        self.submit(request, jobs, ctx, |_, submitted, _| {
            if let Err(fault) = submitted {
                tracing::warn!(
                    fault = fault.one_line(),
                    "instances that are down will not be restarted for now"
                );
            }
        });
    }
}

impl Handler<PauseWatcher> for ClusterActor {
    fn handle(
        &mut self,
        message: PauseWatcher,
        reply: Reply<Result<Option<Timestamp>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if message.pause.is_some_and(|pause| pause > PAUSE_MAX) {
            let text = "a pause of more than a year is not possible";
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        let context = self.context.clone();
        let pause = message.pause.unwrap_or(Millis(0));
        let change = ClusterChange { watcher_pause: Some(pause), ..ClusterChange::default() };
        let delta = ConfigDelta::ClusterChange { expected: None, change };
        let command = Command::Config { term: context.term, deltas: vec![delta] };
        let pausing = async move {
            context.commit_for_client(command).await?;
            Ok(context.state().watcher_pause(context.now()))
        };
        ctx.spawn_then(pausing, |_, until, _| reply.send(until));
    }
}
