//! The workflow actor (`/cluster/workflows`), which drives the workflows and serves their clients.
//!
//! All state of a workflow is in the log, and `gantry_ops::workflows` decides its steps.

mod actor;
mod balancing;
mod driver;
mod requests;
mod sealing;
mod step_requests;

pub(crate) use actor::WorkflowActor;
