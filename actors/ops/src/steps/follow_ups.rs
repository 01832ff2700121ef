//! The plan of an opcode that only submits other jobs. Each job takes its own locks and repeats all
//! checks.

use gantry_model::deltas::ConfigDelta;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{NewJob, OpCode, OpRequest};
use serde::{Deserialize, Serialize};

use crate::log_entry;

/// The jobs to submit.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FollowUps {
    pub(crate) jobs: Vec<NewJob>,
    /// Lines for the job log.
    pub(crate) lines: Vec<String>,
}

impl FollowUps {
    /// Sets `early_release` in the jobs that replace replicas.
    pub(crate) fn with_early_release(mut self, early_release: bool) -> Self {
        for request in self.jobs.iter_mut().flat_map(|job| &mut job.ops) {
            if let OpCode::InstanceReplaceDisks(op) = &mut request.op {
                op.early_release = early_release;
            }
        }
        self
    }

    pub(crate) fn add(&mut self, op: impl Into<OpRequest>) {
        self.jobs.push(NewJob { ops: vec![op.into()] });
    }

    pub(crate) fn steps(&self) -> Vec<Step> {
        let submit = StepAction::change(ConfigDelta::JobsSubmit(self.jobs.clone()));
        let step = Step::new(format!("submit {} job(s)", self.jobs.len()), submit);
        vec![step.with_optional_message(log_entry(&self.lines)).settles()]
    }
}
