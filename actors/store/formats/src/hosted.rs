//! The message with which a job on another Raft member writes to the log.
//!
//! The master declares the other messages of such jobs. This one contains most of the model, whose
//! codec the master would compile again.

use gantry_engine::state::JobFact;
use gantry_model::errors::Fault;
use gantry_model::ids::{JobAttempt, Revision};
use gantry_wire::{Access, Message};
use serde::{Deserialize, Serialize};

/// Asks a job's proxy on the master to commit facts. The reply is a revision that includes them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CommitHosted {
    pub attempt: JobAttempt,
    pub facts: Vec<JobFact>,
}

impl Message for CommitHosted {
    const WIRE_NAME: &'static str = "job.commit-hosted";
    const ACCESS: Access = Access::Consensus;
    type Reply = Result<Revision, Fault>;
    gantry_wire::codec_compiled_here!();
}
