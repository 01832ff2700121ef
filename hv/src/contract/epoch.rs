//! What became of an intent: what the epoch of another start says, or that it cannot be found out.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::RunEpoch;
use gantry_model::rpc::calls::{CallOutcome, Recovery};

use crate::error::HvError;

/// Directories of ended guests that are kept, so that a start older than what was here is noticed
/// and an interrupted one can be resolved. Lower forgets sooner; higher costs a few KiB each.
pub(crate) const ENDED_KEPT: usize = 1024;

/// The answer if asking what became of an intent has failed.
pub(crate) fn unknown(error: &HvError, attempted: &str) -> Recovery {
    Recovery::Unknown(Fault::from_error(error.code(), attempted, error).one_line())
}

/// What became of a start when no guest is there. `ended` is the epoch of the last one, and whether
/// it may have executed.
pub(crate) fn without_guest(asked: RunEpoch, ended: Option<(RunEpoch, bool)>) -> Recovery {
    match ended {
        Some((epoch, _)) if epoch > asked => other_epoch(asked, epoch),
        Some((epoch, true)) if epoch == asked => {
            let notes = vec!["the guest was started and has ended since".to_owned()];
            Recovery::Done(CallOutcome::with_notes(notes))
        }
        _ => Recovery::NotStarted,
    }
}

/// What became of a start when one of another epoch is there instead: an older one may still be
/// replaced by it, a newer one means that its time is over.
pub(crate) fn other_epoch(asked: RunEpoch, seen: RunEpoch) -> Recovery {
    if seen < asked {
        return Recovery::NotStarted;
    }
    let message =
        format!("start of epoch {asked} is outdated: epoch {seen} was started here since");
    Recovery::Failed(Fault::new(FaultCode::StaleToken, message))
}
