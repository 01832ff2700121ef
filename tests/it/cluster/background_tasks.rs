//! Tests of failing background tasks and of restore drills, across changes of master.

use std::path::Path;
use std::time::Duration;

use gantry_hv::fake::FakeEffect;
use gantry_model::opcodes::{JobStatus, OpRequest};
use gantry_model::tasks::TaskKind;
use gantry_model::verify::{Code, Problem};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::{Value, json};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

fn op(op_id: &str, mut fields: Value) -> OpRequest {
    fields["OP_ID"] = json!(format!("OP_{op_id}"));
    OpRequest::from_ganeti(&fields).expect("an opcode")
}

/// Three voters, a repository, and the stopped instance `web1`. No guest is placed on the master.
async fn with_repository(place: &Path) -> SimCluster {
    let mut cluster = SimCluster::with_pool(1, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    let client = cluster.client();
    client
        .run_ok(op(
            "NODE_SET_PARAMS",
            json!({ "node_name": cluster.name(FIRST), "vm_capable": false }),
        ))
        .await;
    client.run_ok(ops::create_diskless("web1", SECOND)).await;
    client.run_ok(ops::shutdown("web1")).await;
    let add = json!({ "name": "main", "place": place, "secrets": { "key": "5e".repeat(32) } });
    client.run_ok(op("REPOSITORY_SET", add)).await;
    cluster
}

/// Sets a daily schedule whose first round begins within two minutes.
async fn schedule_soon(cluster: &SimCluster, field: &str) {
    let now = cluster.client().query_health(None).await.expect("the master answers").now;
    let minute = (now.seconds() / 60 + 2) % 1440;
    let time = format!("{}:{}", minute / 60, minute % 60);
    cluster.client().run_ok(op("REPOSITORY_SET", json!({ "name": "main", field: time }))).await;
}

async fn replace_master(cluster: &mut SimCluster) {
    cluster.crash(FIRST);
    cluster.wait_until("there is a new master", |cluster| cluster.leader().is_some()).await;
    cluster.restart(FIRST).await;
}

async fn find_problem(cluster: &SimCluster, code: Code) -> Option<Problem> {
    let report = cluster.client_at(SECOND).query_health(None).await.expect("the master answers");
    let findings = report.parts.into_iter().flat_map(|part| part.findings);
    findings.map(|finding| finding.problem).find(|problem| problem.code == code)
}

async fn wait_for_success(cluster: &SimCluster, kind: TaskKind) {
    let web1 = cluster.client_at(SECOND).find_instance_uuid("web1").await.expect("it exists");
    cluster
        .wait_for_state("the task succeeds", |state| {
            state.task_successes(web1).iter().any(|success| success.task == kind)
        })
        .await;
}

async fn wait_for_boot_step(cluster: &SimCluster) {
    cluster
        .wait_for_state("the drill waits for its guest", |state| {
            let mut steps = state.jobs.values().flat_map(|job| &job.ops[0].steps);
            steps.any(|record| record.step.name == "wait for the guest to boot")
        })
        .await;
}

async fn assert_copy_is_gone(cluster: &SimCluster) {
    assert!(cluster.state().instance_names.keys().eq([&ops::instance_name("web1")]));
    assert!(cluster.guests().list_guests().await.expect("a store in memory").is_empty());
    cluster.assert_invariants().await;
}

#[test]
fn a_new_master_reports_and_retries_a_backup_to_a_missing_repository() {
    let dir = tempfile::tempdir().expect("made");
    let [place, away] = ["main", "away"].map(|name| dir.path().join(name));
    simulate(async {
        let mut cluster = with_repository(&place).await;
        std::fs::rename(&place, &away).expect("renamed");
        schedule_soon(&cluster, "schedule").await;
        cluster.wait_for_state("the prune ends", |state| !state.repository_tasks.is_empty()).await;
        let problem = find_problem(&cluster, Code::InstanceBackup).await.expect("reported");
        assert!(find_problem(&cluster, Code::RepositoryPrune).await.is_some());
        replace_master(&mut cluster).await;
        assert_eq!(find_problem(&cluster, Code::InstanceBackup).await, Some(problem));
        std::fs::rename(&away, &place).expect("renamed");
        wait_for_success(&cluster, TaskKind::Backup).await;
        assert_eq!(find_problem(&cluster, Code::InstanceBackup).await, None);
    });
}

#[test]
fn a_new_master_ends_a_scheduled_drill_and_removes_its_copy() {
    let dir = tempfile::tempdir().expect("made");
    simulate(async {
        let mut cluster = with_repository(dir.path()).await;
        let client = cluster.client_at(SECOND);
        client.run_ok(op("BACKUP_CREATE", json!({ "instance_name": "web1" }))).await;
        let before = cluster.state().instances.clone();
        let set = json!({ "name": "main", "drill_pattern": "never", "drill_timeout": 60 });
        client.run_ok(op("REPOSITORY_SET", set)).await;
        schedule_soon(&cluster, "drill_schedule").await;
        wait_for_boot_step(&cluster).await;
        replace_master(&mut cluster).await;
        cluster.wait_until_idle().await;
        let problem = find_problem(&cluster, Code::InstanceDrill).await.expect("reported");
        assert!(problem.text.contains("did not show"), "{problem:?}");
        assert_copy_is_gone(&cluster).await;

        client
            .run_ok(op("BACKUP_DRILL", json!({ "instance_name": "web1", "pattern": "GUEST UP" })))
            .await;
        assert_eq!(find_problem(&cluster, Code::InstanceDrill).await, None);
        assert_copy_is_gone(&cluster).await;
        assert_eq!(cluster.state().instances, before);
    });
}

#[test]
fn a_canceled_drill_removes_its_copy() {
    let dir = tempfile::tempdir().expect("made");
    simulate(async {
        let cluster = with_repository(dir.path()).await;
        let client = cluster.client();
        client.run_ok(op("BACKUP_CREATE", json!({ "instance_name": "web1" }))).await;
        let drill = json!({ "instance_name": "web1", "pattern": "never", "timeout": 3600 });
        let job = client.submit_one(op("BACKUP_DRILL", drill)).await;
        wait_for_boot_step(&cluster).await;
        client.cancel_job(job, false).await.expect("accepted");
        cluster.wait_until_idle().await;
        assert_eq!(cluster.state().jobs[&job].status(), JobStatus::Canceled);
        assert_copy_is_gone(&cluster).await;
    });
}

#[test]
fn an_instance_stays_reported_as_down_while_the_watcher_retries() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        let web1 = cluster.client().find_instance_uuid("web1").await.expect("it exists");
        cluster.guests().injector().fail_next(FakeEffect::Create, 1);
        cluster.guests().crash_guest(web1).await.expect("dies");
        cluster.wait_for_state("a restart fails", |state| !state.instance_tasks.is_empty()).await;
        cluster.guests().injector().set_latency(Duration::from_secs(10));
        cluster.wait_for_state("it is retried", |state| !state.running_tasks().is_empty()).await;
        assert!(find_problem(&cluster, Code::InstanceDown).await.is_some());
        wait_for_success(&cluster, TaskKind::Restart).await;
    });
}

