//! The hypervisor actor, at `/node/<uuid>/hv/<kind>`.

pub(crate) mod copies;
mod guard;
mod guest_table;
mod handle;
mod incoming;
mod outgoing;
pub(crate) mod pci;
mod polls;
mod registry;
pub(crate) mod saved_memory;

use std::sync::Arc;
use std::time::Duration;

use gantry_hv::Hypervisor;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::HypervisorKind;
use gantry_runtime::{Actor, Context, Protocol};
use tokio::sync::watch;

use self::guard::run_guarded;
pub(crate) use self::guard::{ANSWER_TIMEOUT, GUEST_TIMEOUT};
use self::guest_table::GuestTable;
pub(crate) use self::handle::HypervisorHandle;
use self::incoming::IncomingMigrations;
pub(crate) use self::incoming::{IncomingDisks, IncomingGuest, IncomingMigration, MemoryStreams};
use self::outgoing::OutgoingMigrations;
pub(crate) use self::outgoing::{MigrationFuture, SendOutcome};
use self::polls::GuestPolls;
pub(crate) use self::registry::{AllGuests, HypervisorActors};
use crate::reports::wait::ReportWaiter;

/// Interval at which the hypervisor is asked for its version. A shorter one runs its programs more
/// often; a longer one reports the old version for longer after an upgrade.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Is told what to read again from the views. A notification may be lost, because the next listing
/// repeats it for all guests.
pub(crate) trait GuestListener: Send + Sync {
    /// `signal` is the one that killed the guest, if known. The `waiters` are dropped once the
    /// master has the change.
    fn guest_changed(
        &self,
        instance: InstanceUuid,
        signal: Option<i32>,
        waiters: Vec<ReportWaiter>,
    );

    fn all_guests_changed(&self);
}

/// What the actor publishes. Others read it without a message, even while the actor is restarted.
#[derive(Debug, Default)]
struct HypervisorView {
    /// The result of the last successful probe.
    version: Option<String>,
    /// Why the last probe failed.
    probe_fault: Option<Fault>,
    /// Why `guests` may be out of date.
    list_fault: Option<Fault>,
    guests: GuestTable,
    incoming: IncomingMigrations,
    /// The incoming guests that their source node may tell to resume.
    switchovers: IncomingMigrations,
}

impl HypervisorView {
    /// Why the hypervisor is not healthy.
    fn fault(&self) -> Option<&Fault> {
        self.list_fault.as_ref().or(self.probe_fault.as_ref())
    }
}

/// Watches one hypervisor and its guests, and runs its migrations.
///
/// Starts and stops do not pass through this actor: the instance actors call the hypervisor, so
/// guests do not wait for each other.
///
/// If the actor fails, its migrations end and their connections close, as when the daemon stops.
/// Its guests are unreadable until the restarted actor has listed them.
pub(crate) struct HypervisorActor {
    kind: HypervisorKind,
    hypervisor: Arc<dyn Hypervisor>,
    listener: Arc<dyn GuestListener>,
    view: watch::Sender<HypervisorView>,
    polls: GuestPolls,
    outgoing: OutgoingMigrations,
}

impl HypervisorActor {
    fn new(
        hypervisor: Arc<dyn Hypervisor>,
        listener: Arc<dyn GuestListener>,
        view: watch::Sender<HypervisorView>,
    ) -> Self {
        Self {
            kind: hypervisor.kind(),
            hypervisor,
            listener,
            view,
            polls: GuestPolls::default(),
            outgoing: OutgoingMigrations::default(),
        }
    }

    /// Asks the hypervisor for its version, now and then periodically.
    fn probe(&self, ctx: &mut Context<Self>) {
        let hypervisor = Arc::clone(&self.hypervisor);
        let request = async move { hypervisor.version().await };
        ctx.spawn_then(run_guarded(self.kind, ANSWER_TIMEOUT, request), |actor, probed, ctx| {
            match probed {
                Ok(version) => actor.view.send_modify(|view| {
                    view.version = Some(version);
                    view.probe_fault = None;
                }),
                Err(fault) => {
                    tracing::warn!(reason = fault.one_line(), "could not probe a hypervisor");
                    actor.view.send_modify(|view| view.probe_fault = Some(fault));
                    actor.list_guests(ctx);
                }
            }
            ctx.after(PROBE_INTERVAL, |actor, ctx| actor.probe(ctx)).detach();
        });
    }

    /// Publishes that the state of the guests is unknown, and why.
    fn mark_unlisted(&self, fault: Fault) {
        self.view.send_modify(|view| {
            view.guests.mark_all_unreadable(&fault.one_line());
            view.list_fault = Some(fault);
        });
        self.listener.all_guests_changed();
    }
}

impl Actor for HypervisorActor {
    const KIND: &'static str = "hypervisor";

    /// Only the actors of this node talk to it, through a [`HypervisorHandle`].
    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        // Subscribe before listing the guests, so that no change in between is missed.
        self.follow_events(self.hypervisor.events(), ctx);
        self.list_guests(ctx);
        self.probe(ctx);
    }
}

impl Drop for HypervisorActor {
    /// Withdraws what only a running actor can vouch for. `stopping` is not called after a panic.
    fn drop(&mut self) {
        self.view.send_modify(|view| {
            view.incoming = IncomingMigrations::default();
            view.switchovers = IncomingMigrations::default();
        });
        let text = format!("the actor of hypervisor {} is not running", self.kind);
        self.mark_unlisted(Fault::new(FaultCode::EnvironmentError, text));
    }
}
