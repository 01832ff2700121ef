//! Tests of affinity rules in the opcodes that choose or name a node.

use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use super::warnings;
use crate::fixture::{Fixture, node_id};
use crate::samples::model::op;

fn create(name: &str, settings: &Value) -> OpCode {
    let fields = json!({
        "instance_name": name, "disk_template": "diskless", "os_type": "noop", "settings": settings,
    });
    op("INSTANCE_CREATE", fields)
}

/// Lets the allocator place three instances with these settings, and returns their nodes.
fn create_three(fixture: &mut Fixture, settings: &Value) -> [NodeUuid; 3] {
    ["a", "b", "c"].map(|name| {
        fixture.run(create(name, settings));
        fixture.seed += 1;
        fixture.state.find_instance(name).expect("created").primary
    })
}

#[test]
fn new_instances_of_a_rule_get_different_nodes_until_none_is_left() {
    let mut fixture = Fixture::new();
    let settings = json!({ "keep_apart": "db" });
    let mut nodes = create_three(&mut fixture, &settings);
    nodes.sort();
    assert_eq!(nodes, [1, 2, 3].map(node_id));
    let (_, message) = fixture.check_error(create("d", &settings));
    assert!(message.contains("keep_apart"), "{message}");
}

#[test]
fn new_instances_of_a_rule_get_the_same_node() {
    let [a, b, c] = create_three(&mut Fixture::new(), &json!({ "keep_together": "shop" }));
    assert_eq!((a, b), (b, c));
}

#[test]
fn a_warning_names_the_rule_and_the_other_instance() {
    let mut fixture = Fixture::new();
    let [own, other, _] = create_three(&mut fixture, &json!({ "keep_apart": "db" }));
    let instance = fixture.state.find_instance("a").expect("created");
    assert_eq!(warnings(&fixture.state, instance, own), [""; 0]);
    let expected = " - WARNING: Instance a: it shares its node with b, against rule db";
    assert_eq!(warnings(&fixture.state, instance, other), [expected]);
}

#[test]
fn two_instances_cannot_be_kept_both_together_and_apart() {
    let mut fixture = Fixture::new();
    fixture.run(create("a", &json!({ "keep_apart": "db", "keep_together": "shop" })));
    fixture.seed += 1;
    fixture.run(create("b", &json!({ "keep_apart": "db" })));
    let change = json!({ "instance_name": "b", "settings": { "keep_together": "shop" } });
    let (_, message) = fixture.check_error(op("INSTANCE_SET_PARAMS", change));
    assert!(message.contains("contradict each other"), "{message}");
}
