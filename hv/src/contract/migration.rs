//! What a hypervisor promises that moves running guests to other nodes.
//!
//! 1. The new node accepts a guest of a higher epoch. It exists there and executes nothing. The
//!    answer is the [`Endpoint`] that takes the memory.
//! 2. The old node sends its guest through a [`Passage`] to that endpoint. At the end the guest is
//!    stopped on the old node, and has not begun on the new one.
//! 3. The new node resumes the guest. Only its answer counts: a hypervisor may report that it has
//!    sent everything although the other one could not use it.
//!
//! If the last step fails, nothing of the guest is left on the new node, and the old node resumes
//! it. So it never runs twice, and never ends because of a migration. [`PostCopy`] gives up the
//! second promise for a migration that always comes to an end.

use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{InstanceAccept, InstanceMigrate, MigrationLimits, Recovery};
use gantry_model::rpc::facts::MovableGuest;
use tokio::net::UnixStream;
use tokio::sync::watch;

use crate::contract::Device;
use crate::error::HvError;
use crate::shutdown_timeout::Patience;

/// An intent of a migration whose result was not recorded.
#[derive(Clone, Copy, Debug)]
pub enum MigrationIntent<'a> {
    /// On the new node.
    Accept(&'a InstanceAccept),
    /// On the old one.
    Migrate(&'a InstanceMigrate),
}

/// Where an accepted guest takes its memory, on the node that has accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A unix socket on which its hypervisor listens.
    Socket(PathBuf),
    /// Nowhere: both hypervisors share a world, and nothing has to be sent.
    SharedWorld,
}

/// The way to the endpoint, as the old node has it: directly, or through the link between nodes.
pub trait Passage: Send + Sync {
    /// Opens it. A hypervisor calls this once, and only if it has something to send.
    ///
    /// # Errors
    /// When the endpoint cannot be reached.
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>>;
}

impl Passage for Endpoint {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        Box::pin(async move {
            let path = match self {
                Self::Socket(path) => path.as_path(),
                Self::SharedWorld => Path::new(""),
            };
            UnixStream::connect(path).await.map_err(|source| HvError::Io {
                attempt: "send a guest to",
                path: path.to_owned(),
                source,
            })
        })
    }
}

/// How much of a guest has been sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes that were sent. More than `total_bytes` if the guest changes its memory meanwhile.
    pub sent_bytes: u64,
    /// Size of its memory; 0 until that is known.
    pub total_bytes: u64,
    /// Whether it is time to [switch](PostCopy::switch). Only if the limits allow that.
    pub is_behind: bool,
}

/// A guest that is to leave this node.
#[derive(Debug)]
pub struct Departure {
    /// The instance concerned.
    pub instance: InstanceUuid,
    /// The epoch under which the new node has accepted it.
    pub epoch: RunEpoch,
    /// Whether it executes while its memory is sent.
    pub live: bool,
    /// Whether its disks are being copied. The migration fails unless the copies are complete.
    pub with_disks: bool,
    /// What the migration may cost.
    pub limits: MigrationLimits,
    /// Given up, the guest stays here.
    pub patience: Patience,
    /// Told how far it is.
    pub progress: watch::Sender<Progress>,
}

/// Moves running guests, seen from one of the two nodes.
pub trait LiveMigration: Send + Sync {
    /// The guest if it exists, and what another node needs to know to accept it. `configured` is
    /// what the other node would make.
    ///
    /// # Errors
    /// When it was started with other devices than those that are configured now: a hypervisor may
    /// not notice, and the guest would lose them or find others. When it cannot be found out.
    fn movable<'a>(
        &'a self,
        configured: &'a GuestSpec,
    ) -> BoxFuture<'a, Result<Option<MovableGuest>, HvError>>;

    /// Makes a guest that waits for the memory of one on another node. Repeated, it changes nothing
    /// and returns the same endpoint.
    ///
    /// # Errors
    /// When it is refused as a start would be, or fails; then nothing of it is left.
    fn accept<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Endpoint, HvError>>;

    /// Sends the guest to the endpoint, and returns when it is stopped here and everything is sent.
    /// Repeated after that, it changes nothing. There is no limit for the total time, only for the
    /// time in which nothing is sent. If the future is dropped, the guest stays here.
    ///
    /// # Errors
    /// When it is not sent. It still executes here, or does so after [`LiveMigration::resume`].
    fn migrate<'a>(
        &'a self,
        departure: Departure,
        passage: &'a dyn Passage,
    ) -> BoxFuture<'a, Result<(), HvError>>;

    /// Lets the guest of this epoch execute here: one that has arrived, or one that was to leave
    /// and must stay. Repeated, it changes nothing, also if the guest has ended since.
    ///
    /// # Errors
    /// When it cannot execute. Nothing is left of one that was to arrive; one that was to leave
    /// keeps its memory.
    fn resume(&self, instance: InstanceUuid, epoch: RunEpoch)
    -> BoxFuture<'_, Result<(), HvError>>;

    /// How an intent ended, according to the actual state of the guest.
    fn recover<'a>(&'a self, intent: MigrationIntent<'a>) -> BoxFuture<'a, Recovery>;

    /// Post-copy, if the hypervisor has it.
    fn post_copy(&self) -> Option<&dyn PostCopy> {
        None
    }
}

/// Lets a guest begin on its new node and fetch the rest of its memory from the old one. The
/// [`Passage`] must carry both directions, and outlast the calls.
///
/// From the switch until the rest is sent, the guest needs both hypervisors. It waits while they
/// have no connection, and is lost if one of them ends.
pub trait PostCopy: Send + Sync {
    /// On the old node, instead of waiting for [`LiveMigration::migrate`]: stops the guest for
    /// good. The new node can then resume it. Repeated, it changes nothing.
    ///
    /// # Errors
    /// When the migration has failed before. The guest can stay then.
    fn switch(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>>;

    /// On the old node: returns when the new one has everything. Opens `passage` whenever the
    /// connection is lost. Its patience is ignored, because there is no way back.
    ///
    /// # Errors
    /// When nothing could be sent for minutes. A later call continues.
    fn send_rest<'a>(
        &'a self,
        departure: Departure,
        passage: &'a dyn Passage,
    ) -> BoxFuture<'a, Result<(), HvError>>;

    /// On the new node: whether the guest still lacks memory. The old node may never hear that it
    /// has everything, because that is the last message before the connection ends.
    ///
    /// # Errors
    /// When the hypervisor does not say.
    fn lacks_memory(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<bool, HvError>>;

    /// On the new node: replaces the connection of a guest that lacks memory.
    ///
    /// # Errors
    /// When no guest of this epoch waits for memory.
    fn reconnect(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<UnixStream, HvError>>;
}
