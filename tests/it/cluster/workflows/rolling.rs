//! Tests of rolling maintenance and upgrades. The tests play the shell of each machine.

use gantry_engine::state::ClusterState;
use gantry_model::ids::{JobId, WorkflowId};
use gantry_model::opcodes::{InstanceCreate, NodeSetParams};
use gantry_model::units::Millis;
use gantry_model::workflows::{
    AbortMode, DepartureRules, JobDefaults, RollingSpec, RollingStep, StopPolicy, WorkflowSpec,
    WorkflowStatus,
};
use gantry_node::FakeRuns;
use gantry_runtime::simulate;
use gantry_sim::fake_backend_name;
use gantry_tests::{MachineNumber, SimCluster, ops};

use super::fixture::{
    SECOND, THIRD, assert_waited_for, begin_slow_migration, expect_status, log_text, primary_of,
    problem_text, queue_start, with_exclusive_guests, with_three_voters,
};

const FIRST: MachineNumber = MachineNumber(1);
const ALL: [MachineNumber; 3] = [FIRST, SECOND, THIRD];

/// Runs two guests on the second of three voters: `mirrored`, which can migrate, and `local`.
async fn with_guests() -> SimCluster {
    let cluster = with_three_voters().await;
    cluster.client().run_ok(ops::mirrored(ops::create("mirrored", SECOND), THIRD)).await;
    cluster.client().run_ok(ops::create("local", SECOND)).await;
    cluster
}

fn spec(machines: &[MachineNumber], commands: &[&str]) -> RollingSpec {
    RollingSpec {
        nodes: machines.iter().copied().map(ops::node_name).collect(),
        last_node: None,
        steps: commands.iter().copied().map(RollingStep::for_command).collect(),
        guests: Some(DepartureRules {
            stops: StopPolicy::AvoidCopies,
            ..DepartureRules::default()
        }),
        n_parallel: 4,
        timeout: Millis(300_000),
        ignored_errors: Vec::new(),
    }
}

fn to_owned(commands: &[&str]) -> Vec<String> {
    commands.iter().copied().map(str::to_owned).collect()
}

/// Starts the workflow from a client that dies right afterwards.
async fn start(cluster: &SimCluster, spec: RollingSpec, commands: &[&str]) -> WorkflowId {
    let client = cluster.client();
    let started =
        client.start_rolling_workflow(spec, to_owned(commands), JobDefaults::default()).await;
    client.die();
    started.expect("the workflow starts")
}

/// Starts `update` on the second machine, and waits until it is running.
async fn start_update(cluster: &SimCluster) -> WorkflowId {
    let workflow = start(cluster, spec(&[SECOND], &["update"]), &["update"]).await;
    assert_eq!(next_command(cluster, workflow).await, Some(SECOND));
    workflow
}

fn runs(cluster: &SimCluster, machine: MachineNumber) -> FakeRuns {
    cluster.scripts(machine).maintenance_runs()
}

fn find_busy(cluster: &SimCluster) -> Option<MachineNumber> {
    ALL.into_iter().find(|machine| runs(cluster, *machine).running().is_some())
}

/// Waits until a machine runs a command and returns it, or `None` if the workflow stops first.
async fn next_command(cluster: &SimCluster, workflow: WorkflowId) -> Option<MachineNumber> {
    let has_stopped = |state: &ClusterState| {
        state.workflows.get(&workflow).is_some_and(|record| !record.status.is_active())
    };
    cluster
        .wait_until("a command runs", |cluster| {
            find_busy(cluster).is_some() || has_stopped(&cluster.state())
        })
        .await;
    find_busy(cluster)
}

/// The nodes on which guests are running, by their names in the fake hypervisor, sorted.
async fn guest_nodes(cluster: &SimCluster) -> Vec<String> {
    let guests = cluster.guests().list_guests().await.expect("an in-memory fake");
    let mut nodes: Vec<String> = guests.into_iter().map(|guest| guest.node).collect();
    nodes.sort();
    nodes
}

