//! The [`Hypervisor`] trait and its guarantees, which the conformance suite checks.
//!
//! - A guest never runs twice on a node. [`Hypervisor::start`] of an epoch that is already running
//!   succeeds without effect. It is refused while another epoch runs, or if a newer one has run.
//! - Guests outlive the daemon. Dropping the hypervisor affects no guest, and a new hypervisor over
//!   the same directory adopts them all in [`Hypervisor::list`].
//! - `query`, `list` and `recover` check the actual state of the guests; nothing is cached.
//! - Every change is sent as an [`HvEvent`], including a guest's exit, whatever caused it.
//! - A future may be dropped at any point. The operation has then either happened or not, and a
//!   query shows which.

pub(crate) mod capabilities;
pub(crate) mod epoch;
pub(crate) mod fleecing;
pub(crate) mod handover;
pub(crate) mod live_copy;
pub(crate) mod migration;
pub(crate) mod overlays;
pub(crate) mod saved_memory;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
pub use gantry_host::Device;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{InstanceReboot, InstanceStart, InstanceStop, Recovery};
use gantry_model::rpc::report::GuestReport;
use tokio::sync::broadcast;

use crate::contract::capabilities::Capabilities;
use crate::error::HvError;
use crate::resources::{KernelView, Resources};
use crate::shutdown_timeout::ShutdownDeadline;

/// Capacity of the event channel. A start or stop causes three to five events, so this covers
/// several hundred guests at once. With a smaller capacity, slow receivers must list the guests
/// again after such a burst; each slot costs about 64 bytes.
pub const EVENT_CAPACITY: usize = 4096;

/// The current status of a hypervisor on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HvFacts {
    /// Whether guests can be started.
    pub usable: bool,
    /// Human-readable name and version or, if the hypervisor is unusable, the reason and a remedy.
    pub version: String,
    /// How guests are executed, such as `kvm` or `tcg`; empty if not usable.
    pub accelerator: String,
    /// Notes for the operator, for example that guests are emulated because /dev/kvm is unusable.
    pub notes: Vec<String>,
}

/// The result of starting a guest, which may have been running already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Started {
    /// The guest's state after the start.
    pub report: GuestReport,
    /// Lines for the job log, for example that the guest is emulated because /dev/kvm is unusable.
    pub notes: Vec<String>,
}

/// How a guest was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoppedBy {
    /// The guest was not running.
    AlreadyDown,
    /// The guest shut down on request.
    Guest,
    /// The guest was killed without a shutdown request (no ACPI, zero timeout, or paused).
    KilledImmediately,
    /// The guest was killed because it did not shut down in time.
    KilledAfterTimeout,
}

/// All guests of a hypervisor, including those whose state could not be read.
#[derive(Debug, Default)]
pub struct Listing {
    /// The guests whose state is known, ordered by instance.
    pub guests: Vec<GuestReport>,
    /// Guests that exist or may exist, but whose state could not be read. Never treat them as
    /// absent: that could start a guest twice.
    pub unreadable: BTreeMap<InstanceUuid, HvError>,
}

/// A state change of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HvEvent {
    /// The instance that the guest belongs to.
    pub instance: InstanceUuid,
    /// The epoch in which the guest was started.
    pub epoch: RunEpoch,
    /// The kind of change.
    pub change: GuestChange,
}

/// What happened to a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestChange {
    /// The guest has begun executing, or was adopted after a daemon restart.
    Started,
    /// The guest has shut down. `Exited` follows.
    Shutdown {
        /// Whether the guest shut itself down, as opposed to being terminated by the hypervisor.
        guest: bool,
        /// Whether a stop had requested it. `guest` without `requested` is a user shutdown.
        requested: bool,
    },
    /// The guest was reset.
    Reset,
    /// The guest was paused and still exists.
    Stopped,
    /// The guest is executing again after a pause.
    Resumed,
    /// The guest's memory size has changed.
    Resized,
    /// The guest is gone from this node.
    Exited {
        /// The hypervisor's last human-readable output; may be empty.
        detail: String,
        /// The signal that ended the guest, if known.
        signal: Option<i32>,
    },
}

