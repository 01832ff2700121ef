//! Tests of which jobs a change of shared firewall rules waits for.

use std::collections::BTreeSet;

use gantry_model::ids::JobId;
use gantry_model::jobs::locks::LockRow;
use gantry_model::opcodes::{InstanceCreate, OpCode, OpRequest};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::{Value, json};

const FREE: MachineNumber = MachineNumber(2);
const BUSY: MachineNumber = MachineNumber(3);

fn parse_op(fields: &Value) -> OpCode {
    OpRequest::from_ganeti(fields).expect("an opcode").op
}

fn create(name: &str, node: MachineNumber, nic: Value) -> InstanceCreate {
    let nics = vec![serde_json::from_value(nic).expect("a NIC")];
    InstanceCreate { nics, ..ops::create(name, node) }
}

fn modify_db(nic: &Value) -> OpCode {
    parse_op(&json!({
        "OP_ID": "OP_INSTANCE_SET_PARAMS", "instance_name": "db", "nics": [[0, nic]],
    }))
}

fn change_rules() -> OpCode {
    parse_op(&json!({ "OP_ID": "OP_FIREWALL_SET_PARAMS", "name": "web", "rules": ["out:drop"] }))
}

fn set_network_firewall() -> OpCode {
    parse_op(&json!({
        "OP_ID": "OP_NETWORK_SET_FIREWALL", "network_name": "lan", "rule_sets": ["web"],
    }))
}

/// `web1` on [`FREE`] and the empty network `lan` have the rule set `web`. `db` on [`BUSY`] has no
/// rules.
async fn set_up() -> SimCluster {
    let cluster = SimCluster::new(1, 3).await;
    let client = cluster.client();
    for fields in [
        json!({ "OP_ID": "OP_FIREWALL_ADD", "name": "web" }),
        json!({ "OP_ID": "OP_FIREWALL_ADD", "name": "other" }),
        json!({ "OP_ID": "OP_NETWORK_ADD", "network_name": "lan", "network": "10.0.0.0/24" }),
        json!({
            "OP_ID": "OP_NETWORK_CONNECT", "network_name": "lan", "group_name": "default",
            "network_mode": "bridged", "network_link": "br0",
        }),
    ] {
        client.run_ok(parse_op(&fields)).await;
    }
    client.run_ok(set_network_firewall()).await;
    client.run_ok(ops::mirrored(create("web1", FREE, json!({ "firewall": "web" })), BUSY)).await;
    client.run_ok(create("db", BUSY, json!({}))).await;
    cluster
}

/// Submits `op` behind a job that locks [`BUSY`] for a minute, and returns once it waits for that.
async fn submit_slow(cluster: &SimCluster, op: OpCode) -> JobId {
    let client = cluster.client();
    let delay = client.submit_one(ops::delay_on(BUSY, 60_000)).await;
    cluster.wait_for_state("the node is locked", |state| state.locks.contains_key(&delay)).await;
    let job = client.submit_one(op).await;
    let is_waiting = |row: &LockRow| row.pending.iter().any(|(_, jobs)| jobs.contains(&job));
    while !client.query_locks().await.expect("the lock actor answers").iter().any(is_waiting) {
        assert!(cluster.state().unfinished.contains(&job), "job {job} did not wait");
    }
    job
}

/// Follows a job until it ends, because its steps are erased then.
async fn collect_step_names(cluster: &SimCluster, job: JobId) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut revision = cluster.store().revision_watch();
    while cluster.state().unfinished.contains(&job) {
        let steps = cluster.state().jobs[&job].ops[0].steps.clone();
        names.extend(steps.into_iter().map(|record| record.step.name));
        revision.changed().await.expect("the store is running");
    }
    names
}

#[test]
fn a_change_does_not_wait_for_the_jobs_of_other_instances() {
    simulate(async {
        let cluster = set_up().await;
        let client = cluster.client();
        let other = json!({ "firewall": "other" });
        for slow in [modify_db(&other), create("new", BUSY, other.clone()).into()] {
            let slow = submit_slow(&cluster, slow).await;
            client.run_ok(change_rules()).await;
            client.run_ok(set_network_firewall()).await;
            assert!(cluster.state().unfinished.contains(&slow));
            client.wait(slow).await.expect_success();
        }
        cluster.assert_invariants().await;
    });
}

/// Each slow job brings the first guest with these rules to [`BUSY`].
#[test]
fn a_change_reaches_the_guest_of_a_job_that_began_before_it() {
    let in_network = || OpCode::from(create("new", BUSY, json!({ "network": "lan" })));
    for (slow, change) in [
        (OpCode::from(create("new", BUSY, json!({ "firewall": "web" }))), change_rules()),
        (in_network(), change_rules()),
        (in_network(), set_network_firewall()),
        (modify_db(&json!({ "firewall": "web" })), change_rules()),
        (ops::migrate("web1").into(), change_rules()),
    ] {
        simulate(async move {
            let cluster = set_up().await;
            let client = cluster.client();
            let summary = slow.summary();
            let slow = submit_slow(&cluster, slow).await;
            let change = client.submit_one(change).await;
            let names = collect_step_names(&cluster, change).await;
            client.wait(slow).await.expect_success();
            client.wait(change).await.expect_success();
            let update = format!("update the firewall on node {}", ops::node_name(BUSY));
            assert!(names.contains(&update), "{summary}: {names:?}");
            cluster.assert_invariants().await;
        });
    }
}
