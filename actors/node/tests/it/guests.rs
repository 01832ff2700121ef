//! Tests of how the node agent adopts, monitors and reports its guests.

use std::time::Duration;

use gantry_model::ids::RunEpoch;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{InstanceStart, instance_path};
use gantry_model::rpc::report::GuestState;
use gantry_runtime::simulate;

use crate::fixture::{Fixture, WEB1, eventually, message, spec, start, stop};

#[test]
fn guests_outlive_the_agent_and_are_adopted() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        node.crash().await;
        fixture.leader.with_state(|observed| *observed = Default::default());

        let node = fixture.boot().await;
        assert!(node.system.is_live(&instance_path(WEB1)), "adopted before it is ready");
        let reported = || fixture.leader.epoch(WEB1) == Some(RunEpoch(1));
        eventually("it is in the first report", reported).await;
        node.call_ok(&message(2, stop(0))).await;
        eventually("its end is reported", || fixture.leader.epoch(WEB1).is_none()).await;
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_guest_that_died_while_the_agent_was_down_is_not_reported() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        eventually("it is reported", || fixture.leader.epoch(WEB1).is_some()).await;
        node.crash().await;
        fixture.guest_store.crash_guest(WEB1).await.expect("dies");
        let _node = fixture.boot().await;
        eventually("it is gone", || fixture.leader.epoch(WEB1).is_none()).await;
    });
}

/// Neither a later full listing nor a restarted agent may conclude that the guest has stopped.
#[test]
fn a_guest_with_an_unreadable_record_is_reported_as_unreadable_not_as_stopped() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        eventually("it is reported", || fixture.leader.epoch(WEB1).is_some()).await;
        fixture.guest_store.set_unreadable(WEB1, true).await.expect("fault is injected");

        let unreadable =
            || fixture.leader.with_state(|observed| observed.unreadable.first().cloned());
        // Reported with the next full listing at the latest.
        eventually("the guest is reported as unreadable", || unreadable().is_some()).await;
        let unreadable_guest = unreadable().expect("just seen");
        assert_eq!(
            (unreadable_guest.instance, unreadable_guest.hypervisor),
            (WEB1, HypervisorKind::Fake)
        );
        assert!(
            unreadable_guest.reason.contains("reading the record"),
            "{}",
            unreadable_guest.reason
        );
        assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)), "the last known state is kept");
        let fault = node.call_err(&message(2, start(2))).await;
        assert!(fault.one_line().contains("reading the record"), "{}", fault.one_line());

        node.crash().await;
        fixture.leader.with_state(|observed| *observed = Default::default());
        let node = fixture.boot().await;
        eventually("the new agent reports it as unreadable", || unreadable().is_some()).await;
        node.call_err(&message(3, start(2))).await;
        fixture.assert_no_violation().await;

        fixture.guest_store.set_unreadable(WEB1, false).await.expect("fault is cleared");
        eventually("it is seen again", || fixture.leader.epoch(WEB1) == Some(RunEpoch(1))).await;
        assert_eq!(unreadable(), None);
    });
}

#[test]
fn a_guest_that_dies_is_reported_at_once() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        eventually("it is reported", || fixture.leader.epoch(WEB1).is_some()).await;
        fixture.guest_store.crash_guest(WEB1).await.expect("dies");
        // Much shorter than the intervals of full listings and measurements.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.leader.epoch(WEB1), None);
    });
}

#[test]
fn a_user_shutdown_is_distinguished_from_a_crash() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        eventually("it is reported", || fixture.leader.epoch(WEB1).is_some()).await;
        fixture.guest_store.user_shutdown(WEB1).await.expect("shuts down");
        let state = || {
            fixture
                .leader
                .with_state(|observed| observed.guests.get(&WEB1).map(|guest| guest.state))
        };
        eventually("the shutdown is reported", || state() == Some(GuestState::Shutdown)).await;
        // Longer than the listing interval: the state stays although the guest is no longer listed.
        tokio::time::sleep(Duration::from_secs(180)).await;
        assert_eq!(state(), Some(GuestState::Shutdown));
        node.call_ok(&message(2, start(2))).await;
        eventually("it runs again", || state() == Some(GuestState::Running)).await;
        fixture.guest_store.user_shutdown(WEB1).await.expect("shuts down");
        eventually("it is reported again", || state() == Some(GuestState::Shutdown)).await;
        node.call_ok(&message(3, stop(0))).await;
        eventually("a job has stopped it", || state().is_none()).await;
    });
}

#[test]
fn a_start_without_a_hypervisor_event_is_reported() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, InstanceStart { spec: spec(1), paused: true })).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let state = fixture
            .leader
            .with_state(|observed| observed.guests.get(&WEB1).map(|guest| guest.state));
        assert_eq!(state, Some(GuestState::Paused));
    });
}

#[test]
fn the_actor_of_a_guest_lives_as_long_as_the_guest() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert!(node.system.is_live(&instance_path(WEB1)));
        fixture.guest_store.crash_guest(WEB1).await.expect("dies");
        let ended = || !node.system.is_live(&instance_path(WEB1));
        eventually("it is passivated", ended).await;
        // The next start spawns the actor again.
        node.call_ok(&message(2, start(2))).await;
        assert!(node.system.is_live(&instance_path(WEB1)));
    });
}
