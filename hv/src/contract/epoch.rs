//! Helpers that derive the outcome of an interrupted intent from run epochs.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::RunEpoch;
use gantry_model::rpc::calls::{CallOutcome, Recovery};

use crate::error::HvError;

/// Number of ended guests whose directories are kept, to detect stale starts and to recover
/// interrupted ones. Each costs a few KiB.
pub(crate) const ENDED_GUESTS_MAX: usize = 1024;

/// The recovery result if the guest's state could not be queried.
#[must_use]
pub fn unknown_outcome(error: &HvError, attempted: &str) -> Recovery {
    Recovery::Unknown(Fault::from_error(error.code(), attempted, error).one_line())
}

/// The outcome of a start if no guest exists. `ended` holds the epoch of the last guest, and
/// whether that guest may have executed.
#[must_use]
pub fn outcome_without_guest(requested: RunEpoch, ended: Option<(RunEpoch, bool)>) -> Recovery {
    match ended {
        Some((epoch, _)) if epoch > requested => outcome_for_other_epoch(requested, epoch),
        Some((epoch, true)) if epoch == requested => {
            let notes = vec!["the guest was started and has ended since".to_owned()];
            Recovery::Done(CallOutcome::with_notes(notes))
        }
        _ => Recovery::NotStarted,
    }
}

/// The outcome of a start if another epoch was found. If that epoch is older, the start can still
/// happen; if it is newer, the start is stale.
#[must_use]
pub fn outcome_for_other_epoch(requested: RunEpoch, seen: RunEpoch) -> Recovery {
    if seen < requested {
        return Recovery::NotStarted;
    }
    let message =
        format!("start of epoch {requested} is outdated: epoch {seen} was started here since");
    Recovery::Failed(Fault::new(FaultCode::StaleToken, message))
}
