//! Waits for the block copies of a running guest, and ends them. Moves, snapshots, exports and
//! backups all use such copies.

use std::time::Duration;

use gantry_hv::{DeadlineState, HvError, Hypervisor, Progress, ShutdownDeadline};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::progress::{self, Activity};

use crate::faults::guest_fault;

/// How often the hypervisor is polled for progress. A higher value delays the end of every copy.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) const COPY_ERROR_CONTEXT: &str = "copy the disks of the running guest";

/// Waits until the copies have caught up. Returns their progress if the deadline passes first.
pub(crate) async fn await_copies(
    hypervisor: &dyn Hypervisor,
    instance: InstanceUuid,
    mut deadline: ShutdownDeadline,
) -> Result<Option<Progress>, Fault> {
    let to_fault = |error| guest_fault(&error, COPY_ERROR_CONTEXT);
    let mut last = Progress::default();
    let copies = hypervisor.live_copy().map_err(to_fault)?;
    while let Some(progress) = copies.progress(instance).await.map_err(to_fault)? {
        if std::mem::replace(&mut last, progress) != progress {
            gantry_host::stall::report_progress();
        }
        match deadline.state() {
            DeadlineState::Remaining(_) => tokio::time::sleep(POLL_INTERVAL).await,
            DeadlineState::Expired => return Ok(Some(progress)),
            DeadlineState::Canceled => {
                let text = "the copy was canceled; the guest keeps its disks";
                return Err(Fault::new(FaultCode::Canceled, text));
            }
        }
    }
    Ok(None)
}

/// Cancels all block copies, closes all fleecing images, and resumes the guest if it is quiesced.
pub(crate) async fn release_guest(
    hypervisor: &dyn Hypervisor,
    instance: InstanceUuid,
    unwanted: &[uuid::Uuid],
) -> Result<(), HvError> {
    let (Ok(copies), Ok(quiescer)) = (hypervisor.live_copy(), hypervisor.quiescer()) else {
        return Ok(());
    };
    let mut abandoned = copies.abandon(instance, unwanted).await;
    if let Ok(fleecing) = hypervisor.fleecing() {
        abandoned = abandoned.and(fleecing.close(instance).await);
    }
    quiescer.release(instance).await.and(abandoned)
}

pub(crate) fn as_progress(activity: Activity, sent: Progress) -> progress::Progress {
    let done = progress::Progress::new(activity, sent.sent_bytes, sent.total_bytes);
    progress::Progress { remaining: sent.remaining_bytes, ..done }
}