#[test]
fn a_master_ip_that_stays_down_is_reported_until_it_is_up() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        cluster.scripts(FIRST).put("master-ip-turnup-pre.d", "10-check", Some("not here"));
        client.run_ok(op("CLUSTER_SET_PARAMS", json!({ "master_ip": "192.0.2.250" }))).await;
        tokio::time::sleep(Duration::from_secs(65)).await;
        let problem = find_problem(&cluster, Code::ClusterTask).await.expect("reported");
        assert!(problem.text.contains("master_ip"), "{problem:?}");
        let live = client.run_ok(op("CLUSTER_VERIFY_CONFIG", json!({}))).await;
        assert!(live.log.iter().any(|line| line.text.contains("task master_ip fails")));

        cluster.scripts(FIRST).put("master-ip-turnup-pre.d", "10-check", None);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(find_problem(&cluster, Code::ClusterTask).await, None);
    });
}

#[test]
fn the_tasks_of_the_master_have_a_last_success() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let settings = json!({ "master_ip": "192.0.2.250", "maintain_node_health": true });
        cluster.client().run_ok(op("CLUSTER_SET_PARAMS", settings)).await;
        tokio::time::sleep(Duration::from_secs(305)).await;
        let report = cluster.client().query_health(None).await.expect("the master answers");
        let tasks = report.parts[0].successes.iter().map(|success| success.task.as_str());
        assert_eq!(Vec::from_iter(tasks), ["archive", "membership", "master_ip", "node_health"]);
    });
}
