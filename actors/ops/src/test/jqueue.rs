//! OP_TEST_JQUEUE: writes lines to the job log and optionally fails, to test the job queue.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::TestJqueue;
use gantry_model::rpc::facts::Facts;
use gantry_model::units::Millis;

use crate::{LogicalUnit, one_stage};

/// The maximum number of lines. Each line is a step, and so an entry in the Raft log.
const LINES_MAX: usize = 100;

impl LogicalUnit for TestJqueue {
    type Plan = ();

    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.log_messages.len() > LINES_MAX {
            let text = format!("log_messages must have at most {LINES_MAX} lines");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage(state.master.map(|node| (LockName::node(node), LockMode::Exclusive))))
    }

    fn check(&self, _state: &ClusterState, _facts: &Facts) -> Result<(), Fault> {
        Ok(())
    }

    fn steps(&self, (): &(), _done: &[StepRecord]) -> Vec<Step> {
        let log_step = |(number, line): (usize, &String)| {
            let pause = StepAction::Wait { duration: Millis(1) };
            Step::new(format!("write line {number}"), pause).with_message(format!("TESTMSG={line}"))
        };
        self.log_messages.iter().enumerate().map(log_step).collect()
    }

    fn result(&self, (): &(), _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        if self.fail {
            Err(Fault::new(FaultCode::WrongState, "the opcode was asked to fail"))
        } else {
            Ok(true)
        }
    }
}
