//! Tests of checks that are repeated under the exclusive lock on a node's resources.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::opcodes::{InstanceStartup, NewJob, OpCode, OpRequest, TestDelay};

use super::super::machine::{JobMachine, Phase};
use super::super::{JobEffect, JobEvent};
use crate::state::tests::sample::{Log, instance, node_id, plan};

fn startup() -> OpCode {
    InstanceStartup::new(instance(1).name).into()
}

fn no_memory() -> Result<PlanRecord, Fault> {
    Err(Fault::new(FaultCode::InsufficientResources, "not enough memory"))
}

/// Whether a job that holds the node's resources in `mode` locks again after this result.
fn is_repeated(op: OpCode, mode: LockMode, checked: Result<PlanRecord, Fault>) -> bool {
    let mut log = Log::new();
    let job = log.submit(NewJob { ops: vec![OpRequest::from(op)] });
    let held = vec![(LockName::node_res(node_id(1)), mode)];
    let mut machine = JobMachine::new(&log.state.jobs[&job], held);
    machine.phase = Phase::Checking;
    let effects = machine.step(JobEvent::Checked(checked), log.now);
    effects == [JobEffect::DeclareLocks { op_idx: 0, stage: 0 }]
}

#[test]
fn a_plan_that_needs_the_node_alone_is_made_again_if_the_lock_was_shared() {
    let exclusive_plan = PlanRecord { needs_exclusive_node: true, ..plan() };
    assert!(is_repeated(startup(), LockMode::Shared, Ok(exclusive_plan.clone())));
    assert!(!is_repeated(startup(), LockMode::Exclusive, Ok(exclusive_plan)));
    assert!(!is_repeated(startup(), LockMode::Shared, Ok(plan())));
}

#[test]
fn a_start_fails_for_lack_of_memory_only_under_the_exclusive_lock() {
    assert!(is_repeated(startup(), LockMode::Shared, no_memory()));
    assert!(!is_repeated(startup(), LockMode::Exclusive, no_memory()));
    assert!(!is_repeated(TestDelay::default().into(), LockMode::Shared, no_memory()));
}
