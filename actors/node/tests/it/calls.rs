//! Tests of node calls without crashes: repetition, fencing, ordering and refusals.

use std::time::Duration;

use gantry_host::{CrashPoint, HookAction};
use gantry_hv::fake::FakeEffect;
use gantry_model::config::DiskTemplate;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, RunEpoch};
use gantry_model::messages::{CallNode, InstallTerm};
use gantry_model::rpc::calls::{
    DiskRemove, InstanceStop, NodeCall, NodeDelay, NodeLeave, instance_path, node_path,
};
use gantry_model::units::{MiB, Millis};
use gantry_runtime::simulate;
use gantry_storage::conformance::new_disk;
use gantry_wire::AskError;
use tokio::time::Instant;

use crate::every_call::every_call;
use crate::fixture::{
    Fixture, NODE, WEB1, disk, eventually, message, reboot, resent_message, start, step, stop,
};

#[test]
fn a_repeated_call_returns_the_recorded_result() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        // In this order every call has something to do. Each is its own job, in a new master term.
        for (number, call) in (1..).zip(every_call(&fixture)) {
            let mut call = CallNode { term: MasterTerm(2 * number), ..message(0, call) };
            call.step.job = JobId(number);
            let first = node.call(&call).await.expect("answered");
            let again = node.call(&resent_message(&call)).await.expect("answered");
            assert_eq!(first, again, "{}", call.call.wire_name());
            // A power cycle is not fenced: it must work even if the journal cannot be written.
            if matches!(call.call, NodeCall::NodePowerCycle(_)) {
                continue;
            }
            let late = node.call_err(&call).await;
            assert_eq!(late.code, FaultCode::StaleToken, "the call is from the previous term");
        }
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_failure_is_recorded_too() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let failing = message(1, reboot());
        let fault = node.call_err(&failing).await;
        assert_eq!(fault.code, FaultCode::WrongState, "{fault:?}");
        node.call_ok(&message(2, start(1))).await;
        assert_eq!(node.call_err(&failing).await, fault, "although it would succeed now");
    });
}

#[test]
fn an_older_term_and_an_older_attempt_are_refused() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let newest = CallNode {
            term: MasterTerm(7),
            attempt: JobAttempt(3),
            ..message(1, NodeDelay::new(Millis(1)))
        };
        node.call_ok(&newest).await;
        let old_term = CallNode { term: MasterTerm(6), step: step(2), ..newest.clone() };
        let old_attempt = CallNode { attempt: JobAttempt(2), step: step(2), ..newest.clone() };
        for stale in [old_term, old_attempt] {
            assert_eq!(node.call_err(&stale).await.code, FaultCode::StaleToken);
        }
        // The fence survives a restart, and applies to the node's other actors too.
        node.crash().await;
        let node = fixture.boot().await;
        assert_eq!(node.call_err(&message(2, start(1))).await.code, FaultCode::StaleToken);
        assert_eq!(fixture.running_epochs().await, []);
    });
}

#[test]
fn no_call_of_an_older_term_begins_after_a_term_is_installed() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        let install = InstallTerm { term: MasterTerm(2), steps: vec![step(1), step(2)] };
        let installed = node.ask(node_path(NODE), install).await.expect("installed");
        assert!(matches!(installed.results[..], [(_, Some(_)), (_, None)]));
        assert_eq!(node.call_err(&message(2, stop(0))).await.code, FaultCode::StaleToken);
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        let older = InstallTerm { term: MasterTerm(1), steps: Vec::new() };
        let refused = node.ask(node_path(NODE), older).await.expect_err("older");
        assert_eq!(refused.code, FaultCode::StaleToken);
    });
}

#[test]
fn another_call_under_a_known_step_is_refused() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        let fault = node.call_err(&message(1, stop(0))).await;
        assert_eq!(fault.code, FaultCode::InternalError);
        assert!(fault.one_line().contains("instance.start"), "{}", fault.one_line());
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
    });
}

#[test]
fn settled_jobs_are_forgotten() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let old = message(1, NodeDelay::new(Millis(1)));
        node.call_ok(&old).await;
        let mut later = message(1, NodeDelay::new(Millis(1)));
        later.step.job = JobId(2);
        later.oldest_unfinished_job = JobId(2);
        node.call_ok(&later).await;
        assert_eq!(node.call_err(&old).await.code, FaultCode::StaleToken);
    });
}