/// Lets every command succeed until the workflow stops. `reboot` reboots its machine. Asserts that
/// a machine has no guests and is not the master while its command runs.
async fn play_machines(cluster: &mut SimCluster, workflow: WorkflowId) {
    while let Some(machine) = next_command(cluster, workflow).await {
        let name = fake_backend_name(cluster.name(machine).as_str());
        assert!(!guest_nodes(cluster).await.contains(&name), "{name} has guests");
        assert_ne!(cluster.leader(), Some(machine), "the master runs a command");
        let runs = runs(cluster, machine);
        if runs.running().as_deref() == Some("reboot") {
            cluster.lose_power(machine, None).await;
            runs.record_reboot();
            cluster.restart(machine).await;
        } else {
            runs.finish(0, "");
        }
    }
}

fn is_in_maintenance(cluster: &SimCluster, machine: MachineNumber) -> bool {
    cluster.state().nodes[&cluster.node(machine)].in_maintenance
}

async fn assert_restored(cluster: &SimCluster) {
    assert_eq!(guest_nodes(cluster).await, ["node2_example", "node2_example"]);
    assert!(ALL.into_iter().all(|machine| !is_in_maintenance(cluster, machine)));
    let state = cluster.state();
    assert!(state.nodes.values().all(|node| node.tags.is_empty()));
    assert!(state.instances.values().all(|instance| instance.tags.is_empty()));
    cluster.assert_invariants().await;
}

#[test]
fn a_rolling_reboot_of_three_nodes_finishes_although_its_client_is_gone_and_the_master_changed() {
    simulate(async {
        let mut cluster = with_guests().await;
        let first_master = cluster.leader();
        let commands = ["update", "reboot"];
        let workflow = start(&cluster, spec(&ALL, &commands), &commands).await;
        play_machines(&mut cluster, workflow).await;
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        for machine in ALL {
            assert_eq!(runs(&cluster, machine).commands(), commands);
        }
        assert_ne!(cluster.leader(), first_master);
        assert_restored(&cluster).await;
    });
}

#[test]
fn the_only_master_candidate_reboots_itself_and_continues() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 3).await;
        let workflow = start(&cluster, spec(&[FIRST], &["reboot"]), &["reboot"]).await;
        assert_eq!(next_command(&cluster, workflow).await, Some(FIRST));
        cluster.lose_power(FIRST, None).await;
        runs(&cluster, FIRST).record_reboot();
        cluster.restart(FIRST).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert!(log_text(&record).contains("there is no other master candidate"));
        assert_eq!(runs(&cluster, FIRST).commands(), ["reboot"]);
    });
}

#[test]
fn a_command_runs_once_although_its_daemon_and_the_master_crash() {
    simulate(async {
        let mut cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        cluster.restart(SECOND).await;
        let leader = cluster.leader().expect("one leads");
        cluster.restart(leader).await;
        runs(&cluster, SECOND).finish(0, "");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_eq!(runs(&cluster, SECOND).commands(), ["update"]);
        assert_restored(&cluster).await;
    });
}

#[test]
fn only_a_command_that_has_failed_is_repeated() {
    simulate(async {
        let mut cluster = with_guests().await;
        let commands = ["first", "second"];
        let workflow = start(&cluster, spec(&[SECOND], &commands), &commands).await;
        for status in [0, 1] {
            assert_eq!(next_command(&cluster, workflow).await, Some(SECOND));
            runs(&cluster, SECOND).finish(status, "");
        }
        let record = expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        assert_eq!(problem_text(&record), "node2.example: the command ended with exit code 1");
        assert!(is_in_maintenance(&cluster, SECOND));
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        play_machines(&mut cluster, workflow).await;
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_eq!(runs(&cluster, SECOND).commands(), ["first", "second", "second"]);
        assert_restored(&cluster).await;
    });
}

#[test]
fn a_command_that_outlasts_its_timeout_pauses_the_workflow_and_is_not_started_again() {
    simulate(async {
        let cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        assert_eq!(problem_text(&record), "node2.example: the command has not ended");
        runs(&cluster, SECOND).finish(0, "");
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_eq!(runs(&cluster, SECOND).commands(), ["update"]);
    });
}

