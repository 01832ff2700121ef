//! What the workflow actor needs from the cluster actor: the reports of nodes, and the job queue.

use std::sync::Arc;

use gantry_engine::query::ObservedState;
use gantry_model::ids::JobId;
use gantry_runtime::Context;

use super::ClusterActor;

impl ClusterActor {
    /// What the nodes have reported so far.
    pub(crate) fn observed_state(&self) -> Arc<ObservedState> {
        Arc::clone(&self.observed)
    }

    /// Queues jobs that are in the log already. Those that are queued or running are left alone.
    pub(crate) fn queue_committed_jobs(&mut self, jobs: Vec<JobId>, ctx: &mut Context<Self>) {
        self.enqueue(jobs);
        self.start_jobs(ctx);
    }
}
