//! The one planner that empties a node.
//!
//! Maintenance, evacuation, recovery and automatic failover all ask here whether an instance moves
//! live, moves stopped, stops or stays, and where it goes. Each job repeats all checks, so a plan
//! that has become outdated causes a failed job and no damage.

mod failover;
mod method;
mod opcodes;
mod planner;
#[cfg(test)]
mod tests;

pub use failover::choose_failover_targets;
pub(crate) use method::{Reports, can_move_unnoticed, describe_newest_backup, has_local_disks};
pub(crate) use opcodes::{estimate_duration, move_opcode};
pub(crate) use planner::{Planner, sort_for_planning};
