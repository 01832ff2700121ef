//! Tests of temporary partitions between the leader and a node.

use std::time::Duration;

use gantry_model::opcodes::JobStatus;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const LEADER: MachineNumber = MachineNumber(1);
const AGENT: MachineNumber = MachineNumber(2);

#[test]
fn a_job_waits_for_a_call_in_flight_reports_that_and_does_not_repeat_it() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.disks().injector().set_latency(Duration::from_secs(3));
        let client = cluster.client();
        let job = client.submit_one(ops::create("web1", AGENT)).await;
        cluster
            .wait_for_state("the disk is being made", |state| {
                state.jobs.get(&job).is_some_and(|job| !job.ops[0].steps.is_empty())
            })
            .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.partition(LEADER, AGENT);
        let watcher = client.clone();
        let waiter = tokio::task::spawn_local(async move { watcher.wait(job).await });
        tokio::time::sleep(Duration::from_secs(180)).await;
        let status = cluster.state().jobs.get(&job).map(|job| job.status());
        assert_eq!(status, Some(JobStatus::Running), "the job neither fails nor continues");
        assert!(cluster.state().locks.contains_key(&job), "it keeps its locks");
        cluster.heal(LEADER, AGENT);
        let end = waiter.await.expect("no panic").expect_success();
        assert!(!end.waited_for.is_empty(), "the job reported its wait");
        assert!(end.waited_for.iter().any(|text| text != "locks"), "{:?}", end.waited_for);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_job_for_an_unreachable_node_fails_and_leaves_nothing() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.partition(LEADER, AGENT);
        let end = cluster.client().submit_and_wait(ops::create("web1", AGENT)).await;
        assert_eq!(end.status, JobStatus::Error);
        let fault = end.fault.expect("a reason").one_line();
        assert!(fault.contains("node2.example"), "{fault}");
        cluster.assert_invariants().await;
        cluster.heal(LEADER, AGENT);
        cluster.client().run_ok(ops::create("web1", AGENT)).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_restarted_leader_keeps_waiting_for_an_unreachable_node() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        cluster.disks().injector().set_latency(Duration::from_secs(3));
        let client = cluster.client();
        let job = client.submit_one(ops::create("web1", AGENT)).await;
        cluster
            .wait_for_state("the disk is being made", |state| {
                state.jobs.get(&job).is_some_and(|job| !job.ops[0].steps.is_empty())
            })
            .await;
        cluster.partition(LEADER, AGENT);
        cluster.restart(LEADER).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        let state = cluster.state();
        assert_eq!(state.jobs.get(&job).map(|job| job.status()), Some(JobStatus::Running));
        assert!(state.locks.contains_key(&job), "it keeps its locks");
        cluster.heal(LEADER, AGENT);
        cluster.client().wait(job).await.expect_success();
        cluster.assert_invariants().await;
    });
}