#[test]
fn only_the_same_commands_continue_an_unfinished_maintenance() {
    simulate(async {
        let cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        let client = cluster.client();
        let spec = spec(&[SECOND], &["update"]);
        let same = to_owned(&["update"]);
        let second =
            client.start_rolling_workflow(spec.clone(), same.clone(), JobDefaults::default()).await;
        let error = format!("{:?}", second.expect_err("a conflict"));
        assert!(error.contains("(maintenance, running) is unfinished"), "{error}");
        let other =
            client.continue_rolling_workflow(workflow, spec.clone(), to_owned(&["rm"])).await;
        let error = format!("{:?}", other.expect_err("another command"));
        assert!(error.contains("is unfinished on node2.example"), "{error}");
        client.continue_rolling_workflow(workflow, spec, same).await.expect("the same command");
        runs(&cluster, SECOND).finish(0, "");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_eq!(runs(&cluster, SECOND).commands(), ["update"]);
    });
}

#[test]
fn an_abort_brings_the_guests_back_once_the_command_has_ended() {
    simulate(async {
        let cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        cluster.client().abort_workflow(workflow, AbortMode::Orderly).await.expect("aborts");
        let record = expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        assert!(problem_text(&record).contains("guests back: the command has not ended"));
        assert_eq!(guest_nodes(&cluster).await, ["node3_example"]);
        runs(&cluster, SECOND).finish(1, "");
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        let log = log_text(&expect_status(&cluster, workflow, WorkflowStatus::Aborted).await);
        assert!(log.contains("it is not complete on node2.example"), "{log}");
        assert!(log.contains("These nodes are in service: node2.example"), "{log}");
        assert_restored(&cluster).await;
    });
}

#[test]
fn a_forced_abort_does_not_wait_for_the_command() {
    simulate(async {
        let cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        cluster.client().abort_workflow(workflow, AbortMode::Forced).await.expect("aborts");
        expect_status(&cluster, workflow, WorkflowStatus::Aborted).await;
        assert_restored(&cluster).await;
    });
}

#[test]
fn an_abort_says_which_guests_cannot_return_to_an_offline_node() {
    simulate(async {
        let mut cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        cluster.lose_power(SECOND, None).await;
        let offline =
            NodeSetParams { offline: Some(true), auto_promote: true, ..ops::modify_node(SECOND) };
        cluster.client().run_ok(offline).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        assert_eq!(problem_text(&record), "node2.example is marked offline");
        cluster.client().abort_workflow(workflow, AbortMode::Orderly).await.expect("aborts");
        let log = log_text(&expect_status(&cluster, workflow, WorkflowStatus::Aborted).await);
        assert!(log.contains("mirrored stays on node3.example"), "{log}");
        assert!(log.contains("local is still shut down"), "{log}");
        assert!(log.contains("These nodes are marked offline: node2.example"), "{log}");
    });
}

#[test]
fn a_guest_with_local_disks_moves_away_live_and_comes_back() {
    simulate(async {
        let cluster = with_guests().await;
        let spec =
            RollingSpec { guests: Some(DepartureRules::default()), ..spec(&[SECOND], &["update"]) };
        let workflow = start(&cluster, spec, &["update"]).await;
        assert_eq!(next_command(&cluster, workflow).await, Some(SECOND));
        assert_ne!(primary_of(&cluster, "local"), ops::node_name(SECOND));
        assert_eq!(guest_nodes(&cluster).await.len(), 2, "both keep running");
        runs(&cluster, SECOND).finish(0, "");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_restored(&cluster).await;
    });
}

#[test]
fn a_maintenance_is_refused_if_a_guest_has_nowhere_to_go() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        client.run_ok(ops::create("local", FIRST)).await;
        let spec =
            RollingSpec { guests: Some(DepartureRules::default()), ..spec(&[FIRST], &["update"]) };
        let refused = client
            .start_rolling_workflow(spec, to_owned(&["update"]), JobDefaults::default())
            .await;
        let error = format!("{:?}", refused.expect_err("there is no other node"));
        assert!(error.contains("cannot migrate: local"), "{error}");
        assert!(cluster.state().workflows.is_empty());
    });
}

