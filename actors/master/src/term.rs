//! A reign: from the takeover to the end of leadership.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::ids::{NodeUuid, ReignId};
use gantry_model::messages::{
    MasterHasChanged, cluster_path, job_path, locks_path, master_ip_path,
};
use gantry_runtime::{SpawnError, SpawnOptions, System, Thread};
use gantry_store::{Store, StoreError};
use tokio::sync::watch;

use crate::cluster::ClusterActor;
use crate::context::{COMMIT_DEADLINE, MasterConfig, MasterContext};
use crate::down_nodes::Absences;
use crate::locks::LockActor;
use crate::reconcilers;
use crate::reconcilers::master_ip;
use crate::reconcilers::master_ip::Address;
use crate::requests::Requests;

/// Why a leader could not begin its reign.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The takeover was not committed.
    #[error("take over as the master")]
    TakeOver(#[source] StoreError),
    /// An actor could not be made.
    #[error("spawn the actors of the master")]
    Spawn(#[source] SpawnError),
}

/// The actors of one reign.
pub struct Master {
    system: System,
    store: Store,
    reign: ReignId,
    context: MasterContext,
    /// Ends what is done besides the actors.
    ends: watch::Sender<bool>,
}

impl std::fmt::Debug for Master {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Master").field("reign", &self.reign).finish_non_exhaustive()
    }
}

impl Master {
    /// Takes over: commits the beginning of a reign, then spawns its actors. Nothing is granted and
    /// no job is resumed before that entry is applied.
    ///
    /// # Errors
    /// When this node does not lead (any more), or shuts down.
    pub async fn start(
        system: System,
        store: Store,
        config: MasterConfig,
    ) -> Result<Self, StartError> {
        let former = store.snapshot().master;
        let reign = store.take_over(COMMIT_DEADLINE).await.map_err(StartError::TakeOver)?;
        tracing::info!(%reign, "this node is now the master");
        let context = MasterContext {
            system: system.clone(),
            store: store.clone(),
            reign,
            config,
            requests: Requests::default(),
            keyless: Arc::default(),
            data_keys: Arc::default(),
            address: Address::default(),
            absences: Absences::begin(),
        };
        crate::keys::cluster_key::found(&context).await;
        let keys = context.clone();
        let control = || SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() };
        let for_locks = Arc::new(context.clone());
        let locks = system
            .spawn(locks_path(), control(), move || LockActor::restore(&for_locks))
            .map_err(StartError::Spawn)?;
        system
            .spawn(cluster_path(), control(), move || {
                ClusterActor::new(context.clone(), locks.clone())
            })
            .map_err(StartError::Spawn)?;
        if let Some(former) = former.filter(|former| *former != keys.config.node) {
            tell_scripts(&keys, former);
        }
        let ends = watch::Sender::new(false);
        reconcilers::start_all(&keys, former, &ends);
        Ok(Self { system, store, reign, context: keys, ends })
    }

    /// The reign.
    #[must_use]
    pub fn reign(&self) -> ReignId {
        self.reign
    }

    /// Ends the reign on this node: its actors stop where they are. Their jobs are resumed by the
    /// next leader.
    pub async fn stop(self, grace: Duration) {
        tracing::info!(reign = %self.reign, "this node is no longer the master");
        self.ends.send_replace(true);
        // Their last messages are on their way before this one.
        drop(tokio::time::timeout(grace, self.ends.closed()).await);
        master_ip::end(&self.context).await;
        let stopped = self.system.stop_and_wait(cluster_path(), grace).await;
        let mut all = stopped;
        for id in &self.store.snapshot().unfinished {
            all &= self.system.stop_and_wait(job_path(*id), grace).await;
        }
        all &= self.system.stop_and_wait(locks_path(), grace).await;
        if !all {
            tracing::warn!("some actors of the master did not stop in time");
        }
    }
}

/// The scripts of this machine learn that the master has moved here. Nobody waits for them.
fn tell_scripts(context: &MasterContext, former: NodeUuid) {
    let node = context.config.node;
    let state = context.state();
    let message = MasterHasChanged {
        cluster: master_ip::cluster_name(&state),
        former: state.name_of_node(former),
    };
    let here = context.system.remote::<MasterHasChanged>(node.into(), master_ip_path(node));
    if let Err(error) = here.tell(message) {
        tracing::warn!(%error, "could not run the master-failover hooks");
    }
}
