//! Tests that the watcher and the power workflow follow the start order of instances.

use gantry_engine::state::ClusterState;
use gantry_model::jobs::JobRecord;
use gantry_model::opcodes::{InstanceCreate, JobStatus};
use gantry_model::units::Millis;
use gantry_model::workflows::{JobDefaults, PowerDirection, PowerSpec, WorkflowSpec};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

/// `db` must start 40 seconds before `app`, which is on another node and first in the alphabet.
async fn with_db_and_app() -> SimCluster {
    let cluster = SimCluster::new(1, 2).await;
    let settings = [("start_order", "1"), ("start_delay", "40")];
    let db = InstanceCreate {
        settings: Some(settings.into_iter().collect()),
        ..ops::create("db", SECOND)
    };
    cluster.client().run_ok(db).await;
    cluster.client().run_ok(ops::create("app", FIRST)).await;
    // Leaves time for the reports, on which the watcher and the workflow rely.
    cluster.client().run_ok(ops::delay(30_000)).await;
    cluster
}

/// Finds the successful job whose opcode has this summary.
fn find_job<'a>(state: &'a ClusterState, summary: &str) -> Option<&'a JobRecord> {
    let jobs = state.jobs.values().map(|job| &**job);
    jobs.filter(|job| job.status() == JobStatus::Success)
        .find(|job| job.ops[0].input.op.summary() == summary)
}

async fn assert_follows(cluster: &SimCluster, first: &str, second: &str, delay: Millis) {
    cluster
        .wait_for_state("both jobs have ended", |state| {
            find_job(state, first).is_some() && find_job(state, second).is_some()
        })
        .await;
    let state = cluster.state();
    let end = find_job(&state, first).and_then(|job| job.end).expect("has ended");
    let start = find_job(&state, second).and_then(|job| job.start).expect("has started");
    assert!(start.0 >= end.0 + delay.0 * 1000, "{second} at {start:?}, {first} at {end:?}");
}

async fn assert_app_starts_after_db(cluster: &SimCluster) {
    assert_follows(cluster, "INSTANCE_STARTUP(db)", "INSTANCE_STARTUP(app)", Millis(40_000)).await;
}

async fn switch_power(cluster: &SimCluster, direction: PowerDirection) {
    let spec = WorkflowSpec::Power(PowerSpec {
        direction,
        nodes: vec![ops::node_name(FIRST), ops::node_name(SECOND)],
        oob_timeout: Millis(60_000),
        shutdown_timeout: Millis(120_000),
        power_delay: Millis(0),
    });
    let id = cluster.client().start_workflow(spec, JobDefaults::default()).await.expect("starts");
    cluster
        .wait_for_state("the workflow ends", |state| {
            state.workflows.get(&id).is_some_and(|record| !record.status.is_active())
        })
        .await;
}

#[test]
fn the_watcher_follows_the_order_across_nodes() {
    simulate(async {
        let cluster = with_db_and_app().await;
        for name in ["db", "app"] {
            let instance = cluster.client().find_instance_uuid(name).await.expect("it exists");
            cluster.guests().crash_guest(instance).await.expect("dies");
        }
        assert_app_starts_after_db(&cluster).await;
    });
}

#[test]
fn an_emergency_power_off_reverses_the_order_and_the_power_on_follows_it() {
    simulate(async {
        let cluster = with_db_and_app().await;
        switch_power(&cluster, PowerDirection::Off).await;
        let app = "INSTANCE_SHUTDOWN(app)";
        assert_follows(&cluster, app, "INSTANCE_SHUTDOWN(db)", Millis(0)).await;
        cluster.client().run_ok(ops::delay(30_000)).await;
        switch_power(&cluster, PowerDirection::On).await;
        assert_app_starts_after_db(&cluster).await;
    });
}
