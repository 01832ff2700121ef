//! Keeps a node offline while the power-off of a deposed master can still reach its machine.

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::Fault;
use gantry_model::jobs::JobRecord;
use gantry_model::opcodes::OpCode;
use gantry_model::units::Timestamp;

use crate::wrong_state;

/// How long a power-off can outlast its timeout, in seconds. It covers the start of a fence agent
/// and a pause of the daemon that is too short to be noticed, which take at most 15 s together.
const MARGIN_SECONDS: u64 = 20;

/// The time until which an earlier attempt of this job may switch the node off, in seconds.
fn last_effect(job: &JobRecord, node: &Node, now: Timestamp) -> Option<u64> {
    let ends = job.ops.iter().filter_map(|op| {
        let OpCode::OobCommand(oob) = &op.input.op else { return None };
        let names_node = oob.node_names.is_empty() || oob.node_names.contains(&node.name);
        let ended_at = op.end.unwrap_or(now).seconds();
        (oob.command.kills_guests() && names_node && op.exec.is_some())
            .then(|| ended_at + oob.timeout.0.0.div_ceil(1000) + MARGIN_SECONDS)
    });
    ends.max()
}

/// Fails with `WrongState` if the master has changed during a recent power-off of the node. The old
/// master's agent may still be trying, and the node must have no guests when it succeeds.
pub(super) fn check_has_ended(
    state: &ClusterState,
    node: &Node,
    now: Timestamp,
) -> Result<(), Fault> {
    for job in state.jobs.values().filter(|job| job.attempt.0 > 1) {
        let remaining = last_effect(job, node, now).unwrap_or(0).saturating_sub(now.seconds());
        if remaining > 0 {
            return Err(wrong_state(format!(
                "the master changed while job {} switched node {} off, and the old master's \
                 attempt can still take effect; try again in {remaining} seconds",
                job.id, node.name
            )));
        }
    }
    Ok(())
}
