//! Tests that a panic in a logical unit fails only its own job.

use gantry_model::fault_injection::{UNIT_STAGES, inject_unit_panic};
use gantry_model::messages::{cluster_path, locks_path};
use gantry_model::opcodes::{JobStatus, OpCode};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

use super::roles::every_opcode;

/// How many calls of a stage succeed before the panic: none, or enough for the job to have started.
const CALLS_BEFORE_PANIC: [u32; 2] = [0, 2];

#[test]
fn a_unit_that_panics_at_any_stage_leaves_no_job_and_no_lock() {
    // Nodes are added by a token, not by a submission.
    let can_be_submitted = |op: &OpCode| !matches!(op, OpCode::NodeAdd(_));
    for op in every_opcode().into_iter().filter(can_be_submitted) {
        simulate(async move {
            let cluster = SimCluster::new(1, 2).await;
            let client = cluster.client();
            for (stage, n_good_calls) in
                UNIT_STAGES.iter().flat_map(|stage| CALLS_BEFORE_PANIC.map(|n| (*stage, n)))
            {
                if client.find_instance_uuid("web1").await.is_err() {
                    client.run_ok(ops::create("web1", MachineNumber(2))).await;
                }
                inject_unit_panic(Some((stage, n_good_calls)));
                let end = client.submit_and_wait(op.clone()).await;
                inject_unit_panic(None);
                let context = format!("{}, {stage} after {n_good_calls}: {end:?}", op.op_id());
                assert!(n_good_calls > 0 || end.status == JobStatus::Error, "{context}");
                cluster.wait_until_idle().await;
                assert!(client.query_locks().await.expect("rows").is_empty(), "{context}");
                client.run_ok(ops::delay(1)).await;
            }
        });
    }
}

#[test]
fn a_master_steps_down_if_an_actor_fails_permanently() {
    for n_nodes in [1, 3] {
        simulate(async move {
            let cluster = SimCluster::new(1, n_nodes).await;
            let leader = cluster.leader().expect("one leads");
            let client = cluster.client();
            let failing = async {
                let is_lost =
                    |cluster: &SimCluster| !cluster.system(leader).is_live(&cluster_path());
                cluster.wait_until("the actor has failed permanently", is_lost).await;
                inject_unit_panic(None);
            };
            inject_unit_panic(Some(("begin jobs", 0)));
            let (end, ()) = tokio::join!(client.submit_and_wait(ops::delay(1)), failing);
            end.expect_success();
        });
    }
}

/// Running jobs may hold locks that are not in the log yet, so the table cannot be rebuilt.
#[test]
fn a_failure_of_the_lock_actor_ends_the_master_term() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let term = cluster.state().term;
        let job = client.submit_one(ops::delay(1_000)).await;
        assert!(cluster.kill_actor(MachineNumber(1), &locks_path()));
        cluster.wait_for_state("a new term begins", |state| state.term > term).await;
        client.wait(job).await.expect_success();
        cluster.assert_invariants().await;
    });
}
