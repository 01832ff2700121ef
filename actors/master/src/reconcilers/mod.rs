//! The master's background tasks. Each reconciler has one file and one line in [`start_all`].
//!
//! Work that needs node reports or the job queue runs on a timer of the cluster actor instead,
//! because that actor owns them.

mod acme;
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
    let term = Term { context, shutdown };
    term.start("master-ip", move |context| master_ip::MasterIpReconciler { context, former });
    term.start("membership", membership::MembershipReconciler::new);
    term.start("fencing", move |context| fencing::FencingReconciler::new(context, cluster.clone()));
    term.start("controllers", controllers::ControllerChecker::new);
    term.start("archive", archive::Archiver);
    term.start("node-health", node_health::NodeHealthReconciler);
    term.start("incidents", incidents::IncidentReconciler::new);
    term.start("notifications", delivery::DeliveryReconciler::new);
    term.start("networks", networks::NetworksReconciler::new);
    term.start("acme", acme::AcmeReconciler);
}

/// Waits until `what` matches the current configuration.
pub(crate) async fn wait_for(context: &MasterContext, what: Reconciled) -> Result<(), Fault> {
    match what {
        Reconciled::MasterIp => master_ip::await_master_ip(context).await,
        Reconciled::Networks => networks::await_networks(context).await,
    }
}

/// The master term that the reconcilers belong to.
struct Term<'a> {
    context: &'a MasterContext,
    shutdown: &'a watch::Sender<bool>,
}

impl Term<'_> {
    /// After a panic, a new reconciler continues from the log, as after a change of the master.
    fn start<R: Reconciler>(
        &self,
        name: &'static str,
        new: impl Fn(MasterContext) -> R + Send + 'static,
    ) {
        let context = self.context.clone();
        let shutdown = self.shutdown.subscribe();
        self.context.system.supervise(name, move || run(new(context.clone()), shutdown.clone()));
    }
}

async fn run(mut reconciler: impl Reconciler, mut shutdown: watch::Receiver<bool>) {
    // The term may have ended since a panic.
    if *shutdown.borrow() {
        return;
    }
    reconciler.init().await;
    loop {
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|is_set| *is_set) => return,
            () = reconciler.run_once() => {}
        }
    }
}
