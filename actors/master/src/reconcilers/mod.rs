//! The master's background tasks. Each reconciler has one file and one line in [`start_all`].
//!
//! Work that needs node reports or the job queue runs on a timer of the cluster actor instead,
//! because that actor owns them.

pub(crate) mod archive;
pub(crate) mod controllers;
mod delivery;
pub(crate) mod fencing;
mod incidents;
pub(crate) mod master_ip;
pub(crate) mod membership;
pub(crate) mod networks;
mod node_health;

use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::Reconciled;
use gantry_runtime::LocalRef;
use tokio::sync::watch;

use crate::cluster::ClusterActor;
use crate::context::MasterContext;

/// Work that is repeated for as long as this node is the master.
trait Reconciler: Send + 'static {
    /// Runs once, before the first round.
    fn init(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs one round, including the wait for it. The future is dropped when the master term ends,
    /// so the next master must be able to continue from the log alone.
    fn run_once(&mut self) -> impl Future<Output = ()> + Send;
}

/// Starts all reconcilers. They stop when `shutdown` becomes true. `former` is the previous master.
pub(crate) fn start_all(
    context: &MasterContext,
    cluster: LocalRef<ClusterActor>,
    former: Option<NodeUuid>,
    shutdown: &watch::Sender<bool>,
) {
    start(context, shutdown, master_ip::MasterIpReconciler { context: context.clone(), former });
    start(context, shutdown, membership::MembershipReconciler::new(context.clone()));
    start(context, shutdown, fencing::FencingReconciler::new(context.clone(), cluster));
    start(context, shutdown, controllers::ControllerChecker::new(context.clone()));
    start(context, shutdown, archive::Archiver(context.clone()));
    start(context, shutdown, node_health::NodeHealthReconciler(context.clone()));
    start(context, shutdown, incidents::IncidentReconciler::new(context.clone()));
    start(context, shutdown, delivery::DeliveryReconciler::new(context.clone()));
    start(context, shutdown, networks::NetworksReconciler::new(context.clone()));
}

/// Waits until `what` matches the current configuration.
pub(crate) async fn wait_for(context: &MasterContext, what: Reconciled) -> Result<(), Fault> {
    match what {
        Reconciled::MasterIp => master_ip::await_master_ip(context).await,
        Reconciled::Networks => networks::await_networks(context).await,
    }
}

fn start(context: &MasterContext, shutdown: &watch::Sender<bool>, mut reconciler: impl Reconciler) {
    let mut shutdown = shutdown.subscribe();
    drop(context.system.spawn_task(async move {
        reconciler.init().await;
        loop {
            tokio::select! {
                biased;
                _ = shutdown.wait_for(|is_set| *is_set) => return,
                () = reconciler.run_once() => {}
            }
        }
    }));
}
