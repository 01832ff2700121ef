//! Live migration.
//!
//! 1. The target node accepts a guest with a higher epoch. The guest exists there but does not
//!    execute. The result is the [`Endpoint`] that receives its memory.
//! 2. The source node sends its guest through a [`MigrationChannel`] to that endpoint. Afterwards
//!    the guest is stopped on the source and has not started on the target.
//! 3. The target node resumes the guest. Only the target's result counts, because the source may
//!    report success even though the target could not use the data. It takes a paused guest over
//!    in the same way, but leaves it paused.
//!
//! If the last step fails, the guest is removed from the target and resumed on the source. So a
//! guest never runs twice, and a migration never kills it. [`PostCopy`] trades the second guarantee
//! for a migration that always converges. With [`DirectSwitchover`], the source node triggers the
//! last step, which shortens the guest's pause.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{InstanceAccept, InstanceMigrate, MigrationLimits, Recovery};
use gantry_model::rpc::facts::MovableGuest;
use tokio::net::UnixStream;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::contract::Device;
use crate::error::{HvError, io_error};
use crate::shutdown_timeout::ShutdownDeadline;

/// A migration intent whose result was not recorded.
#[derive(Clone, Copy, Debug)]
pub enum MigrationIntent<'a> {
    /// Accepting a guest, on the target node.
    Accept(&'a InstanceAccept),
    /// Sending a guest, on the source node.
    Migrate(&'a InstanceMigrate),
}

/// Where an incoming guest receives its memory on the target node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A Unix socket on which the hypervisor listens.
    Socket(PathBuf),
    /// No endpoint: both fake hypervisors share one store, so nothing has to be sent.
    SharedStore,
}

/// The source node's route to the endpoint: direct, or through the link between nodes.
pub trait MigrationChannel: Send + Sync {
    /// Connects to the endpoint. A hypervisor calls this once, and only if it has data to send.
    ///
    /// # Errors
    /// Fails if the endpoint cannot be reached.
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>>;

    /// Like [`Self::open`], with this many further connections. The hypervisor makes its own
    /// sockets for them, and sends those to the channel.
    ///
    /// # Errors
    /// Fails if the endpoint cannot be reached, or if this channel has only one connection.
    fn open_parallel(
        &self,
        _n_channels: u8,
    ) -> BoxFuture<'_, Result<oneshot::Sender<MigrationSockets>, HvError>> {
        let source = ErrorKind::Unsupported.into();
        Box::pin(async { Err(io_error("open", "several connections".as_ref())(source)) })
    }

    /// Announces that the guest is fully sent, and that only [`LiveMigration::resume`] can resume
    /// it here. A successful [`LiveMigration::migrate`] says the same, so a hypervisor calls this
    /// only if it knows sooner. It must then leave the guest stopped even if `migrate` fails.
    fn announce_completion(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// The sockets on which a hypervisor sends a guest.
#[derive(Debug)]
pub struct MigrationSockets {
    /// Carries everything but the memory in `channels`, and the target's replies.
    pub main: UnixStream,
    /// Each carries a part of the memory. The endpoint must get their connections after the main
    /// one.
    pub channels: Vec<UnixStream>,
}

/// How long a hypervisor's queue of new connections may be full, and how often that is checked.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(2);

async fn connect(path: &Path) -> std::io::Result<UnixStream> {
    let deadline = Instant::now() + BACKLOG_TIMEOUT;
    loop {
        match UnixStream::connect(path).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < deadline => {
                tokio::time::sleep(BACKLOG_POLL_INTERVAL).await;
            }
            connected => return connected,
        }
    }
}

impl MigrationChannel for Endpoint {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        Box::pin(async move {
            let path = match self {
                Self::Socket(path) => path.as_path(),
                Self::SharedStore => Path::new(""),
            };
            connect(path).await.map_err(io_error("send a guest to", path))
        })
    }
}

/// The progress of a migration or of a disk copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes sent so far. Can exceed `total_bytes` if the guest keeps writing.
    pub sent_bytes: u64,
    /// Size of the memory or disks in bytes; 0 until it is known.
    pub total_bytes: u64,
    /// Bytes of memory that are still to be sent, if the hypervisor tells.
    pub remaining_bytes: Option<u64>,
    /// Whether to [switch](PostCopy::switch) to post-copy now. Set only if the limits allow it.
    pub should_switch: bool,
}

/// Parameters of an outgoing migration.
#[derive(Debug)]
pub struct OutgoingMigration {
    /// The instance to migrate.
    pub instance: InstanceUuid,
    /// The epoch in which the target node has accepted the guest.
    pub epoch: RunEpoch,
    /// Whether the guest keeps executing while its memory is sent.
    pub live: bool,
    /// Whether the disks are being copied too. The migration fails unless the copies are complete.
    pub with_disks: bool,
    /// Limits such as bandwidth and downtime.
    pub limits: MigrationLimits,
    /// Canceling this aborts the migration, and the guest stays on this node.
    pub timeout: ShutdownDeadline,
    /// Receives progress updates.
    pub progress: watch::Sender<Progress>,
}

