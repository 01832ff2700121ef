//! The master's background tasks. Each reconciler has one file and one line in [`start_all`].
//!
//! Work that needs node reports or the job queue runs on a timer of the cluster actor instead,
//! because that actor owns them.

pub(crate) mod archive;
mod fencing;
pub(crate) mod master_ip;
pub(crate) mod membership;
mod node_health;

use gantry_model::ids::NodeUuid;
use tokio::sync::watch;

use crate::context::MasterContext;

/// Work that is repeated for as long as this node is the master.
trait Duty: Send + 'static {
    /// Runs once, before the first round.
    fn begin(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs one round, including the wait for it. The future is dropped when the master term ends,
    /// so the next master must be able to continue from the log alone.
    fn round(&mut self) -> impl Future<Output = ()> + Send;
}

/// Starts all reconcilers. They stop when `shutdown` becomes true. `former` is the previous master.
pub(crate) fn start_all(
    context: &MasterContext,
    former: Option<NodeUuid>,
    ends: &watch::Sender<bool>,
) {
    start(context, ends, master_ip::Keeper { context: context.clone(), former });
    start(context, ends, membership::Keeper::new(context.clone()));
    start(context, ends, fencing::Keeper::new(context.clone()));
    start(context, ends, archive::Archiver(context.clone()));
    start(context, ends, node_health::Keeper(context.clone()));
}

fn start(context: &MasterContext, ends: &watch::Sender<bool>, mut duty: impl Duty) {
    let mut ends = ends.subscribe();
    drop(context.system.spawn_task(async move {
        duty.begin().await;
        loop {
            tokio::select! {
                biased;
                _ = ends.wait_for(|ends| *ends) => return,
                () = duty.round() => {}
            }
        }
    }));
}
