//! Tests of clients that connect to different nodes or disconnect early.

use std::time::Duration;

use gantry_model::opcodes::JobStatus;
use gantry_model::query::Resource;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

#[test]
fn a_job_continues_when_the_client_that_waits_for_it_dies() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.disks().injector().set_latency(Duration::from_secs(5));
        let client = cluster.client();
        let job = client.submit_one(ops::create("web1", MachineNumber(2))).await;
        let waiting_client = client.clone();
        let waiter = tokio::task::spawn_local(async move { waiting_client.wait(job).await });
        let is_running = |state: &gantry_engine::state::ClusterState| {
            state.jobs.get(&job).is_some_and(|job| job.status() == JobStatus::Running)
        };
        cluster.wait_for_state("the job runs", is_running).await;
        client.die();
        waiter.abort();
        cluster.assert_invariants().await;
        let state = cluster.state();
        let record = state.jobs.get(&job).expect("acknowledged");
        assert_eq!(record.status(), JobStatus::Success);
        assert_eq!(state.instances.len(), 1);
    });
}

#[test]
fn every_candidate_accepts_commands_for_instances_on_other_nodes() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(1, 3, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        for entry_node in 1..=3 {
            let primary = MachineNumber(entry_node % 3 + 1);
            let client = cluster.client_at(MachineNumber(entry_node));
            let name = format!("web{entry_node}");
            client.run_ok(ops::create(&name, primary)).await;
            client.run_ok(ops::reboot(&name, gantry_model::opcodes::RebootType::Hard)).await;
            let names = client.query(Resource::Instance, &["name"], &[]).await.expect("a table");
            assert_eq!(names.rows.len(), entry_node);
            let instance = client.find_instance_uuid(&name).await.expect("it exists");
            let console = client.read_console(instance, 0, Duration::ZERO).await;
            console.expect("the console of a guest on another node");
        }
        cluster.assert_invariants().await;
    });
}

/// If a regular node accepted jobs, root on that node would control all nodes.
#[test]
fn a_regular_node_answers_queries_and_refers_jobs_to_the_candidates() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client_at(MachineNumber(2));
        client.query_cluster().await.expect("queries are allowed");
        let refused = client.submit_ops([ops::delay(1)]).await.expect_err("jobs are not allowed");
        let text = format!("{refused:?}");
        assert!(text.contains("not a master candidate (use node1.example)"), "{text}");
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_client_at_another_node_outlives_a_restart_of_the_leader() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        let job = cluster.client().submit_one(ops::delay(60_000)).await;
        let client = cluster.client_at(MachineNumber(2));
        let waiter = tokio::task::spawn_local(async move { client.wait(job).await });
        tokio::time::sleep(Duration::from_secs(5)).await;
        cluster.crash(MachineNumber(1));
        tokio::time::sleep(Duration::from_secs(20)).await;
        cluster.restart(MachineNumber(1)).await;
        let end = waiter.await.expect("no panic").expect_success();
        assert_eq!(end.job, job);
        cluster.assert_invariants().await;
    });
}
