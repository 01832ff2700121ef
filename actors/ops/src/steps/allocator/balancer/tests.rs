//! Tests of what scheduled balancing moves, and what it leaves alone.

use gantry_model::rpc::facts::Facts;
use gantry_model::workflows::MovePlan;
use serde_json::{Value, json};

use super::plan_balancing;
use crate::fixture::Fixture;
use crate::samples::model::op;
use crate::steps::departures::Reports;

/// Three guests run on node 2, with these backend parameters. The other nodes are empty.
fn crowded(beparams: &Value) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(gantry_model::config::DiskTemplate::SharedFile);
        cluster.shared_file_storage_dir = "/shared".into();
    });
    for name in ["a", "b", "c"] {
        let fields = json!({
            "instance_name": name, "disk_template": "sharedfile", "disks": [{ "size": 8 }],
            "os_type": "debian", "pnode": "node2", "beparams": beparams,
        });
        fixture.run(op("INSTANCE_CREATE", fields));
        fixture.seed += 1;
    }
    fixture
}

fn ask_nodes(fixture: &Fixture) -> Facts {
    let evacuation = op("NODE_MIGRATE", json!({ "node_name": "node2" }));
    fixture.collect_facts(&evacuation).expect("the node exists")
}

fn plan(fixture: &Fixture) -> MovePlan {
    plan_balancing(&fixture.state, Reports::Asked(&ask_nodes(fixture))).expect("a valid cluster")
}

#[test]
fn guests_spread_over_the_nodes_and_then_stay() {
    let mut fixture = crowded(&json!({}));
    let moves = plan(&fixture).sets.concat();
    assert_eq!(moves.len(), 2);
    moves.into_iter().flat_map(|one| one.ops).for_each(|op| drop(fixture.run(op)));
    assert_eq!(plan(&fixture), MovePlan::default());
}

#[test]
fn a_guest_that_would_restart_stays() {
    assert_eq!(plan(&crowded(&json!({ "always_failover": true }))), MovePlan::default());
}

#[test]
fn the_guests_of_a_drained_node_stay() {
    let mut fixture = crowded(&json!({}));
    fixture.change_node(2, |node| node.drained = true);
    assert_eq!(plan(&fixture), MovePlan::default());
}

#[test]
fn nothing_moves_while_a_node_is_silent() {
    let fixture = crowded(&json!({}));
    let mut facts = ask_nodes(&fixture);
    facts.answers.retain(|(node, ..)| *node != crate::fixture::node_id(3));
    let plan = plan_balancing(&fixture.state, Reports::Asked(&facts));
    assert_eq!(plan, Ok(MovePlan::default()));
}
