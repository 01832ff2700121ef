//! Tests of out-of-band power control, also with a crash of the master.

use std::collections::BTreeMap;

use gantry_model::oob::OobAction;
use gantry_model::opcodes::{JobStatus, NodeSetParams, OobCommand};
use gantry_model::query::{Cell, Resource};
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, OOB_PROGRAM, SimCluster, ops};
use serde_json::json;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

/// Two nodes, of which the second has out-of-band power control.
async fn with_oob_node(seed: u64) -> SimCluster {
    let cluster = SimCluster::new(seed, 2).await;
    let ndparams = Some(BTreeMap::from([("oob_program".to_owned(), OOB_PROGRAM.to_owned())]));
    cluster.client().run_ok(NodeSetParams { ndparams, ..ops::modify_node(SECOND) }).await;
    cluster
}

fn power(action: OobAction) -> OobCommand {
    OobCommand::new(action, vec![ops::node_name(SECOND)])
}

async fn query_powered(cluster: &SimCluster) -> Vec<Cell> {
    let table = cluster.client().query(Resource::Node, &["powered"], &[]).await.expect("a table");
    table.rows.into_iter().map(|mut row| row.remove(0)).collect()
}

// covers: O19 C115 X52 P38
#[test]
fn powering_a_node_off_stops_its_guests_and_is_recorded() {
    simulate(async {
        let cluster = with_oob_node(1).await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        assert_eq!(query_powered(&cluster).await, [Cell::Unavailable, Cell::Value(json!(true))]);
        let offline =
            NodeSetParams { offline: Some(true), force: true, ..ops::modify_node(SECOND) };
        cluster.client().run_ok(offline).await;
        let off = cluster.client().run_ok(power(OobAction::PowerOff)).await;
        assert_eq!(off.results, [json!([[[0, "node2.example"], [0, null]]])]);
        assert!(cluster.is_down(SECOND));
        assert_eq!(cluster.guests().list_guests().await.expect("an in-memory fake").len(), 0);
        assert_eq!(query_powered(&cluster).await, [Cell::Unavailable, Cell::Value(json!(false))]);
        let status = cluster.client().run_ok(power(OobAction::PowerStatus)).await;
        assert_eq!(status.results, [json!([[[0, "node2.example"], [0, {"powered": false}]]])]);
        cluster.oob_management().set_unresponsive("node2.example", true);
        let silent = cluster.client().run_ok(power(OobAction::PowerStatus)).await;
        assert_eq!(silent.results, [json!([[[0, "node2.example"], [2, null]]])]);
    });
}

#[test]
fn a_master_crash_does_not_repeat_the_power_off() {
    for at in [CrashAt::AfterIntent, CrashAt::AfterEffect] {
        simulate(async move {
            let mut cluster = with_oob_node(2).await;
            cluster.crash_agent_at(FIRST, CrashSpec { call: "node.oob", at });
            let op = OobCommand { ignore_status: true, ..power(OobAction::PowerOff) };
            let job = cluster.client().submit_one(op).await;
            while !cluster.is_down(FIRST) {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
            cluster.restart(FIRST).await;
            let end = cluster.client().wait(job).await;
            assert_eq!(end.status, JobStatus::Success, "{end:?}");
            assert!(cluster.is_down(SECOND));
            let commands = cluster.oob_management().requests();
            let n_off = commands.iter().filter(|line| line.starts_with("power-off")).count();
            assert_eq!(n_off, 1, "{commands:?}");
        });
    }
}
