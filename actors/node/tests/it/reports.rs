//! Tests of the report feed when the leader changes, is unavailable or does not know the node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_model::ids::RunEpoch;
use gantry_model::messages::cluster_path;
use gantry_model::rpc::calls::NodeLeave;
use gantry_model::rpc::report::ReportEvent;
use gantry_runtime::{SpawnOptions, simulate};
use gantry_storage::conformance::new_disk;

use crate::fixture::{Fixture, WEB1, disk, eventually, message, start, stop};

#[test]
fn a_new_leader_gets_a_full_report_without_asking() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        eventually("the first knows", || fixture.leader.epoch(WEB1).is_some()).await;
        fixture.leader.with_state(|observed| *observed = Default::default());
        // The report arrives with the next measurement at the latest.
        tokio::time::sleep(Duration::from_secs(12)).await;
        assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)));
    });
}

#[test]
fn changes_without_a_leader_are_reported_later() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        eventually("the leader knows the node", || {
            fixture.leader.with_state(|observed| observed.boot.is_some())
        })
        .await;
        let stopped = node.system.stop_and_wait(cluster_path(), Duration::from_secs(5)).await;
        assert!(stopped);
        node.call_ok(&message(1, start(1))).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(fixture.leader.epoch(WEB1), None);
        let leader = fixture.leader.clone();
        node.system
            .spawn(cluster_path(), SpawnOptions::default(), move || leader.clone())
            .expect("back");
        // Longer than the maximum retry delay.
        tokio::time::sleep(Duration::from_secs(7)).await;
        assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)));
    });
}

#[test]
fn a_call_triggers_an_early_measurement() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        eventually("the leader knows the node", || {
            fixture.leader.with_state(|observed| observed.boot.is_some())
        })
        .await;
        let n_infos = || {
            let is_info = |event: &&ReportEvent| matches!(event, ReportEvent::Info(_));
            fixture.leader.with_state(|observed| observed.applied.iter().filter(is_info).count())
        };
        let before = n_infos();
        node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(n_infos(), before + 1);
    });
}

#[test]
fn sequence_numbers_restart_with_the_agent() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        eventually("the leader knows the node", || {
            fixture.leader.with_state(|observed| observed.boot.is_some())
        })
        .await;
        let first = fixture.leader.with_state(|observed| observed.boot);
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert!(fixture.leader.with_state(|observed| observed.next) > 5);
        node.crash().await;
        let _node = fixture.boot().await;
        eventually("the new run is known", || {
            fixture.leader.with_state(|observed| observed.boot != first)
        })
        .await;
        assert!(fixture.leader.with_state(|observed| observed.next) <= 2);
    });
}

#[test]
fn the_observed_state_stays_correct_when_the_node_actor_fails() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        // Let the sequence numbers grow far beyond those of a new feed.
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)));

        fixture.membership.panics.store(true, Ordering::Relaxed);
        node.call(&message(2, NodeLeave {})).await.expect_err("the actor failed");
        fixture.guest_store.crash_guest(WEB1).await.expect("dies");
        // Shorter than the measurement interval.
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(fixture.leader.epoch(WEB1), None);
        node.call_ok(&message(3, start(2))).await;
        eventually("it is reported", || fixture.leader.epoch(WEB1) == Some(RunEpoch(2))).await;
        node.call_ok(&message(2, NodeLeave {})).await;
        assert_eq!(fixture.membership.times_forgotten(), 1);
    });
}

#[test]
fn the_leader_knows_the_effect_of_a_call_before_its_answer() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        fixture.leader.with_state(|state| state.report_delay = Some(Duration::from_millis(300)));
        node.call_ok(&message(1, start(1))).await;
        assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)));
        node.call_ok(&message(2, stop(1))).await;
        assert_eq!(fixture.leader.epoch(WEB1), None);
    });
}

#[test]
fn a_call_is_answered_even_if_reports_are_not() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        fixture.leader.with_state(|state| state.report_delay = Some(Duration::from_secs(4)));
        node.call_ok(&message(1, start(1))).await;
        assert_eq!(fixture.leader.epoch(WEB1), None);
    });
}