#[test]
fn a_maintenance_violates_exclusion_tags_only_if_that_is_accepted() {
    simulate(async {
        let cluster = with_exclusive_guests().await;
        let spec = |ignore_soft_errors| RollingSpec {
            guests: Some(DepartureRules { ignore_soft_errors, ..DepartureRules::default() }),
            ..spec(&[THIRD], &["update"])
        };
        let refused = cluster.client().preview_workflow(WorkflowSpec::Rolling(spec(false))).await;
        let error = format!("{:?}", refused.expect_err("each other node has a member"));
        assert!(error.contains("the same exclusion tag"), "{error}");
        let workflow = start(&cluster, spec(true), &["update"]).await;
        assert_eq!(next_command(&cluster, workflow).await, Some(THIRD));
    });
}

#[test]
fn a_failed_verification_keeps_the_guests_away() {
    simulate(async {
        let cluster = with_guests().await;
        let workflow = start_update(&cluster).await;
        cluster.scripts(SECOND).put("cluster-verify-post.d", "10-raid", Some("a disk has failed"));
        runs(&cluster, SECOND).finish(0, "");
        let record = expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        assert_eq!(problem_text(&record), "the verification has found an error");
        assert_eq!(guest_nodes(&cluster).await, ["node3_example"]);
    });
}

#[test]
fn the_allocator_avoids_a_node_in_maintenance() {
    simulate(async {
        // A mirrored guest whose secondary is in maintenance would fail the allocator's N+1 check.
        let cluster = with_three_voters().await;
        start_update(&cluster).await;
        for name in ["new1", "new2", "new3"] {
            cluster
                .client()
                .run_ok(InstanceCreate { pnode: None, ..ops::create(name, FIRST) })
                .await;
            assert_ne!(primary_of(&cluster, name), ops::node_name(SECOND));
        }
    });
}

#[test]
fn neither_a_command_nor_its_output_is_in_the_state_and_the_secret_is_erased() {
    simulate(async {
        let cluster = with_guests().await;
        let n_secrets = cluster.state().secrets.len();
        let commands = ["login hunter2", "logout"];
        let workflow = start(&cluster, spec(&[SECOND], &commands), &commands).await;
        next_command(&cluster, workflow).await;
        runs(&cluster, SECOND).finish(0, "hunter2 is logged in");
        next_command(&cluster, workflow).await;
        let mut encoded = Vec::new();
        gantry_wire::encode_to(&*cluster.state(), &mut encoded).expect("encodes");
        assert!(!encoded.windows(7).any(|bytes| bytes == b"hunter2"));
        assert_eq!(cluster.state().secrets.len(), n_secrets + 1);
        runs(&cluster, SECOND).finish(0, "");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        assert_eq!(cluster.state().secrets.len(), n_secrets);
    });
}

// covers: C32 S173 P84
#[test]
fn an_upgrade_restarts_each_daemon_while_guests_and_a_job_keep_running() {
    simulate(async {
        let mut cluster = with_guests().await;
        let job = cluster.client().submit_one(ops::delay(3_600_000)).await;
        let spec = RollingSpec {
            steps: vec![RollingStep::RestartDaemon],
            guests: None,
            n_parallel: 1,
            ..spec(&ALL, &[])
        };
        let workflow = start(&cluster, spec, &["restart"]).await;
        while let Some(machine) = next_command(&cluster, workflow).await {
            cluster.restart(machine).await;
            runs(&cluster, machine).finish(0, "");
            assert_eq!(guest_nodes(&cluster).await, ["node2_example", "node2_example"]);
        }
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
        for machine in ALL {
            assert_eq!(runs(&cluster, machine).commands(), ["restart"]);
        }
        assert!(cluster.state().unfinished.contains(&job));
    });
}

/// Starts `update` and `reboot` on the second machine, and waits until `update` is running.
async fn start_update_and_reboot(cluster: &SimCluster) -> WorkflowId {
    let commands = ["update", "reboot"];
    let workflow = start(cluster, spec(&[SECOND], &commands), &commands).await;
    assert_eq!(next_command(cluster, workflow).await, Some(SECOND));
    workflow
}

