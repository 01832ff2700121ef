//! Decides the next step of each kind of workflow, without I/O.
//!
//! [`step`] maps a workflow's record and the state of the cluster to an [`Action`], which the
//! master's workflow actor carries out. Nothing is remembered between two calls, so any master can
//! continue from the record alone.

mod action;
mod apply;
mod balancing;
mod dispatch;
mod emptying;
mod handover;
mod in_flight;
mod moves;
mod node_maintenance;
mod power;
mod repair;
mod reporting;
mod rolling;

pub use action::{Action, Answer, NodeRun, RunAnswer, StepInput, StepRequest};
pub use apply::{check_apply, project_accounts};
pub use balancing::{is_balancing_due, plan_scheduled_balancing};
pub use dispatch::{check, preview, preview_request, step};
pub(crate) use repair::find_repair_problem;
pub use rolling::{check_continuation, other_commands_fault};
