//! Tests of guests that ignore a shutdown request: a later, shorter timeout applies immediately.

use std::time::Duration;

use gantry_model::config::{AdminState, JobPlacement};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{CancelOutcome, StopLocally, local_path};
use gantry_model::opcodes::{InstanceShutdown, JobStatus, OpCode, OpCommon, OpRequest, RebootType};
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use tokio::time::Instant;

const NODE: MachineNumber = MachineNumber(2);

/// How quickly a later request must take effect. The first request has a timeout of minutes.
const REACTION_TIME_MAX: Duration = Duration::from_secs(1);

/// A cluster with a guest that ignores its power button.
async fn with_unresponsive_guest() -> (SimCluster, InstanceUuid) {
    let cluster = SimCluster::new(31, 2).await;
    cluster.client().run_ok(ops::create("web1", NODE)).await;
    let instance = *cluster.state().instances.keys().next().expect("one instance");
    cluster.guests().set_ignores_power_button(instance, true).await.expect("an in-memory fake");
    (cluster, instance)
}

fn shutdown(seconds: u64) -> InstanceShutdown {
    InstanceShutdown { timeout: Millis(seconds * 1_000).into(), ..ops::shutdown("web1") }
}

async fn n_running(cluster: &SimCluster) -> usize {
    cluster.guests().list_guests().await.expect("an in-memory fake").len()
}

fn admin_state(cluster: &SimCluster) -> AdminState {
    cluster.state().instances.values().next().expect("one instance").admin_state
}

/// Waits until a job is waiting for the guest to shut down.
async fn wait_until_job_awaits_guest(cluster: &SimCluster) {
    let awaits_guest = |state: &gantry_engine::state::ClusterState| {
        state.unfinished.iter().any(|job| state.jobs[job].awaits_guest())
    };
    cluster.wait_for_state("a job waits for the guest", awaits_guest).await;
}

// covers: O37 C74
#[test]
fn a_later_opcode_with_a_shorter_timeout_overrides_the_first() {
    let reboot = |seconds: u64| {
        let mut op = ops::reboot("web1", RebootType::Hard);
        op.shutdown_timeout = Millis(seconds * 1_000).into();
        op
    };
    let mut remove = ops::remove("web1");
    remove.shutdown_timeout = Millis(0).into();
    let first_ops: [OpCode; 2] = [shutdown(3_600).into(), reboot(3_600).into()];
    let later_ops: [OpCode; 3] = [shutdown(0).into(), reboot(0).into(), remove.into()];
    for first in &first_ops {
        for later in &later_ops {
            simulate(async {
                let (cluster, _) = with_unresponsive_guest().await;
                let client = cluster.client();
                let first = client.submit_one(first.clone()).await;
                wait_until_job_awaits_guest(&cluster).await;
                let start = Instant::now();
                client.run_ok(later.clone()).await;
                client.wait(first).await.expect_success();
                assert!(
                    start.elapsed() < REACTION_TIME_MAX,
                    "{}: {:?}",
                    later.summary(),
                    start.elapsed()
                );
                cluster.assert_invariants().await;
            });
        }
    }
}

#[test]
fn a_later_request_with_a_longer_timeout_or_a_dry_run_changes_nothing() {
    simulate(async {
        let (cluster, _) = with_unresponsive_guest().await;
        let client = cluster.client();
        let start = Instant::now();
        let first = client.submit_one(shutdown(60)).await;
        wait_until_job_awaits_guest(&cluster).await;
        let common = OpCommon { dry_run: true, ..OpCommon::default() };
        let dry_run = client.submit_one(OpRequest { op: shutdown(0).into(), common }).await;
        let later = client.submit_one(shutdown(600)).await;
        client.wait(first).await.expect_success();
        let took = start.elapsed();
        assert!(took >= Duration::from_secs(60) && took < Duration::from_secs(62), "{took:?}");
        for job in [dry_run, later] {
            client.wait(job).await.expect_success();
        }
        assert_eq!(n_running(&cluster).await, 0);
    });
}

