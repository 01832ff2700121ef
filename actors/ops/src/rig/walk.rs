//! Steps through an opcode like a job, with every step succeeding.

use gantry_engine::jobs::{LockStage, NextStep};
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{PlanRecord, Step, StepAction, StepRecord, StepResult};
use gantry_model::oob::{HealthStatus, OobAction, OobAnswer};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{CallAnswer, CallOutcome, NodeCall};

/// The out-of-band helper's answer for a machine that is off and has a broken disk.
fn oob_answer(call: &NodeCall) -> Option<OobAnswer> {
    let NodeCall::NodeOob(call) = call else { return None };
    match call.action {
        OobAction::PowerStatus => Some(OobAnswer::Powered(false)),
        OobAction::Health => {
            Some(OobAnswer::Health(vec![("disk0".to_owned(), HealthStatus::Critical)]))
        }
        OobAction::PowerCycle | OobAction::PowerOff | OobAction::PowerOn => None,
    }
}

/// Returns all lock stages of an opcode.
pub(crate) fn lock_stages(op: &OpCode, state: &ClusterState) -> Result<Vec<LockStage>, Fault> {
    let mut stages = Vec::new();
    loop {
        let stage = crate::locks(op, u32::try_from(stages.len()).expect("few"), state)?;
        let last = stage.last;
        stages.push(stage);
        if last {
            return Ok(stages);
        }
        assert!(stages.len() < 8, "no stage is the last");
    }
}

pub(crate) fn completed_record(step: Step) -> StepRecord {
    let answer = match &step.act {
        StepAction::Call { call, .. } => {
            oob_answer(call).map(CallAnswer::Oob).or(crate::samples::images::answer(call))
        }
        StepAction::Config(_)
        | StepAction::Wait { .. }
        | StepAction::AwaitHolder { .. }
        | StepAction::AwaitMasterIp => None,
    };
    let outcome = CallOutcome { answer, ..CallOutcome::default() };
    StepRecord { step, result: Some(StepResult::Done(outcome)), undone: None }
}

/// Requests one step at a time like a job, and returns the journal and the opcode's result.
pub(crate) fn run_to_end(op: &OpCode, plan: &PlanRecord) -> (Vec<StepRecord>, serde_json::Value) {
    let mut journal = Vec::new();
    loop {
        match crate::next(op, plan, &journal).expect("the plan can be read") {
            NextStep::Step(step) => journal.push(completed_record(*step)),
            NextStep::Finish(answer) => return (journal, answer),
        }
    }
}

pub(crate) fn all_steps(op: &OpCode, plan: &PlanRecord) -> Vec<Step> {
    run_to_end(op, plan).0.into_iter().map(|record| record.step).collect()
}
