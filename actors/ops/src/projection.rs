//! Projects the configuration to its state after a logical unit's steps.

use gantry_engine::state::{Applied, ClusterState, Command, Entry};
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::units::Timestamp;

/// Applies an action's configuration change, if it has one, to a copy of the state.
///
/// # Errors
/// The fault with which the state machine would reject the change.
pub fn apply_action(
    state: &mut ClusterState,
    action: &StepAction,
    at: Timestamp,
) -> Result<(), Fault> {
    let StepAction::Config(deltas) = action else { return Ok(()) };
    let command = Command::Config { term: state.term, deltas: deltas.clone() };
    match state.apply(state.revision.next(), &Entry { at, command }) {
        Applied::Refused(fault) => Err(fault),
        _ => Ok(()),
    }
}

/// Returns the state after `steps`. It stops at a change that would be rejected, because the opcode
/// will fail there.
pub(super) fn project_state(state: &ClusterState, steps: &[Step], at: Timestamp) -> ClusterState {
    let mut state = state.clone();
    for step in steps {
        if apply_action(&mut state, &step.action, at).is_err() {
            break;
        }
    }
    state
}
