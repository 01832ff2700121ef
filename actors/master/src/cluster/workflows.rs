//! What the workflow actor needs from the cluster actor: the reports of nodes, and the job queue.

use std::sync::Arc;

use gantry_engine::query::ObservedState;
use gantry_model::ids::JobId;
use gantry_runtime::Context;
use gantry_runtime::LocalRef;

use super::ClusterActor;

impl ClusterActor {
    /// What the nodes have reported so far; `None` if the actor is gone or overloaded.
    pub(crate) async fn read_observed(cluster: &LocalRef<Self>) -> Option<Arc<ObservedState>> {
        let (send, receive) = tokio::sync::oneshot::channel();
        // If the message is not delivered, the sender is dropped and receiving fails.
        let _sent = cluster.act(move |actor, _| drop(send.send(Arc::clone(&actor.observed))));
        receive.await.ok()
    }

    /// Queues jobs that are in the log already. Those that are queued or running are left alone.
    pub(crate) fn queue_committed_jobs(&mut self, jobs: Vec<JobId>, ctx: &mut Context<Self>) {
        self.enqueue(jobs);
        self.start_jobs(ctx);
    }
}
