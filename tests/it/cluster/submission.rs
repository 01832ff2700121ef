//! Tests of the checks at job submission and at job start: relative dependencies, UUIDs that
//! accompany names, and priorities.

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest, PRIORITIES_SUBMITTED};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::{Value, json};

fn job(document: &Value) -> NewJob {
    NewJob { ops: vec![OpRequest::from_ganeti(document).expect("an opcode")] }
}

fn delay(depends: &Value) -> NewJob {
    job(&json!({ "OP_ID": "OP_TEST_DELAY", "duration": 0.01, "depends": depends }))
}

// covers: O94 Q33 Q50
#[test]
fn relative_dependencies_count_rejected_jobs_too() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let bad = job(&json!({ "OP_ID": "OP_TEST_DELAY", "duration": 0 }));
        let any_status = json!([]);
        let depending_on = |offset: i64| delay(&json!([[offset, any_status]]));
        let jobs =
            vec![delay(&json!([])), bad, depending_on(-2), depending_on(-2), depending_on(-1)];
        let answers = client.submit(jobs).await.expect("answered");
        let refused: Vec<bool> = answers.iter().map(Result::is_err).collect();
        assert_eq!(refused, [false, true, false, true, true]);
        let text = answers[3].as_ref().expect_err("refused").one_line();
        assert!(text.starts_with("the job depends on one that was refused: "), "{text}");
        let first = *answers[0].as_ref().expect("ok");
        let third = *answers[2].as_ref().expect("ok");
        client.wait(third).await.expect_success();
        let state = cluster.state();
        let record = state.jobs.get(&third).expect("submitted");
        assert_eq!(record.ops[0].input.common.depends[0].job, first);
        cluster.assert_invariants().await;
    });
}

// covers: O93
#[test]
fn only_three_priorities_can_be_submitted() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        for priority in i8::MIN..=i8::MAX {
            let mut request = OpRequest::from(ops::delay(1));
            request.common.priority = priority;
            let answers = client.submit(vec![NewJob { ops: vec![request] }]).await;
            let answer = &answers.expect("answered")[0];
            assert_eq!(answer.is_ok(), PRIORITIES_SUBMITTED.contains(&priority), "{priority}");
        }
        cluster.assert_invariants().await;
    });
}

// covers: O97
#[test]
fn a_name_and_an_id_that_disagree_are_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let first = MachineNumber(1);
        let second = MachineNumber(2);
        let state = cluster.state();
        let name_and_id = |machine| {
            let node = cluster.node(machine);
            let node = state.nodes.get(&node).expect("a node");
            (node.name.to_string(), node.uuid.to_string())
        };
        let (name_1, id_1) = name_and_id(first);
        let (_, id_2) = name_and_id(second);
        let delay_on = |names: Value, ids: Value| {
            job(&json!({
                "OP_ID": "OP_TEST_DELAY", "duration": 0.01, "on_nodes": names,
                "on_node_uuids": ids
            }))
        };
        let matching = delay_on(json!([name_1]), json!([id_1]));
        let only_id = delay_on(Value::Null, json!([id_1]));
        let mismatched = delay_on(json!([name_1]), json!([id_2]));
        let answers = client.submit(vec![matching, only_id, mismatched]).await.expect("answered");
        for answer in &answers[..2] {
            let job = *answer.as_ref().expect("accepted");
            assert_eq!(client.wait(job).await.status, JobStatus::Success);
        }
        let fault = answers[2].as_ref().expect_err("refused");
        assert_eq!(fault.code, FaultCode::ResourceNotUnique);
        let text = format!("does not match the expected UUID '{id_2}' for node '{name_1}'");
        assert!(fault.message.contains(&text), "{}", fault.message);
        cluster.assert_invariants().await;
    });
}

// covers: O97
#[test]
fn an_id_is_compared_again_when_the_job_runs() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        // The name is unknown at submission, and belongs to a different UUID when the job runs.
        let startup = job(&json!({
            "OP_ID": "OP_INSTANCE_STARTUP", "instance_name": "web1",
            "instance_uuid": "00000000-0000-4000-8000-00000000000a", "depends": [[-1, []]]
        }));
        let create = NewJob { ops: vec![ops::create("web1", MachineNumber(2)).into()] };
        let answers = client.submit(vec![create, startup]).await.expect("answered");
        let ids: Vec<_> = answers.into_iter().map(|answer| answer.expect("accepted")).collect();
        client.wait(ids[0]).await.expect_success();
        let fault = client.wait(ids[1]).await.fault.expect("it fails");
        assert_eq!((fault.code, fault.prerequisite), (FaultCode::ResourceNotUnique, true));
        assert!(fault.message.contains("The instances UUID"), "{}", fault.message);
        cluster.assert_invariants().await;
    });
}

/// The master accepts a job before it notices that it has lost its quorum, so the client never
/// learns the job's id.
#[test]
fn a_job_committed_after_its_submission_failed_never_starts() {
    simulate(async {
        let first = MachineNumber(1);
        let others = [MachineNumber(2), MachineNumber(3)];
        let mut cluster = SimCluster::with_pool(91, 3, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        let last = cluster.state().last_job;
        for other in others {
            cluster.crash(other);
        }
        let client = cluster.client_at(first);
        client.submit_ops([ops::create("web1", first)]).await.expect_err("nobody says yes");
        assert_eq!(cluster.state().last_job, last, "it is not committed");
        for other in others {
            cluster.restart(other).await;
        }
        cluster.wait_for_state("it is committed", |state| state.last_job > last).await;
        cluster.wait_until_idle().await;
        let state = cluster.state();
        let job = state.jobs.get(&state.last_job).expect("on record");
        assert_eq!((job.status(), job.start), (JobStatus::Canceled, None));
        assert!(state.instances.is_empty());
        cluster.assert_invariants().await;
    });
}