/// The source and target operations of a live migration.
pub trait LiveMigration: Send + Sync {
    /// Returns what the target needs in order to accept the guest, above all the spec that it runs
    /// with. Returns `None` if the guest does not exist.
    ///
    /// # Errors
    /// Fails if the guest is bound to this node, or its state cannot be determined.
    fn check_movable(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>>;

    /// Creates an incoming guest that waits for its memory. A repeated call changes nothing and
    /// returns the same endpoint.
    ///
    /// # Errors
    /// As for [`Hypervisor::start`](crate::Hypervisor::start). A failure leaves nothing behind.
    fn accept<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Endpoint, HvError>>;

    /// Sends the guest to the endpoint, and returns when it is stopped here and fully sent. A later
    /// call changes nothing. There is no overall timeout, only one for a stalled transfer. If the
    /// future is dropped before [`MigrationChannel::announce_completion`], the guest stays here.
    ///
    /// # Errors
    /// [`HvError::MigrationCanceled`] if canceled, or another variant such as [`HvError::NotSent`].
    /// The guest is then as before, or is so after [`LiveMigration::resume`].
    fn migrate<'a>(
        &'a self,
        migration: OutgoingMigration,
        channel: &'a dyn MigrationChannel,
    ) -> BoxFuture<'a, Result<(), HvError>>;

    /// Resumes the guest of this epoch: an incoming guest that has arrived, or an outgoing guest
    /// that must stay. A repeated call changes nothing, even if the guest has exited since.
    ///
    /// # Errors
    /// Fails if the guest cannot execute. An incoming guest is then removed
    /// ([`HvError::NotArrived`]); an outgoing guest keeps its memory.
    fn resume(&self, instance: InstanceUuid, epoch: RunEpoch)
    -> BoxFuture<'_, Result<(), HvError>>;

    /// Like [`LiveMigration::resume`], for a guest that was paused before its migration. This node
    /// has the guest afterwards and reports it as paused, so a start lets it execute.
    ///
    /// # Errors
    /// As for `resume`, or [`HvError::Unsupported`] if the hypervisor sends no paused guests.
    fn keep_paused(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>>;

    /// Determines the outcome of an intent from the actual state of the guest.
    fn recover<'a>(&'a self, intent: MigrationIntent<'a>) -> BoxFuture<'a, Recovery>;

    /// Post-copy, if the hypervisor supports it.
    fn post_copy(&self) -> Option<&dyn PostCopy> {
        None
    }

    /// Migration over several connections, if the hypervisor supports it.
    fn parallel(&self) -> Option<&dyn ParallelMigration> {
        None
    }

    /// The direct switchover, if the hypervisor supports it.
    fn direct_switchover(&self) -> Option<&dyn DirectSwitchover> {
        None
    }
}

/// The target's side of a migration with [`MigrationLimits::channels`].
pub trait ParallelMigration: Send + Sync {
    /// Like [`LiveMigration::accept`], for an endpoint that gets this many further connections. The
    /// guest counts as arrived only when all of them have delivered their part.
    ///
    /// # Errors
    /// As for `accept`.
    fn accept_parallel<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
        n_channels: u8,
    ) -> BoxFuture<'a, Result<Endpoint, HvError>>;
}

/// The target's side of a switchover that does not wait for the master.
///
/// The signal of the source node may arrive at any time, so [`Self::take_over`] and
/// [`Self::discard`] exclude each other: whichever comes first decides where the guest executes.
pub trait DirectSwitchover: Send + Sync {
    /// Prepares an accepted guest, so that [`Self::take_over`] needs no flush. Idempotent.
    ///
    /// # Errors
    /// Fails if no guest of this epoch is here, or it cannot be prepared.
    fn permit(&self, instance: InstanceUuid, epoch: RunEpoch)
    -> BoxFuture<'_, Result<(), HvError>>;

    /// Lets the prepared guest of this epoch execute. Call it only after
    /// [`LiveMigration::migrate`] with [`MigrationLimits::direct_switchover`] has succeeded or has
    /// announced its completion. Does nothing unless the guest is still incoming: it may since have
    /// been paused or sent on. Also does nothing before its memory has arrived.
    ///
    /// # Errors
    /// Fails if the guest cannot execute. [`LiveMigration::resume`] then tries again.
    fn take_over(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>>;

    /// Removes the incoming guest of this epoch. Success proves that it has never executed here and
    /// never will. Idempotent.
    ///
    /// # Errors
    /// [`HvError::TakenOver`] if it may have executed; a guest that exists is then left alone.
    fn discard(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>>;
}

/// Post-copy migration: the guest starts on the target and fetches its remaining memory from the
/// source. The [`MigrationChannel`] must be bidirectional and outlive the calls.
///
/// From the switch until all memory is sent, the guest needs both hypervisors. It blocks while they
/// are disconnected, and is lost if either of them exits.
pub trait PostCopy: Send + Sync {
    /// On the source, instead of waiting for [`LiveMigration::migrate`]: stops the guest
    /// permanently, so that the target can resume it. Idempotent.
    ///
    /// # Errors
    /// Fails if the migration has already failed; the guest can then stay on the source.
    /// [`HvError::MayHaveSwitched`] if the outcome is unknown.
    fn switch(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>>;

    /// On the source: returns when the target has all the memory. Reopens `channel` whenever the
    /// connection is lost. Cancellation is ignored, because there is no way back.
    ///
    /// # Errors
    /// [`HvError::RestNotSent`] if nothing could be sent for minutes. A later call continues.
    fn send_rest<'a>(
        &'a self,
        migration: OutgoingMigration,
        channel: &'a dyn MigrationChannel,
    ) -> BoxFuture<'a, Result<(), HvError>>;

    /// On the target: whether the guest still lacks memory. The source may never learn that the
    /// transfer is complete, because that is the last message before the connection closes.
    ///
    /// # Errors
    /// Fails if the hypervisor cannot be queried.
    fn lacks_memory(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<bool, HvError>>;

    /// On the target: replaces the connection of a guest that still lacks memory.
    ///
    /// # Errors
    /// Fails if no guest of this epoch is waiting for memory.
    fn reconnect(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<UnixStream, HvError>>;
}
