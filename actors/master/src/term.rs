//! Starts and stops a master term, which lasts from the takeover to the loss of leadership.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::ids::{MasterTerm, NodeUuid};
use gantry_model::messages::{
    MasterHasChanged, cluster_path, job_path, locks_path, master_ip_path, workflows_path,
};
use gantry_runtime::{SpawnError, SpawnOptions, Supervision, System, Thread};
use gantry_store::{Store, StoreError};
use tokio::sync::watch;

use crate::cluster::ClusterActor;
use crate::context::{COMMIT_TIMEOUT, MasterConfig, MasterContext};
use crate::down_nodes::DownNodes;
use crate::job::guest_memory::GuestMemoryCache;
use crate::leases::Leases;
use crate::locks::LockActor;
use crate::reconcilers;
use crate::reconcilers::master_ip;
use crate::reconcilers::master_ip::MasterIpHandle;
use crate::requests::SharedRequests;
use crate::workflows::WorkflowActor;

/// Why a leader could not start its master term.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The takeover was not committed.
    #[error("take over as the master")]
    TakeOver(#[source] StoreError),
    /// An actor could not be spawned.
    #[error("spawn the actors of the master")]
    Spawn(#[source] SpawnError),
}

/// The running actors and reconcilers of one master term.
pub struct Master {
    system: System,
    store: Store,
    term: MasterTerm,
    context: MasterContext,
    /// Stops the reconcilers.
    shutdown: watch::Sender<bool>,
}

impl std::fmt::Debug for Master {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Master").field("term", &self.term).finish_non_exhaustive()
    }
}

impl Master {
    /// Commits the start of a master term, then spawns its actors. No lock is granted and no job is
    /// resumed before that entry is applied.
    ///
    /// # Errors
    /// [`StartError::TakeOver`] if this node is not the leader or the entry is not committed in
    /// time, and [`StartError::Spawn`] if the actor system is shutting down.
    pub async fn start(
        system: System,
        store: Store,
        config: MasterConfig,
    ) -> Result<Self, StartError> {
        let former = store.snapshot().master;
        let term = store.take_over(COMMIT_TIMEOUT).await.map_err(StartError::TakeOver)?;
        tracing::info!(term = %term, "this node is now the master");
        let context = MasterContext {
            system: system.clone(),
            store: store.clone(),
            term,
            config,
            requests: SharedRequests::default(),
            keyless_candidates: Arc::default(),
            data_keys: Arc::default(),
            surveys: Arc::default(),
            tasks: Arc::default(),
            acme_challenges: Default::default(),
            controller_rechecks: Arc::default(),
            master_ip: MasterIpHandle::default(),
            networks: Default::default(),
            down_nodes: DownNodes::start(),
            leases: Leases::start(),
            guest_memory: GuestMemoryCache::default(),
        };
        crate::keys::cluster_key::bootstrap(&context).await;
        let for_cluster = context.clone();
        let control = || SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() };
        let for_locks = Arc::new(context.clone());
        // The log has a lock only once its job has committed something, so a restarted actor would
        // grant the other locks a second time. Its failure ends the term, which fences all jobs.
        let supervision = Supervision { restarts_max: 0, ..Supervision::default() };
        let lock_options = SpawnOptions { supervision, ..control() };
        let locks = system
            .spawn(locks_path(), lock_options, move || LockActor::restore(&for_locks))
            .map_err(StartError::Spawn)?;
        let cluster = system
            .spawn(cluster_path(), control(), move || {
                ClusterActor::new(for_cluster.clone(), locks.clone())
            })
            .map_err(StartError::Spawn)?;
        let for_workflows = context.clone();
        let for_reconcilers = cluster.clone();
        system
            .spawn(workflows_path(), control(), move || {
                WorkflowActor::new(for_workflows.clone(), cluster.clone())
            })
            .map_err(StartError::Spawn)?;
        if let Some(former) = former.filter(|former| *former != context.config.node) {
            run_failover_hooks(&context, former);
        }
        let shutdown = watch::Sender::new(false);
        reconcilers::start_all(&context, for_reconcilers, former, &shutdown);
        Ok(Self { system, store, term, context, shutdown })
    }

    /// The id of this master term.
    #[must_use]
    pub fn term(&self) -> MasterTerm {
        self.term
    }

    /// Ends the master term on this node. Its actors stop wherever they are, and the next leader
    /// resumes their jobs.
    pub async fn stop(self, grace: Duration) {
        tracing::info!(term = %self.term, "this node is no longer the master");
        self.shutdown.send_replace(true);
        let mut all_stopped = self.system.stop_and_wait(workflows_path(), grace).await;
        // Wait for the reconcilers, so that their last messages precede the release of the IP.
        drop(tokio::time::timeout(grace, self.shutdown.closed()).await);
        master_ip::release_at_term_end(&self.context).await;
        all_stopped &= self.system.stop_and_wait(cluster_path(), grace).await;
        for id in &self.store.snapshot().unfinished {
            all_stopped &= self.system.stop_and_wait(job_path(*id), grace).await;
        }
        all_stopped &= self.system.stop_and_wait(locks_path(), grace).await;
        if !all_stopped {
            tracing::warn!("some actors of the master did not stop in time");
        }
    }
}

/// Runs the master-failover hooks on this node without waiting for them.
fn run_failover_hooks(context: &MasterContext, former: NodeUuid) {
    let node = context.config.node;
    let state = context.state();
    let message = MasterHasChanged {
        cluster: master_ip::cluster_name(&state),
        former: state.name_of_node(former),
    };
    let agent = context.system.remote::<MasterHasChanged>(node.into(), master_ip_path(node));
    if let Err(error) = agent.tell(message) {
        tracing::warn!(%error, "could not run the master-failover hooks");
    }
}
