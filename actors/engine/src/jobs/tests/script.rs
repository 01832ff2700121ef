//! Scripted opcodes: lists of steps that stand in for logical units in tests.

use gantry_model::config::AdminState;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::Serial;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::OpCommon;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{DiskCreate, DiskRemove, DiskWriteImage, InstanceStop, NodeCall};
use gantry_model::units::Millis;

use crate::state::tests::sample::{disk, instance, instance_id, instance_name, node_id};

/// One opcode of a job.
#[derive(Clone, Debug, Default)]
pub(super) struct OpScript {
    pub(super) common: OpCommon,
    /// The error that the prerequisite check returns, or `None` if the check passes.
    pub(super) check_error: Option<Fault>,
    pub(super) steps: Vec<Step>,
    pub(super) result: serde_json::Value,
}

impl OpScript {
    pub(super) fn new(steps: impl IntoIterator<Item = Step>) -> Self {
        Self { steps: steps.into_iter().collect(), result: "answer".into(), ..Self::default() }
    }

    pub(super) fn failing_check(text: &str) -> Self {
        let check_error = Some(Fault::new(FaultCode::WrongState, text));
        Self { check_error, ..Self::default() }
    }

    /// One step of every kind: calls and configuration changes, each with and without an undo
    /// action, and a wait.
    pub(super) fn every_kind() -> Self {
        Self::new([create(0), create(1), write(0), add(1), mark(1, 1), wait(), create(2)])
    }
}

fn call(call: impl Into<NodeCall>) -> StepAction {
    StepAction::call(node_id(2), call)
}

fn step(name: String, action: StepAction, undo: Option<StepAction>) -> Step {
    let line = format!("* {name}");
    Step::new(name, action).undone_by(undo).with_message(line)
}

/// Creates a disk. The undo action removes it.
pub(super) fn create(index: u32) -> Step {
    let undo = call(DiskRemove { disk: volume(index), undoes_creation: true });
    let owner = instance_name(1);
    let create = call(DiskCreate { disk: volume(index), owner });
    step(format!("create disk {index}"), create, Some(undo))
}

/// Writes an image to a disk. The step has no undo action.
pub(super) fn write(index: u32) -> Step {
    let write = DiskWriteImage { disk: volume(index), image: "/image".into() };
    step(format!("write disk {index}"), call(write), None)
}

/// Adds an instance to the configuration. The undo action removes it.
pub(super) fn add(number: u8) -> Step {
    let add = ConfigDelta::InstanceAdd(Box::new(instance(number)));
    let remove = ConfigDelta::InstanceRemove { instance: instance_id(number) };
    let undo = StepAction::Config(vec![remove]);
    step(format!("add instance {number}"), StepAction::Config(vec![add]), Some(undo))
}

/// Marks an instance as up if its serial number is `expected`. The step has no undo action.
pub(super) fn mark(number: u8, expected: u64) -> Step {
    step(format!("mark instance {number}"), mark_action(number, Some(expected)), None)
}

pub(super) fn mark_action(number: u8, expected: Option<u64>) -> StepAction {
    set_admin_state(number, expected, AdminState::Up)
}

fn set_admin_state(number: u8, expected: Option<u64>, state: AdminState) -> StepAction {
    StepAction::Config(vec![ConfigDelta::InstanceChange {
        instance: instance_id(number),
        expected: expected.map(Serial),
        change: InstanceChange::AdminState(state),
    }])
}

/// Marks an instance as up. The step is rolled back only if the job is canceled.
pub(super) fn mark_unless_canceled(number: u8) -> Step {
    let name = format!("mark instance {number}");
    let undo = set_admin_state(number, None, AdminState::Down);
    Step::new(name, mark_action(number, None)).undone_if_canceled(undo)
}

/// Stops a guest with a shutdown timeout of one minute.
pub(super) fn stop(number: u8) -> Step {
    let stop = InstanceStop {
        instance: instance_id(number),
        hypervisor: HypervisorKind::Fake,
        timeout: Millis(60_000),
        epoch: None,
        disks: Vec::new(),
    };
    step(format!("stop instance {number}"), call(stop), None)
}

/// Waits until a node is a Raft member. If that fails, the job continues with a warning.
pub(super) fn await_raft_member() -> Step {
    step(
        "give the log to node 2".into(),
        StepAction::AwaitMembership { node: node_id(2), in_service: true },
        None,
    )
    .may_fail()
}

pub(super) fn wait() -> Step {
    step("wait".into(), StepAction::Wait { duration: Millis(7) }, None)
}

fn volume(index: u32) -> gantry_model::config::Volume {
    instance(1).volume(&disk(1, index), node_id(1))
}