#[test]
fn rolling_back_a_start_leaves_the_guest_of_another_start_alone() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        let undo = InstanceStop { epoch: Some(RunEpoch(2)), ..stop(0) };
        let outcome = node.call_ok(&message(2, undo)).await;
        assert!(outcome.notes.iter().any(|note| note.contains("left alone")), "{outcome:?}");
        assert_eq!(fixture.guest_store.list_guests().await.expect("readable").len(), 1);
        let matching = InstanceStop { epoch: Some(RunEpoch(1)), ..stop(0) };
        node.call_ok(&message(3, matching)).await;
        assert!(fixture.guest_store.list_guests().await.expect("readable").is_empty());
    });
}

#[test]
fn a_guest_of_an_older_epoch_keeps_a_newer_one_out() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        assert_eq!(node.call_err(&message(2, start(2))).await.code, FaultCode::WrongState);
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        fixture.assert_no_violation().await;
    });
}

#[test]
fn an_older_epoch_is_refused_after_a_newer_was_seen() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(2))).await;
        node.call_ok(&message(2, stop(0))).await;
        node.crash().await;
        let node = fixture.boot().await;
        assert_eq!(node.call_err(&message(3, start(1))).await.code, FaultCode::StaleToken);
        assert_eq!(fixture.running_epochs().await, []);
        node.call_ok(&message(4, start(3))).await;
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_guest_has_one_call_at_a_time_and_a_node_many() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        fixture.guest_store.set_ignores_power_button(WEB1, true).await.expect("set");
        let started_at = Instant::now();
        let stopped = message(2, stop(10_000));
        let again = message(3, start(2));
        let (stopped, again) = tokio::join!(node.call_ok(&stopped), node.call_ok(&again));
        assert_eq!(stopped.notes, ["it did not shut down in time and was killed"]);
        assert!(again.notes.is_empty());
        assert!(started_at.elapsed() >= Duration::from_secs(10));
        fixture.assert_no_violation().await;

        let started_at = Instant::now();
        let delays = (10..30).map(|seq| message(seq, NodeDelay::new(Millis(1_000))));
        let delays: Vec<_> = delays.collect();
        futures_util::future::join_all(delays.iter().map(|delay| node.call_ok(delay))).await;
        assert!(started_at.elapsed() < Duration::from_secs(2), "{:?}", started_at.elapsed());
    });
}

#[test]
fn the_same_step_sent_twice_at_once_acts_once() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let started_at = Instant::now();
        let delay = message(1, NodeDelay::new(Millis(1_000)));
        let (first, second) = tokio::join!(node.call_ok(&delay), node.call_ok(&delay));
        assert_eq!(first, second);
        assert!(started_at.elapsed() < Duration::from_secs(2), "{:?}", started_at.elapsed());
    });
}

#[test]
fn a_call_sent_to_the_wrong_actor_is_refused() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        for path in [node_path(NODE), instance_path(WEB1)] {
            let create = message(1, new_disk(&disk(&fixture)));
            let fault = node.ask(path, create).await.expect_err("not a disk");
            assert_eq!(fault.code, FaultCode::InternalError);
        }
        assert!(!fixture.file_dir().join("web1/disk0").exists());
    });
}

#[test]
fn a_stalled_call_is_recovered_and_fails_with_a_timeout() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        fixture.guest_store.injector().set_latency(Duration::from_secs(3600));
        let slow = message(1, start(1));
        let lost = node.call(&slow).await.expect_err("the caller times out");
        assert!(matches!(lost, AskError::Unknown(_)), "{lost:?}");
        fixture.guest_store.injector().set_latency(Duration::ZERO);
        let fault = node.call_err(&slow).await;
        assert_eq!(fault.code, FaultCode::DeadlineExceeded, "{fault:?}");
        assert_eq!(fixture.running_epochs().await, []);
    });
}

#[test]
fn a_backend_panic_is_an_unknown_outcome_and_is_recovered() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        fixture.guest_store.injector().set_crash_hook(Some(std::sync::Arc::new(
            |effect, point| {
                let is_target = (effect, point) == (FakeEffect::Begin, CrashPoint::AfterEffect);
                assert!(!is_target, "on purpose");
                HookAction::Continue
            },
        )));
        let call = message(1, start(1));
        let lost = node.call(&call).await.expect_err("the actor failed");
        assert!(
            matches!(&lost, AskError::Unknown(reason) if reason.contains("on purpose")),
            "{lost:?}"
        );
        // The actor is restarted. The effect has happened, and is not repeated.
        node.call_ok(&call).await;
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        fixture.assert_no_violation().await;
    });
}

