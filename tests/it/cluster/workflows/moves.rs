//! Tests of plans of moves, and with them of what holds for every workflow.

use gantry_model::fault_injection::inject_unit_panic;
use gantry_model::ids::WorkflowId;
use gantry_model::messages::{ChangeQueue, workflows_path};
use gantry_model::opcodes::InstanceMigrate;
use gantry_model::opcodes::NodeSetParams;
use gantry_model::workflows::{
    AbortMode, JobDefaults, MovePlan, PlannedMove, WorkflowSpec, WorkflowStatus,
};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

use super::fixture::{
    SECOND, THIRD, assert_waited_for, begin_slow_migration, boot_on_request, count_workflow_jobs,
    enable_oob, expect_status, log_text, primary_of, problem_text, start, with_three_voters,
};

async fn add_web1(cluster: SimCluster) -> SimCluster {
    cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), THIRD)).await;
    cluster
}

async fn with_web1() -> SimCluster {
    add_web1(SimCluster::new(1, 3).await).await
}

fn migration(from: MachineNumber, to: MachineNumber) -> Vec<PlannedMove> {
    vec![PlannedMove {
        instance: ops::instance_name("web1"),
        from: vec![ops::node_name(from), ops::node_name(to)],
        to: vec![ops::node_name(to), ops::node_name(from)],
        ops: vec![ops::migrate("web1").into()],
    }]
}

/// Migrates `web1` to the third machine, back, and there again. A migration that is repeated or
/// skipped leaves it on the wrong node.
fn three_migrations() -> WorkflowSpec {
    let sets = vec![migration(SECOND, THIRD), migration(THIRD, SECOND), migration(SECOND, THIRD)];
    WorkflowSpec::Moves(MovePlan { sets, ..MovePlan::default() })
}

async fn assert_each_move_ran_once(cluster: &SimCluster, workflow: WorkflowId) {
    expect_status(cluster, workflow, WorkflowStatus::Succeeded).await;
    assert_eq!(count_workflow_jobs(cluster), 3);
    assert_eq!(primary_of(cluster, "web1"), ops::node_name(THIRD));
    cluster.assert_invariants().await;
}

/// Starts the three migrations, and pauses the workflow while the first waits for a lock.
async fn pause_after_first_move(cluster: &SimCluster) -> WorkflowId {
    let client = cluster.client();
    let blocker = client.submit_one(ops::delay_on(SECOND, 10_000)).await;
    cluster.wait_for_state("it has its lock", |state| state.locks.contains_key(&blocker)).await;
    let workflow = start(cluster, three_migrations()).await;
    cluster.wait_until("the first move", |cluster| count_workflow_jobs(cluster) == 1).await;
    client.pause_workflow(workflow).await.expect("pauses");
    cluster.wait_until_idle().await;
    workflow
}

#[test]
fn a_watch_gets_every_log_entry_once() {
    simulate(async {
        let cluster = with_web1().await;
        let workflow = start(&cluster, three_migrations()).await;
        let mut watch = cluster.client().watch_workflow(workflow, 0);
        let mut serials = Vec::new();
        loop {
            let update = watch.next(std::time::Duration::from_secs(30)).await.expect("answered");
            serials.extend(update.log.iter().map(|entry| entry.serial));
            if !update.summary.status.is_active() {
                break;
            }
        }
        assert_eq!(serials, Vec::from_iter(1..=9));
        assert_each_move_ran_once(&cluster, workflow).await;
    });
}

#[test]
fn a_crash_of_the_master_after_any_step_repeats_and_skips_no_job() {
    for n_jobs in 0..=3 {
        simulate(async move {
            let mut cluster = add_web1(with_three_voters().await).await;
            let workflow = start(&cluster, three_migrations()).await;
            cluster.wait_until("the step", |cluster| count_workflow_jobs(cluster) >= n_jobs).await;
            let leader = cluster.leader().expect("one leads");
            cluster.restart(leader).await;
            assert_each_move_ran_once(&cluster, workflow).await;
        });
    }
}

#[test]
fn a_panic_of_the_actor_before_or_after_any_step_repeats_and_skips_no_job() {
    // Each of the four steps can panic before and after its commit.
    for n_good_calls in 0..8 {
        simulate(async move {
            let cluster = with_web1().await;
            inject_unit_panic(Some(("workflow step", n_good_calls)));
            let failing = async {
                let has_failed = |cluster: &SimCluster| {
                    let mut actors = cluster.system(MachineNumber(1)).actors().into_iter();
                    let actor = actors.find(|actor| actor.path == workflows_path());
                    actor.is_some_and(|actor| actor.is_down || actor.restarts > 0)
                };
                cluster.wait_until("the actor has failed", has_failed).await;
                inject_unit_panic(None);
            };
            let (workflow, ()) = tokio::join!(start(&cluster, three_migrations()), failing);
            assert_each_move_ran_once(&cluster, workflow).await;
        });
    }
}

#[test]
fn a_paused_workflow_continues_although_its_job_was_archived_and_the_master_restarted() {
    simulate(async {
        let mut cluster = with_web1().await;
        let workflow = pause_after_first_move(&cluster).await;
        cluster.client().auto_archive(None).await.expect("archives");
        assert_eq!(count_workflow_jobs(&cluster), 0);
        cluster.restart(MachineNumber(1)).await;
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_eq!(count_workflow_jobs(&cluster), 2);
        assert_eq!(primary_of(&cluster, "web1"), ops::node_name(THIRD));
    });
}

