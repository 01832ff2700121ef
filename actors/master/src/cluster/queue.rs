//! Drains the job queue and changes job filters. These changes are not jobs, so they work even
//! while the queue blocks all jobs.

use gantry_engine::state::{ClusterState, Command};
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::ChangeQueue;
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::RequestId;

use super::ClusterActor;

/// Rejects a submission while the queue is drained. A retried submission gets its earlier reply.
/// The cluster's own jobs, such as guest restarts, bypass this check.
pub(super) fn check_not_drained(state: &ClusterState, request: RequestId) -> Result<(), Fault> {
    let is_drained = state.cluster.as_ref().is_some_and(|cluster| cluster.settings.queue_drained);
    if is_drained && !state.requests.contains_key(&request) {
        let text = "`gnt-cluster queue undrain` opens it again";
        return Err(Fault::new(FaultCode::QueueDrained, text));
    }
    Ok(())
}

impl Handler<ChangeQueue> for ClusterActor {
    fn handle(
        &mut self,
        message: ChangeQueue,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let delta = match message {
            ChangeQueue::Drain(drained) => {
                let change = ClusterChange { queue_drained: Some(drained), ..Default::default() };
                ConfigDelta::ClusterChange { expected: None, change }
            }
            ChangeQueue::SetFilter(filter) => ConfigDelta::FilterSet(filter),
            ChangeQueue::RemoveFilter(filter) => ConfigDelta::FilterRemove { filter },
        };
        let context = self.context.clone();
        let command = Command::Config { term: context.term, deltas: vec![delta] };
        let changing = async move { context.commit_for_client(command).await.map(drop) };
        ctx.spawn_then(changing, |actor, changed, ctx| {
            actor.scheduler.reapply_filters(&actor.context.state());
            reply.send(changed);
            actor.start_jobs(ctx);
        });
    }
}
