//! Tests in which the journal's disk fails while the rest of the node works.

use gantry_model::errors::FaultCode;
use gantry_model::ids::RunEpoch;
use gantry_model::rpc::calls::NodeDelay;
use gantry_model::units::Millis;
use gantry_node::{CrashAt, CrashPoints};
use gantry_runtime::simulate;
use gantry_wire::AskError;

use crate::faulty::FaultyDisk;
use crate::fixture::{Fixture, message, start, stop};

fn faulty_fixture() -> (Fixture, FaultyDisk) {
    let disk = FaultyDisk::default();
    (Fixture { journal: Some(disk.clone()), ..Fixture::new() }, disk)
}

#[test]
fn a_call_that_cannot_be_recorded_is_refused_before_any_effect() {
    simulate(async {
        let (fixture, disk) = faulty_fixture();
        let node = fixture.boot().await;
        disk.fail_sync(true);
        let fault = node.call_err(&message(1, start(1))).await;
        assert_eq!(fault.code, FaultCode::EnvironmentError);
        assert!(fault.retryable, "{fault:?}");
        assert_eq!(fixture.running_epochs().await, []);
        disk.fail_sync(false);
        node.call_ok(&message(1, start(1))).await;
        fixture.assert_no_violation().await;
    });
}

#[test]
fn an_effect_whose_result_cannot_be_recorded_is_never_reported_as_failed() {
    simulate(async {
        let (fixture, disk) = faulty_fixture();
        let failing_disk = disk.clone();
        let break_disk = move |_| {
            CrashPoints::new(move |at, call| {
                if (at, call) == (CrashAt::AfterEffect, "instance.start") {
                    failing_disk.fail_sync(true);
                }
                gantry_host::HookAction::Continue
            })
        };
        let node = fixture.boot_with(break_disk).await;
        let call = message(1, start(1));
        let lost = node.call(&call).await.expect_err("not recorded");
        assert!(matches!(lost, AskError::Unknown(_)), "{lost:?}");
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        // While the disk is still broken, resending the call leaves the outcome unknown.
        let lost = node.call(&call).await.expect_err("not readable");
        assert!(matches!(lost, AskError::Unknown(_)), "{lost:?}");
        disk.fail_sync(false);
        node.crash().await;
        disk.cut_power();

        let node = fixture.boot().await;
        node.call_ok(&call).await;
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        fixture.assert_no_violation().await;
    });
}

#[test]
fn tokens_survive_a_power_cut() {
    simulate(async {
        let (fixture, disk) = faulty_fixture();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(2))).await;
        node.call_ok(&message(2, stop(0))).await;
        node.crash().await;
        disk.cut_power();
        let node = fixture.boot().await;
        assert_eq!(node.call_err(&message(3, start(1))).await.code, FaultCode::StaleToken);
        node.call_ok(&message(4, NodeDelay::new(Millis(1)))).await;
    });
}