// covers: C89 Q35
#[test]
fn a_canceled_shutdown_ends_at_once_and_leaves_the_guest_as_it_was() {
    for placement in [JobPlacement::Master, JobPlacement::Spread] {
        simulate(async {
            let (cluster, _) = with_unresponsive_guest().await;
            let client = cluster.client();
            client.run_ok(ops::place_jobs(placement)).await;
            let job = client.submit_one(shutdown(3_600)).await;
            wait_until_job_awaits_guest(&cluster).await;
            assert_eq!(admin_state(&cluster), AdminState::Down);
            // Give the request time to reach the node, which then asks the guest to shut down.
            tokio::time::sleep(REACTION_TIME_MAX).await;
            let start = Instant::now();
            let canceled = client.cancel_job(job, false).await.expect("answered");
            assert!(start.elapsed() < REACTION_TIME_MAX, "{:?}", start.elapsed());
            let CancelOutcome::WaitAborted(message) = canceled else { panic!("{canceled:?}") };
            let expected = "stop instance web1: node node2.example: the guest is still running; \
                            it was asked to shut down and may yet do so";
            assert_eq!(message, expected);
            assert_eq!(client.wait(job).await.status, JobStatus::Canceled);
            assert_eq!((n_running(&cluster).await, admin_state(&cluster)), (1, AdminState::Up));
            // The canceled job leaves nothing behind, so the guest can still be stopped.
            client.run_ok(shutdown(0)).await;
            cluster.assert_invariants().await;
        });
    }
}

#[test]
fn a_cancel_survives_a_restart_of_the_master_or_the_node() {
    for machine in [MachineNumber(1), NODE] {
        simulate(async {
            let (mut cluster, _) = with_unresponsive_guest().await;
            let client = cluster.client();
            let job = client.submit_one(shutdown(3_600)).await;
            wait_until_job_awaits_guest(&cluster).await;
            let canceler = client.clone();
            let cancel =
                tokio::task::spawn_local(async move { canceler.cancel_job(job, false).await });
            cluster
                .wait_for_state("the cancel is in the log", |state| state.jobs[&job].cancel)
                .await;
            cluster.restart(machine).await;
            drop(cancel.await.expect("no panic"));
            assert_eq!(client.wait(job).await.status, JobStatus::Canceled);
            assert_eq!((n_running(&cluster).await, admin_state(&cluster)), (1, AdminState::Up));
        });
    }
}

#[test]
fn a_local_stop_need_not_wait_for_a_job() {
    simulate(async {
        let (cluster, instance) = with_unresponsive_guest().await;
        let client = cluster.client();
        let job = client.submit_one(shutdown(3_600)).await;
        wait_until_job_awaits_guest(&cluster).await;
        let start = Instant::now();
        let agent = cluster.system(NODE).actor_ref::<StopLocally>(local_path());
        let stop = StopLocally { instance, timeout: Millis(0), force: true };
        let notes = agent.ask(stop, REACTION_TIME_MAX).await.expect("answered").expect("stopped");
        assert_eq!(
            notes,
            ["it was already being stopped; your timeout was applied as an upper limit"]
        );
        client.wait(job).await.expect_success();
        assert!(start.elapsed() < REACTION_TIME_MAX);
        assert_eq!(n_running(&cluster).await, 0);
    });
}

// covers: O38 C76
#[test]
fn a_hard_or_full_reboot_waits_for_the_shutdown_timeout() {
    for (reboot_type, expected_secs) in
        [(RebootType::Hard, 7), (RebootType::Full, 7), (RebootType::Soft, 0)]
    {
        simulate(async {
            let (cluster, _) = with_unresponsive_guest().await;
            let mut op = ops::reboot("web1", reboot_type);
            op.shutdown_timeout = Millis(7_000).into();
            let start = Instant::now();
            cluster.client().run_ok(op).await;
            assert_eq!(start.elapsed().as_secs(), expected_secs, "{reboot_type:?}");
            assert_eq!(n_running(&cluster).await, 1);
            cluster.assert_invariants().await;
        });
    }
}
