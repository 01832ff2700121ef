//! Decides the next step of each kind of workflow, without I/O.
//!
//! [`step`] maps a workflow's record and the state of the cluster to an [`Action`], which the
//! master's workflow actor carries out. Nothing is remembered between two calls, so any master can
//! continue from the record alone.

mod action;
mod dispatch;
mod moves;
mod reporting;

pub use action::{Action, Answer, Question, StepInput};
pub use dispatch::{check, step};
