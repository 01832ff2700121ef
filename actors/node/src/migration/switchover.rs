//! The signal with which the source node of a migration lets the target node resume the guest.
//!
//! It is only a shortcut: the master's call to resume follows in any case. So a lost signal makes
//! the guest's pause longer, and never fails the migration.

use std::sync::Arc;

use bytes::Bytes;
use gantry_hv::{DirectSwitchover, HvError, Hypervisor};
use gantry_link::BulkStream;
use gantry_model::rpc::calls::InstanceMigrate;
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};

use super::tunnel::Tunnels;
use crate::hypervisor::{HypervisorHandle, IncomingGuest};
use crate::streams::connect_for_signals;

/// Says that the source's guest is stopped, and that only the master can resume it.
const SIGNAL: &[u8] = &[1];

/// The bulk stream for the signal. It is opened while the guest still runs, and carries nothing
/// else.
pub(crate) struct GuestSwitchover;

impl BulkKind for GuestSwitchover {
    const KIND: &'static str = "guest-switchover";
    const ACCESS: Access = Access::Peer;
    type Header = IncomingGuest;
}

/// Opens the stream for the signal. Returns `None` if the call has no direct switchover, or the
/// target node cannot be reached.
pub(crate) async fn open_signal_stream(
    tunnels: &Tunnels,
    call: &InstanceMigrate,
) -> Option<BulkStream> {
    if !call.limits.direct_switchover {
        return None;
    }
    let instance = call.instance;
    let guest = IncomingGuest { instance, epoch: call.epoch };
    let link = tunnels.link.as_ref();
    match connect_for_signals::<GuestSwitchover>(link, call.target, &call.target_address, &guest)
        .await
    {
        Ok(stream) => Some(stream),
        Err(error) => {
            let error = ErrorChain(&error);
            tracing::info!(%instance, %error, "a switchover has to wait for the master");
            None
        }
    }
}

/// Sends the signal. The hypervisor must have reported that the guest has left.
pub(crate) async fn send_signal(tunnels: &Tunnels, mut stream: BulkStream) {
    let written = stream.writer.write(Bytes::from_static(SIGNAL)).await;
    tunnels.keep_open(async move {
        written?;
        Ok(stream.writer.finish().await?)
    });
}

/// Waits for the signal, and resumes the guest.
pub(crate) fn receive_signal(handle: &HypervisorHandle, guest: IncomingGuest, stream: BulkStream) {
    let hypervisor = Arc::clone(&handle.hypervisor);
    handle.spawn(take_over_on_signal(hypervisor, guest, stream));
}

async fn take_over_on_signal(
    hypervisor: Arc<dyn Hypervisor>,
    guest: IncomingGuest,
    mut stream: BulkStream,
) {
    // A migration that fails or is dropped closes the stream without a signal.
    let Ok(Some(bytes)) = stream.reader.read_without_timeout().await else { return };
    if bytes.as_ref() != SIGNAL {
        return;
    }
    let IncomingGuest { instance, epoch } = guest;
    let resumed = match require_direct_switchover(&*hypervisor) {
        Ok(switchover) => switchover.take_over(instance, epoch).await,
        Err(error) => Err(error),
    };
    if let Err(error) = resumed {
        tracing::warn!(%instance, error = %ErrorChain(&error), "could not resume a guest");
    }
    // Reading to the end lets the source node finish the stream without an error.
    let _ended = stream.reader.read().await;
}

/// Returns the hypervisor's direct switchover, or `Unsupported`.
pub(crate) fn require_direct_switchover(
    hypervisor: &dyn Hypervisor,
) -> Result<&dyn DirectSwitchover, HvError> {
    let migration = hypervisor.capabilities().live_migration;
    let found = migration.and_then(|migration| migration.direct_switchover());
    found.ok_or(HvError::Unsupported { kind: hypervisor.kind(), what: "switch over directly" })
}
