//! Tests of OP_TEST_DELAY.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{StepAction, StepResult};
use gantry_model::opcodes::{DELAY_MAX, OpCode, TestDelay};
use gantry_model::rpc::calls::{CallAnswer, NodeCall};
use gantry_model::units::Millis;

use crate::fixture::{Fixture, all_steps, node_id, node_name, run_to_end};
use crate::samples::delay;

fn argument_error(op: TestDelay) -> String {
    let fault = crate::check_arguments(&op.into()).expect_err("accepted");
    assert_eq!(fault.code, FaultCode::WrongInput);
    fault.message
}

// covers: O66
#[test]
fn locks_the_waiting_nodes_unless_no_locks_is_set() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.locks(delay()),
        [[
            "cluster/BGL Hold(Shared)",
            "node/node1 Hold(Exclusive)",
            "node/node2 Hold(Exclusive)",
            "node/node3 Hold(Exclusive)",
        ]]
    );
    let twice = TestDelay { on_nodes: vec![node_name(2); 2], on_master: false, ..delay() };
    assert_eq!(fixture.locks(twice), [["cluster/BGL Hold(Shared)", "node/node2 Hold(Exclusive)"]]);
    let free = TestDelay { no_locks: true, ..delay() };
    assert_eq!(fixture.locks(free), [["cluster/BGL Hold(Shared)"]]);
}

// covers: O66
#[test]
fn wrong_arguments_are_refused() {
    let zero = TestDelay { duration: Millis(0).into(), ..delay() };
    assert_eq!(argument_error(zero), "the duration must be greater than zero");
    let long = TestDelay { duration: Millis(DELAY_MAX.0 + 1).into(), ..delay() };
    assert_eq!(argument_error(long), "the duration exceeds 86400 seconds");
    let nowhere = TestDelay { on_master: false, on_nodes: Vec::new(), ..delay() };
    assert_eq!(crate::check_arguments(&nowhere.into()), Ok(()));
    let often = TestDelay { repeat: 334, ..delay() };
    assert_eq!(argument_error(often), "more than 1000 waits in one opcode");
    let most = TestDelay { repeat: 333, ..delay() };
    assert_eq!(crate::check_arguments(&most.into()), Ok(()));
}

#[test]
fn an_unknown_node_is_refused() {
    let fixture = Fixture::new();
    let op = TestDelay { on_nodes: vec![node_name(8)], ..delay() };
    assert_eq!(
        fixture.check_error(op.clone()),
        (FaultCode::UnknownEntity, "Node 'node8' not known".into())
    );
    assert!(crate::locks(&op.into(), 0, &fixture.state).is_err());
}

// covers: O66
#[test]
fn every_round_waits_on_the_master_and_then_on_each_node() {
    let op = delay().into();
    let steps = all_steps(&op, &Fixture::new().check(&op).expect("not refused"));
    assert_eq!(steps.len(), 9);
    let kinds: Vec<bool> =
        steps.iter().map(|step| matches!(step.action, StepAction::Wait { .. })).collect();
    assert_eq!(kinds[..3], [true, false, false]);
    let messages: Vec<&str> = steps.iter().filter_map(|step| step.log_message.as_deref()).collect();
    let round = |number| format!("Test delay iteration {number}/2");
    assert_eq!(messages, [round(0), round(1), round(2)]);
    assert_eq!(steps[0].name, "wait on the master, round 0");
}

// covers: O66
#[test]
fn single_round_logs_no_iteration_number() {
    let op = TestDelay { repeat: 0, ..delay() }.into();
    let steps = all_steps(&op, &Fixture::new().check(&op).expect("not refused"));
    assert_eq!(steps.len(), 3);
    assert!(steps.iter().all(|step| step.log_message.is_none()));
    let op = TestDelay { on_master: false, ..delay() }.into();
    let steps = all_steps(&op, &Fixture::new().check(&op).expect("not refused"));
    assert_eq!(steps.len(), 6);
    assert!(steps[0].log_message.is_some(), "the first node says it");
}

/// A cluster with a master, and an interruptible delay.
fn interruptible_delay() -> (Fixture, OpCode) {
    let mut fixture = Fixture::new();
    fixture.state.master = Some(node_id(1));
    (fixture, TestDelay { interruptible: true, ..delay() }.into())
}

// covers: C33 O66 Q38
#[test]
fn interruptible_delay_waits_on_the_master_and_announces_its_socket_once() {
    let (fixture, op) = interruptible_delay();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let sockets: Vec<Option<&str>> = steps.iter().map(|step| step.waits_at.as_deref()).collect();
    assert_eq!(sockets, [Some("/tmp/delay/sock"), None, None]);
    let keeps: Vec<bool> = steps
        .iter()
        .map(|step| match &step.action {
            StepAction::Call { node, call } if *node == node_id(1) => match call.as_ref() {
                NodeCall::NodeDelay(call) => call.socket.as_ref().expect("a socket").keep,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(keeps, [true, true, false]);
}

// covers: C33
#[test]
fn interrupted_wait_is_the_last_step() {
    let (fixture, op) = interruptible_delay();
    let plan = fixture.check(&op).expect("not refused");
    let (mut steps, answer) = run_to_end(&op, &plan);
    steps.truncate(2);
    let Some(StepResult::Done(outcome)) = &mut steps[1].result else { panic!("it is done") };
    outcome.answer = Some(CallAnswer::Interrupted(true));
    match crate::next(&op, &plan, &steps).expect("the plan can be read") {
        gantry_engine::jobs::NextStep::Finish(end) => assert_eq!(end, answer),
        gantry_engine::jobs::NextStep::Step(step) => panic!("{step:?}"),
    }
    assert_eq!(crate::replay(&op, &plan, &steps), Ok(()));
}

// covers: C33
#[test]
fn failure_to_create_the_socket_is_reported() {
    let (mut fixture, op) = interruptible_delay();
    fixture.fact_override =
        Some(gantry_model::rpc::facts::Fact::No { reason: "no space left".into() });
    let fault: Fault = fixture.check(&op).expect_err("there is no socket");
    assert_eq!(fault.code, FaultCode::EnvironmentError);
    assert_eq!(fault.message, "node node1: no space left");
}
