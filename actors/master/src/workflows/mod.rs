//! The workflow actor (`/cluster/workflows`), which drives the workflows and serves their clients.
//!
//! All state of a workflow is in the log, and `gantry_ops::workflows` decides its steps.

mod actor;
mod driver;
mod questions;
mod requests;
mod sealing;

pub(crate) use actor::WorkflowActor;
