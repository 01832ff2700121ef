//! The configuration as it will be when a unit has done its steps.

use gantry_engine::state::{Applied, ClusterState, Command, Entry};
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Act, Step};
use gantry_model::units::Timestamp;

/// Makes the change of a step in a copy of the state.
///
/// # Errors
/// When the log would refuse it.
pub fn change(state: &mut ClusterState, act: &Act, at: Timestamp) -> Result<(), Fault> {
    let Act::Config(deltas) = act else { return Ok(()) };
    let command = Command::Config { reign: state.reign, deltas: deltas.clone() };
    match state.apply(state.revision.next(), &Entry { at, command }) {
        Applied::Refused(fault) => Err(fault),
        _ => Ok(()),
    }
}

/// The state after these steps. A change that would be refused is left out: the opcode will fail at
/// it, and nothing that comes after matters.
pub(super) fn after(state: &ClusterState, steps: &[Step], at: Timestamp) -> ClusterState {
    let mut state = state.clone();
    for step in steps {
        if change(&mut state, &step.act, at).is_err() {
            break;
        }
    }
    state
}
