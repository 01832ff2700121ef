//! Tests of guests that were started or stopped locally while there was no master.

use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::messages::{StartLocally, StopLocally, local_path};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Cell, Resource};
use gantry_model::units::Millis;
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::{Value, json};

const MASTER: MachineNumber = MachineNumber(1);
const NODE: MachineNumber = MachineNumber(2);

/// The timeout of a local start or stop. It exceeds the node's search for a master plus the guest's
/// shutdown.
const LOCAL_ACTION_TIMEOUT: Duration = Duration::from_secs(60);

async fn start_locally(cluster: &SimCluster, instance: InstanceUuid) -> Result<Vec<String>, Fault> {
    let agent = cluster.system(NODE).actor_ref::<StartLocally>(local_path());
    agent
        .ask(StartLocally { instance, force: false }, LOCAL_ACTION_TIMEOUT)
        .await
        .expect("the node agent answers")
}

async fn stop_locally(cluster: &SimCluster, instance: InstanceUuid) -> Result<Vec<String>, Fault> {
    let agent = cluster.system(NODE).actor_ref::<StopLocally>(local_path());
    let stop = StopLocally { instance, timeout: Millis(5_000), force: false };
    agent.ask(stop, LOCAL_ACTION_TIMEOUT).await.expect("the node agent answers")
}

fn web1(cluster: &SimCluster) -> InstanceUuid {
    *cluster.state().instances.keys().next().expect("one instance")
}

/// The instance's status and its last local override.
async fn query_status(cluster: &SimCluster) -> (Value, Option<Value>) {
    let fields = ["status", "local_action"];
    let table = cluster.client().query(Resource::Instance, &fields, &[]).await.expect("a table");
    let value = |cell: &Cell| match cell {
        Cell::Value(value) => Some(value.clone()),
        _ => None,
    };
    let row = &table.rows[0];
    (value(&row[0]).unwrap_or_default(), value(&row[1]))
}

async fn wait_for_status(cluster: &SimCluster, status: &str, action: &str) -> Value {
    for _ in 0..10_000 {
        if let (current_status, Some(local_action)) = query_status(cluster).await
            && current_status == json!(status)
            && local_action["action"] == json!(action)
        {
            return local_action;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("never {status} after a {action}: {:?}", query_status(cluster).await);
}

#[test]
fn a_guest_that_was_restarted_locally_is_adopted_when_the_master_returns() {
    simulate(async {
        let mut cluster = SimCluster::new(21, 2).await;
        cluster.client().run_ok(ops::create("web1", NODE)).await;
        let instance = web1(&cluster);
        let refused = stop_locally(&cluster, instance).await.expect_err("there is a master");
        assert!(refused.one_line().contains("is reachable"), "{refused:?}");

        cluster.crash(MASTER);
        stop_locally(&cluster, instance).await.expect("stopped");
        assert_eq!(cluster.guests().list_guests().await.expect("an in-memory fake"), []);
        cluster.restart(MASTER).await;
        let local_action = wait_for_status(&cluster, "ERROR_down", "stop").await;
        assert_eq!(local_action["node"], json!("node2.example"));

        cluster.crash(MASTER);
        start_locally(&cluster, instance).await.expect("started");
        cluster.restart(MASTER).await;
        let local_action = wait_for_status(&cluster, "running", "start").await;
        assert_eq!((&local_action["epoch"], &local_action["run_epoch"]), (&json!(1), &json!(1)));
        cluster.assert_invariants().await;
        // The next regular start clears the record of the override.
        cluster.client().run_ok(ops::shutdown("web1")).await;
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_eq!(query_status(&cluster).await.1, None);
        cluster.assert_invariants().await;
    });
}

/// The Raft log has a newer run epoch that the node has never seen. A local start uses the node's
/// last known epoch, so the resulting guest is outdated.
#[test]
fn a_guest_with_an_outdated_epoch_is_reported_and_never_adopted() {
    simulate(async {
        let mut cluster = SimCluster::new(22, 2).await;
        cluster.client().run_ok(ops::create("web1", NODE)).await;
        cluster.client().run_ok(ops::shutdown("web1")).await;
        let instance = web1(&cluster);
        cluster
            .crash_agent_at(NODE, CrashSpec { call: "instance.start", at: CrashAt::BeforeIntent });
        let client = cluster.client();
        let startup = async move { client.submit_and_wait(ops::startup("web1")).await };
        let startup = tokio::task::spawn_local(startup);
        cluster.wait_until("its node dies", |cluster| cluster.is_down(NODE)).await;
        assert_eq!(cluster.state().instances[&instance].run_epoch, RunEpoch(2));
        cluster.partition(MASTER, NODE);
        cluster.restart(NODE).await;
        start_locally(&cluster, instance).await.expect("started");
        cluster.heal(MASTER, NODE);

        // The job finds a guest with another epoch, and leaves it alone.
        let end = startup.await.expect("no panic");
        assert_eq!(end.status, JobStatus::Error, "{:?}", end.fault);
        let local_action = wait_for_status(&cluster, "ERROR_up", "start").await;
        assert_eq!((&local_action["epoch"], &local_action["run_epoch"]), (&json!(1), &json!(2)));
        let again = cluster.client().submit_and_wait(ops::startup("web1")).await;
        let fault = again.fault.expect("refused").one_line();
        assert!(fault.contains("from another start (epoch 1, the last one is 2)"), "{fault}");

        // After a regular shutdown and startup, the guest has the current epoch.
        cluster.client().run_ok(ops::shutdown("web1")).await;
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_eq!(query_status(&cluster).await.1, None);
        cluster.assert_invariants().await;
    });
}
