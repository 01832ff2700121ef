//! Moves a running guest between Ganeti's hypervisor process and ours, on the same node.

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::config::adoption::GuestOwner;

use crate::{Device, HvError};

/// How a handover has ended. The guest has kept running in each case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandedOver {
    /// The guest has moved, and was paused for this long.
    Live(std::time::Duration),
    /// There is no guest, or its new owner had it already.
    Already,
    /// The guest cannot move while it runs, for this reason.
    NeedsRestart(String),
}

/// The handover of guests during the adoption of a Ganeti cluster.
pub trait Handover: Send + Sync {
    /// Completes or undoes a handover that was interrupted, so that at most one process is left.
    /// Returns whose it is, or `None` if the guest has ended. A guest that is paused in Ganeti's
    /// QEMU is resumed, even if an operator has paused it.
    ///
    /// # Errors
    /// Fails if a process that may have the guest does not answer, or has another epoch.
    fn finish_handover<'a>(
        &'a self,
        configured: &'a GuestSpec,
    ) -> BoxFuture<'a, Result<Option<GuestOwner>, HvError>>;

    /// Gives the guest to `owner`. It keeps its epoch, which must be that of `configured`, and the
    /// settings that it runs with. `disks` are the devices of the disks in `configured`.
    ///
    /// It first completes or undoes a handover that was interrupted, so it can be repeated.
    ///
    /// # Errors
    /// Fails if the migration does. The guest then continues with its old owner.
    fn hand_over<'a>(
        &'a self,
        configured: &'a GuestSpec,
        disks: &'a [Device],
        owner: GuestOwner,
    ) -> BoxFuture<'a, Result<HandedOver, HvError>>;
}