#[test]
fn backend_errors_reach_the_caller() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let mut outside = disk(&fixture);
        outside.location =
            gantry_model::config::DiskLocation::File { path: "/etc/passwd".to_owned() };
        let fault =
            node.call_err(&message(1, DiskRemove { disk: outside, undoes_creation: false })).await;
        assert_eq!(fault.code, FaultCode::WrongInput);
        assert!(fault.one_line().contains("/etc/passwd"), "{}", fault.one_line());
        let huge = gantry_model::config::Volume { size: MiB(1 << 40), ..disk(&fixture) };
        let fault = node.call_err(&message(2, new_disk(&huge))).await;
        assert_eq!(fault.code, FaultCode::InsufficientResources, "{}", fault.one_line());
    });
}

#[test]
fn a_start_with_a_missing_disk_leaves_nothing() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let mut start = start(1);
        start.spec.disks = vec![disk(&fixture)];
        let fault = node.call_err(&message(1, start.clone())).await;
        assert!(fault.one_line().contains("disk 0"), "{}", fault.one_line());
        assert_eq!(fixture.running_epochs().await, []);
        node.call_ok(&message(2, new_disk(&disk(&fixture)))).await;
        node.call_ok(&message(3, start)).await;
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
    });
}

#[test]
fn a_node_that_left_is_told_to_stop_after_the_answer() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let has_left = || fixture.membership.has_left.load(std::sync::atomic::Ordering::Relaxed);
        node.call_ok(&message(1, NodeLeave {})).await;
        assert!(!has_left(), "the answer goes first");
        eventually("it is told to stop", has_left).await;
        assert_eq!(fixture.membership.times_forgotten(), 1);
    });
}

#[test]
fn a_shutdown_waits_for_running_calls_and_starts_no_new_ones() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let system = node.system.clone();
        let delay = message(1, NodeDelay::new(Millis(3_000)));
        let path = delay.call.target().path(NODE);
        let actor = system.actor_ref::<CallNode>(path.clone());
        let running = actor.ask(delay, Duration::from_secs(60));
        tokio::time::sleep(Duration::from_secs(1)).await;
        let late = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let late = message(2, NodeDelay::new(Millis(1)));
            actor.ask(late, Duration::from_secs(60)).await
        };
        let shutdown = node.agent.shutdown(Duration::from_secs(30));
        let (done, late, ()) = tokio::join!(running, late, shutdown);
        done.expect("answered").expect("done");
        assert!(matches!(late, Err(AskError::Unknown(_))), "{late:?}");
        assert!(!system.is_live(&path));
    });
}

#[test]
fn idle_actors_are_passivated_and_reactivated() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let create = message(1, new_disk(&disk(&fixture)));
        let path = create.call.target().path(NODE);
        node.call_ok(&create).await;
        assert!(node.system.is_live(&path));
        eventually("it is passivated", || !node.system.is_live(&path)).await;
        node.call_ok(&message(2, DiskRemove { disk: disk(&fixture), undoes_creation: false }))
            .await;
    });
}

#[test]
fn a_disk_is_removed_when_its_guest_has_ended_and_not_before() {
    simulate(async {
        let fixture = Fixture { template: DiskTemplate::Fake, ..Fixture::new() };
        let node = fixture.boot().await;
        node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
        let mut with_disk = start(1);
        with_disk.spec.disks.push(disk(&fixture));
        node.call_ok(&message(2, with_disk)).await;
        let fault = node
            .call_err(&message(3, DiskRemove { disk: disk(&fixture), undoes_creation: false }))
            .await;
        assert_eq!(fault.code, FaultCode::WrongState, "{fault:?}");
        assert_eq!(fixture.store.disks().await.expect("readable").len(), 1);
        node.call_ok(&message(4, stop(1_000))).await;
        node.call_ok(&message(5, DiskRemove { disk: disk(&fixture), undoes_creation: false }))
            .await;
        assert_eq!(fixture.store.disks().await.expect("readable"), []);
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_stop_detaches_the_disks_even_if_the_guest_has_already_exited() {
    simulate(async {
        for dies in [false, true] {
            let fixture = Fixture { template: DiskTemplate::Fake, ..Fixture::new() };
            let node = fixture.boot().await;
            let disk = disk(&fixture);
            node.call_ok(&message(1, new_disk(&disk))).await;
            let mut start = start(1);
            start.spec.disks = vec![disk.clone()];
            node.call_ok(&message(2, start)).await;
            let attached = async || {
                let disks = fixture.store.disks().await.expect("readable");
                disks.iter().map(|disk| disk.attached).collect::<Vec<_>>()
            };
            assert_eq!(attached().await, [true]);
            if dies {
                fixture.guest_store.crash_guest(WEB1).await.expect("dies");
            }
            node.call_ok(&message(3, InstanceStop { disks: vec![disk], ..stop(0) })).await;
            assert_eq!(attached().await, [false], "dies: {dies}");
            fixture.assert_no_violation().await;
        }
    });
}
