//! The handle through which the other actors of a node reach the node actor.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

use gantry_model::ids::InstanceUuid;
use gantry_runtime::{Context, LocalRef};
use tokio::sync::watch;

use super::NodeActor;
use crate::hypervisor::GuestListener;
use crate::reports::wait::ReportWaiter;

/// It exists before the actor, and keeps what must outlive a restart of the actor.
#[derive(Default)]
pub(crate) struct NodeHandle {
    /// The actor sets this when it starts.
    pub(super) actor: OnceLock<LocalRef<NodeActor>>,
    /// The number of the feed's next event.
    pub(super) feed_next: AtomicU64,
    /// Whether the master has accepted a report from this run of the daemon.
    pub(crate) reported: watch::Sender<bool>,
}

impl NodeHandle {
    /// Queues a turn of the actor. Returns false if it has not started or is stopping.
    pub(crate) fn tell<F>(&self, turn: F) -> bool
    where
        F: FnOnce(&mut NodeActor, &mut Context<NodeActor>) + Send + 'static,
    {
        let Some(actor) = self.actor.get() else { return false };
        let queued = actor.act(turn);
        queued.inspect_err(|error| tracing::debug!(%error, "could not notify the node")).is_ok()
    }
}

impl GuestListener for NodeHandle {
    fn guest_changed(
        &self,
        instance: InstanceUuid,
        signal: Option<i32>,
        waiters: Vec<ReportWaiter>,
    ) {
        self.tell(move |node, ctx| {
            node.report_guest(instance, signal, ctx);
            node.hold_until_reported(waiters);
        });
    }

    fn all_guests_changed(&self) {
        self.tell(NodeActor::report_all_guests);
    }
}
