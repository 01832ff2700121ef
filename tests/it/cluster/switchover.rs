//! Tests of migrations in which the two nodes switch the guest over without the master.

use std::sync::Arc;
use std::time::Duration;

use gantry_host::{CrashPoint, HookAction};
use gantry_hv::fake::FakeEffect;
use gantry_model::opcodes::{InstanceMigrate, JobStatus};
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{JobEnd, MachineNumber, SimCluster, ops};
use tokio::task::JoinHandle;

const MASTER: MachineNumber = MachineNumber(1);
const SOURCE: MachineNumber = MachineNumber(2);
const TARGET: MachineNumber = MachineNumber(3);

async fn with_diskless_web1() -> SimCluster {
    let cluster = SimCluster::new(1, 3).await;
    cluster.client().run_ok(ops::create_diskless("web1", SOURCE)).await;
    cluster
}

fn begin_migration(cluster: &SimCluster) -> JoinHandle<JobEnd> {
    let client = cluster.client();
    let op = InstanceMigrate { target_node: Some(ops::node_name(TARGET)), ..ops::migrate("web1") };
    tokio::task::spawn_local(async move { client.submit_and_wait(op).await })
}

/// Returns the nodes on which a guest executes.
async fn executing_nodes(cluster: &SimCluster) -> Vec<String> {
    let guests = cluster.guests().list_guests().await.expect("a store in memory");
    guests.into_iter().filter(|guest| guest.executes).map(|guest| guest.node).collect()
}

async fn wait_until_executing_on(cluster: &SimCluster, expected: &[&str]) {
    for _ in 0..1_000 {
        if executing_nodes(cluster).await == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the guest does not execute on {expected:?}");
}

#[test]
fn the_target_resumes_the_guest_while_the_master_cannot_reach_it() {
    simulate(async {
        let cluster = with_diskless_web1().await;
        // Each effect takes long enough to cut the master off before the next one ends.
        cluster.guests().injector().set_latency(Duration::from_secs(1));
        let migration = begin_migration(&cluster);
        while cluster.guests().list_guests().await.expect("a store in memory").len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.partition(MASTER, TARGET);
        wait_until_executing_on(&cluster, &["node3_example"]).await;

        cluster.heal(MASTER, TARGET);
        migration.await.expect("no panic");
        assert_eq!(cluster.repair_instances().await, [""; 0]);
        assert_eq!(executing_nodes(&cluster).await, ["node3_example"]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_migration_survives_a_crash_of_either_daemon_in_each_call() {
    let calls = [
        (TARGET, "instance.accept"),
        (SOURCE, "instance.migrate"),
        (TARGET, "instance.resume"),
        (SOURCE, "instance.stop"),
    ];
    for (victim, call) in calls {
        for at in CrashAt::ALL {
            simulate(async move {
                let mut cluster = with_diskless_web1().await;
                cluster.crash_agent_at(victim, CrashSpec { call, at });
                let migration = begin_migration(&cluster);
                cluster.wait_until("the agent dies", |cluster| cluster.is_down(victim)).await;
                cluster.restart(victim).await;
                let end = migration.await.expect("no panic");
                assert_eq!(
                    end.status,
                    JobStatus::Success,
                    "{call} {}: {:?}",
                    at.as_str(),
                    end.fault
                );
                assert_eq!(executing_nodes(&cluster).await, ["node3_example"]);
                cluster.assert_invariants().await;
            });
        }
    }
}

#[test]
fn the_source_resumes_the_guest_if_the_target_cannot() {
    simulate(async {
        let cluster = with_diskless_web1().await;
        // Once for the signal, and once for the master's call.
        cluster.guests().injector().fail_next(FakeEffect::Resume, 2);
        let end = begin_migration(&cluster).await.expect("no panic");
        assert_eq!(end.status, JobStatus::Error);
        assert_eq!(executing_nodes(&cluster).await, ["node2_example"]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_resume_that_fails_after_the_signal_does_not_kill_the_guest() {
    simulate(async {
        let cluster = with_diskless_web1().await;
        let injector = cluster.guests().injector().clone();
        // The master's call finds the guest still waiting, and takes effect after the signal.
        injector.set_latency(Duration::from_secs(1));
        cluster.guests().injector().set_crash_hook(Some(Arc::new(move |effect, point| {
            if effect == FakeEffect::Resume && point == CrashPoint::AfterEffect {
                injector.fail_next(FakeEffect::Resume, 1);
            }
            HookAction::Continue
        })));
        let end = begin_migration(&cluster).await.expect("no panic");
        assert_eq!(end.status, JobStatus::Success, "{:?}", end.fault);
        assert_eq!(executing_nodes(&cluster).await, ["node3_example"]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn the_job_warns_of_a_guest_that_dies_right_after_the_signal() {
    simulate(async {
        let mut cluster = with_diskless_web1().await;
        let instance = cluster.state().find_instance("web1").expect("created").uuid;
        let crash = CrashSpec { call: "instance.resume", at: CrashAt::BeforeIntent };
        cluster.crash_agent_at(TARGET, crash);
        let migration = begin_migration(&cluster);
        cluster.wait_until("the agent dies", |cluster| cluster.is_down(TARGET)).await;
        assert_eq!(executing_nodes(&cluster).await, ["node3_example"]);
        cluster.guests().crash_guest(instance).await.expect("dies");
        cluster.restart(TARGET).await;
        let log = migration.await.expect("no panic").log;
        assert!(
            log.iter().any(|line| line.text.contains("the guest ended right after")),
            "{log:?}"
        );
    });
}

#[test]
fn the_target_still_expects_the_guest_after_the_master_has_resent_its_call() {
    simulate(async {
        let cluster = with_diskless_web1().await;
        let wait = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
        // The first effect is to accept the guest. The partition loses the answer to that call.
        cluster.guests().injector().set_latency(Duration::from_secs(10));
        let _migration = begin_migration(&cluster);
        wait(7).await;
        cluster.partition(MASTER, TARGET);
        wait(5).await;
        cluster.heal(MASTER, TARGET);

        // During the transfer: only a target that expects the guest lets the source resume it.
        wait(8).await;
        cluster.partition(MASTER, TARGET);
        cluster.guests().injector().set_latency(Duration::ZERO);
        wait_until_executing_on(&cluster, &["node3_example"]).await;
    });
}