/// Ends `update`, and asserts that the reboot begins after `job`, once its guest has left again.
async fn assert_reboot_follows(cluster: &mut SimCluster, workflow: WorkflowId, job: JobId) {
    runs(cluster, SECOND).finish(0, "");
    assert_eq!(next_command(cluster, workflow).await, Some(SECOND));
    assert!(!cluster.state().unfinished.contains(&job), "the reboot did not wait");
    cluster.client().wait(job).await.expect_success();
    cluster.guests().injector().set_latency(std::time::Duration::ZERO);
    play_machines(cluster, workflow).await;
    assert_waited_for(&expect_status(cluster, workflow, WorkflowStatus::Succeeded).await, job);
    assert_restored(cluster).await;
}

/// Makes jobs that need this machine wait.
async fn lock_node(cluster: &SimCluster, machine: MachineNumber, duration_ms: u64) {
    let blocker = cluster.client().submit_one(ops::delay_on(machine, duration_ms)).await;
    cluster.wait_for_state("it has its lock", |state| state.locks.contains_key(&blocker)).await;
}

#[test]
fn a_reboot_waits_for_a_migration_onto_its_node_and_moves_that_guest_away() {
    simulate(async {
        let mut cluster = with_guests().await;
        let workflow = start_update_and_reboot(&cluster).await;
        let migration = begin_slow_migration(&cluster, "mirrored").await;
        assert_reboot_follows(&mut cluster, workflow, migration).await;
    });
}

#[test]
fn a_reboot_waits_for_a_queued_start_on_its_node_and_stops_that_guest() {
    simulate(async {
        let mut cluster = with_guests().await;
        let workflow = start_update_and_reboot(&cluster).await;
        let startup = queue_start(&cluster, "local").await;
        assert_reboot_follows(&mut cluster, workflow, startup).await;
    });
}

#[test]
fn a_queued_creation_that_outlasts_the_timeout_pauses_the_maintenance() {
    simulate(async {
        let cluster = with_three_voters().await;
        let workflow = start_update_and_reboot(&cluster).await;
        lock_node(&cluster, SECOND, 600_000).await;
        let creation = cluster.client().submit_one(ops::create("new", SECOND)).await;
        runs(&cluster, SECOND).finish(0, "");
        let record = expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        assert_eq!(problem_text(&record), format!("these jobs can still start guests: {creation}"));
        assert_eq!(runs(&cluster, SECOND).commands(), ["update"]);
    });
}

#[test]
fn an_upgrade_waits_for_a_queued_migration_onto_its_node() {
    simulate(async {
        let cluster = with_guests().await;
        lock_node(&cluster, THIRD, 60_000).await;
        let migration = cluster.client().submit_one(ops::migrate("mirrored")).await;
        let spec = RollingSpec {
            steps: vec![RollingStep::RestartDaemon],
            guests: None,
            ..spec(&[THIRD], &[])
        };
        let workflow = start(&cluster, spec, &["restart"]).await;
        assert_eq!(next_command(&cluster, workflow).await, Some(THIRD));
        assert!(!cluster.state().unfinished.contains(&migration), "the restart did not wait");
        assert_eq!(primary_of(&cluster, "mirrored"), ops::node_name(THIRD));
    });
}

#[test]
fn a_failed_background_task_does_not_stop_the_workflow_and_a_pause_is_a_finding() {
    simulate(async {
        let cluster = with_guests().await;
        let tag = serde_json::json!({
            "OP_ID": "OP_TAGS_SET", "kind": "instance",
            "name": cluster.state().instance_names.keys().next(),
            "tags": ["ganeti:watcher:autorepair:result:failover:a:0:failure:7"],
        });
        let tag = gantry_model::opcodes::OpRequest::from_ganeti(&tag).expect("an opcode");
        cluster.client().run_ok(tag).await;
        let workflow = start_update(&cluster).await;
        expect_status(&cluster, workflow, WorkflowStatus::Paused).await;
        let report = cluster.client().query_health(None).await.expect("the master answers");
        let codes = report.parts[0].findings.iter().map(|finding| finding.problem.code.as_str());
        assert_eq!(Vec::from_iter(codes), ["EINSTANCEREPAIR", "ECLUSTERWORKFLOW"]);
        runs(&cluster, SECOND).finish(0, "");
        cluster.client().resume_workflow(workflow).await.expect("resumes");
        expect_status(&cluster, workflow, WorkflowStatus::Succeeded).await;
    });
}
