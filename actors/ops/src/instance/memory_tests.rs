//! Tests of how much memory a guest gets between `minmem` and `maxmem`.

use gantry_model::errors::FaultCode;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::{InstanceMigrate, OpCode};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::units::MiB;
use serde_json::json;

use crate::fixture::{Fixture, all_steps};
use crate::samples::model::modify;
use crate::samples::{failover, migrate, startup, with_mirrored};

/// Gives the instance 64 to 128 MiB of memory, and every node `free` MiB of free memory.
fn with_free_memory(mut fixture: Fixture, free: u64) -> Fixture {
    fixture.run(modify(json!({ "beparams": { "minmem": 64 } })));
    fixture.info.memory_free = MiB(free);
    fixture
}

/// Returns the balloon target of the guest that the opcode starts or migrates.
fn balloon(fixture: &Fixture, op: impl Into<OpCode>) -> Option<MiB> {
    let op = op.into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let target = steps.into_iter().find_map(|step| match step.action {
        StepAction::Call { call, .. } => match &*call {
            NodeCall::InstanceStart(start) => Some(start.spec.balloon),
            NodeCall::InstanceAccept(accept) => Some(accept.spec.balloon),
            _ => None,
        },
        _ => None,
    });
    target.expect("there is a guest")
}

// covers: S58 S67
#[test]
fn guest_starts_with_the_free_memory_down_to_minmem() {
    let fixture = |free| with_free_memory(Fixture::with_instance(), free);
    assert_eq!(balloon(&fixture(128), startup()), None);
    assert_eq!(balloon(&fixture(100), startup()), Some(MiB(100)));
    assert!(fixture(63).check_error(startup()).1.contains("needed 64 MiB, free 63 MiB"));
}

// covers: S89
#[test]
fn failover_uses_the_free_memory_down_to_minmem() {
    assert_eq!(balloon(&with_free_memory(with_mirrored(), 64), failover()), Some(MiB(64)));
    assert_eq!(
        with_free_memory(with_mirrored(), 63).check_error(failover()).0,
        FaultCode::InsufficientResources
    );
}

// covers: S93
#[test]
fn a_guest_shrinks_before_it_migrates_unless_that_is_forbidden() {
    let shrinks = |fixture: &Fixture| {
        fixture.step_names(migrate()).into_iter().find(|name| name.contains("memory"))
    };
    assert_eq!(shrinks(&with_free_memory(with_mirrored(), 128)), None);
    let fixture = with_free_memory(with_mirrored(), 100);
    assert_eq!(shrinks(&fixture).as_deref(), Some("set the guest's memory to 100 MiB"));
    assert_eq!(balloon(&fixture, migrate()), Some(MiB(100)));
    let strict = InstanceMigrate { allow_runtime_changes: false, ..migrate() };
    assert!(fixture.check_error(strict).1.contains("needed 128 MiB, free 100 MiB"));
}

// covers: S70 S71
#[test]
fn runtime_memory_is_limited_by_beparams_and_free_memory() {
    let set = |memory: u64| modify(json!({ "runtime_mem": memory }));
    let mut fixture = with_free_memory(Fixture::with_running(), 10);
    assert_eq!(fixture.run(set(64)), json!([["runtime_memory", "64"]]));
    fixture.nodes.guests.values_mut().for_each(|guest| guest.memory = MiB(64));
    for (memory, code) in [
        (63, FaultCode::WrongInput),
        (129, FaultCode::WrongInput),
        (75, FaultCode::InsufficientResources),
    ] {
        assert_eq!(fixture.check_error(set(memory)).0, code, "{memory}");
    }
    fixture.check(&set(74)).expect("fits");
    let both = modify(json!({ "runtime_mem": 128, "beparams": { "minmem": 128 } }));
    assert_eq!(fixture.check_error(both).0, FaultCode::InsufficientResources);
    assert_eq!(Fixture::with_instance().check_error(set(128)).0, FaultCode::WrongState);
}