#[test]
fn an_abort_starts_no_further_move_and_says_how_it_leaves_the_nodes() {
    simulate(async {
        let cluster = with_web1().await;
        let workflow = pause_after_first_move(&cluster).await;
        cluster.client().abort_workflow(workflow, AbortMode::Orderly).await.expect("aborts");
        let log = log_text(&expect_status(&cluster, workflow, WorkflowStatus::Aborted).await);
        assert!(log.contains("2 sets of jobs were not carried out"), "{log}");
        assert!(log.contains("in service: node2.example, node3.example"), "{log}");
        assert_eq!(count_workflow_jobs(&cluster), 1);
    });
}

#[test]
fn a_second_plan_for_the_same_nodes_is_refused() {
    simulate(async {
        let cluster = with_web1().await;
        pause_after_first_move(&cluster).await;
        let client = cluster.client();
        let refused = client.start_workflow(three_migrations(), JobDefaults::default()).await;
        let error = refused.expect_err("a conflict");
        let text = &error.fault().expect("refused by the master").message;
        assert!(text.contains("workflow 1 (balance, paused) is unfinished"), "{text}");
    });
}

#[test]
fn a_plan_fails_if_an_instance_has_been_moved_meanwhile() {
    simulate(async {
        let cluster = with_web1().await;
        let workflow = pause_after_first_move(&cluster).await;
        cluster.client().run_ok(ops::migrate("web1")).await;
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        let record = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert!(problem_text(&record).contains("web1 is no longer where it was planned"));
        assert_eq!(primary_of(&cluster, "web1"), ops::node_name(SECOND));
    });
}

#[test]
fn a_move_that_was_planned_for_a_stopped_guest_is_refused_once_it_runs() {
    simulate(async {
        let cluster = with_web1().await;
        let web1 = ops::instance_name("web1");
        cluster
            .wait_for_state("its start is recorded", |state| {
                state
                    .instance_by_name(&web1)
                    .is_some_and(|web1| state.last_transition(web1.uuid).is_some())
            })
            .await;
        let mut set = migration(SECOND, THIRD);
        set[0].ops = vec![InstanceMigrate { allow_failover: true, ..ops::migrate("web1") }.into()];
        let plan = WorkflowSpec::Moves(MovePlan { sets: vec![set], ..MovePlan::default() });
        let workflow = start(&cluster, plan).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert!(problem_text(&record).contains("its move could restart it"));
        assert_eq!(count_workflow_jobs(&cluster), 0);
    });
}

#[test]
fn a_failed_move_ends_the_plan() {
    simulate(async {
        let cluster = with_web1().await;
        let drain = NodeSetParams { drained: Some(true), ..ops::modify_node(THIRD) };
        cluster.client().run_ok(drain).await;
        let workflow = start(&cluster, three_migrations()).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert!(problem_text(&record).contains("for web1 has failed"), "{record:?}");
        assert_eq!(count_workflow_jobs(&cluster), 1);
    });
}

#[test]
fn a_workflow_waits_while_the_queue_is_drained() {
    simulate(async {
        let cluster = with_web1().await;
        let client = cluster.client();
        let workflow = pause_after_first_move(&cluster).await;
        client.change_queue(&ChangeQueue::Drain(true)).await.expect("drains");
        client.resume_workflow(workflow).await.expect("resumes");
        cluster
            .wait_for_state("it waits", |state| {
                log_text(&state.workflows[&workflow]).contains("queue undrain")
            })
            .await;
        assert_eq!(count_workflow_jobs(&cluster), 1);
        client.change_queue(&ChangeQueue::Drain(false)).await.expect("undrains");
        assert_each_move_ran_once(&cluster, workflow).await;
    });
}

// covers: C287
#[test]
fn squeezing_switches_a_node_off_and_on_again() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        enable_oob(&cluster, SECOND).await;
        let nodes = vec![ops::node_name(SECOND)];
        let off = MovePlan { power_off: nodes.clone(), ..MovePlan::default() };
        let workflow = start(&cluster, WorkflowSpec::Moves(off)).await;
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        let node = cluster.state().nodes[&cluster.node(SECOND)].clone();
        assert!(cluster.is_down(SECOND) && node.offline);
        assert_eq!(node.tags, ["htools:standby:auto"]);

        let on = MovePlan { power_on: nodes, ..MovePlan::default() };
        let workflow = start(&cluster, WorkflowSpec::Moves(on)).await;
        boot_on_request(&mut cluster, SECOND).await;
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert!(!cluster.state().nodes[&cluster.node(SECOND)].offline);
    });
}

#[test]
fn squeezing_waits_for_a_migration_onto_a_node_and_leaves_that_node_on() {
    simulate(async {
        let cluster = with_web1().await;
        enable_oob(&cluster, THIRD).await;
        let migration = begin_slow_migration(&cluster, "web1").await;
        let plan = MovePlan { power_off: vec![ops::node_name(THIRD)], ..MovePlan::default() };
        let workflow = start(&cluster, WorkflowSpec::Moves(plan)).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert_waited_for(&record, migration);
        cluster.client().wait(migration).await.expect_success();
        assert!(problem_text(&record).contains("runs 1 instance(s): web1"), "{record:?}");
        assert!(!cluster.is_down(THIRD));
    });
}

#[test]
fn a_manual_pause_and_resume_are_logged_once() {
    simulate(async {
        let cluster = with_web1().await;
        let workflow = pause_after_first_move(&cluster).await;
        cluster.client().pause_workflow(workflow).await.expect("stays paused");
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        let log = log_text(&expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await);
        let lines: Vec<&str> = log.lines().filter(|line| line.ends_with("by a user.")).collect();
        assert_eq!(lines, ["Paused by a user.", "Resumed by a user."]);
    });
}