/// An intent whose result was not recorded.
#[derive(Clone, Copy, Debug)]
pub enum GuestIntent<'a> {
    /// Starting a guest.
    Start(&'a InstanceStart),
    /// Stopping a guest.
    Stop(&'a InstanceStop),
    /// Resetting a guest.
    Reboot(&'a InstanceReboot),
}

/// A hypervisor on one node.
pub trait Hypervisor: Send + Sync + 'static {
    /// The type of this hypervisor.
    fn kind(&self) -> HypervisorKind;

    /// The optional traits that this hypervisor implements.
    fn capabilities(&self) -> Capabilities<'_>;

    /// The hypervisor's status on this node. Problems are reported in the result.
    fn node_facts(&self) -> BoxFuture<'_, HvFacts>;

    /// Returns only [`HvFacts::version`], which every report and most jobs need. Override this if
    /// the other facts are slow to collect.
    fn version(&self) -> BoxFuture<'_, String> {
        Box::pin(async { self.node_facts().await.version })
    }

    /// The memory and CPUs available for guests. `kernel` is the view of the daemon's own kernel,
    /// which under Xen covers only dom0.
    ///
    /// # Errors
    /// Fails if the hypervisor cannot be queried.
    fn resources<'a>(&'a self, kernel: &'a KernelView)
    -> BoxFuture<'a, Result<Resources, HvError>>;

    /// Bytes of host memory used by a guest whose report names no process. May block.
    fn occupied_bytes(&self, _instance: InstanceUuid) -> u64 {
        0
    }

    /// Where to read each guest's resource usage, if not from the process in its report. Omits
    /// guests that cannot be measured at the moment.
    fn meters(&self) -> BoxFuture<'_, Vec<(InstanceUuid, gantry_host::Meter)>> {
        Box::pin(async { Vec::new() })
    }

    /// The running guests whose secure boot lacks Microsoft's certificates of 2023.
    fn guests_lacking_certificates(&self) -> BoxFuture<'_, Vec<InstanceUuid>> {
        Box::pin(async { Vec::new() })
    }

    /// Checks that the guest could run here: the programs are installed and the parameters are
    /// valid. Returns warnings.
    ///
    /// # Errors
    /// Fails if a start would certainly be refused. [`HvError::Invalid`] names the field, its value
    /// and the accepted values.
    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>>;

    /// Starts a guest. `disks` are the devices for the disks in `spec`, in the same order. If a
    /// paused guest of this epoch exists, it is resumed.
    ///
    /// # Errors
    /// [`HvError::OtherEpochRuns`] or [`HvError::StaleEpoch`] if the epoch is refused, and other
    /// variants if the start fails. A failed start leaves nothing behind.
    fn start<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>>;

    /// Repeatedly asks a guest to shut down, and kills it when `timeout` expires. A zero timeout
    /// kills it immediately. Returns when the guest is gone.
    ///
    /// # Errors
    /// [`HvError::StopCanceled`] if the stop was canceled, and other variants if the guest could
    /// not be killed. The guest is still running then.
    fn stop(
        &self,
        instance: InstanceUuid,
        timeout: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<StoppedBy, HvError>>;

    /// The guest's current state, or `None` if the guest does not exist.
    ///
    /// # Errors
    /// Fails if the state cannot be determined.
    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>>;

    /// Lists all guests, ordered by instance.
    ///
    /// Guests left by an earlier daemon are adopted and send events from then on. Guests that
    /// exited unnoticed are cleaned up, with an `Exited` event each. An unreadable guest goes into
    /// [`Listing::unreadable`] and does not hide the others.
    ///
    /// # Errors
    /// Fails only if the guests cannot be enumerated at all.
    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>>;

    /// Subscribes to changes. A receiver that lags loses the oldest events and must call `list`.
    fn events(&self) -> broadcast::Receiver<HvEvent>;

    /// Determines the outcome of an intent from the actual state of the guest. A start whose guest
    /// has not executed yet is rolled back and reported as not started.
    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery>;

    /// Announces that a local operator is restarting an epoch that has already ended on this node.
    /// Called before [`Hypervisor::start`]. Only hypervisors that report repeated starts need it.
    ///
    /// # Errors
    /// Fails if the restart cannot be recorded.
    fn record_restart(
        &self,
        _instance: InstanceUuid,
        _epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Kills a guest immediately.
    ///
    /// # Errors
    /// As for [`Hypervisor::stop`].
    fn kill(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<StoppedBy, HvError>> {
        self.stop(instance, Duration::ZERO.into())
    }
}
