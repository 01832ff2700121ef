//! Tests of the settings that nodes inherit from their group, and of refused group changes.

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{InstanceCreate, OpCode};
use serde_json::{Value, json};

use crate::fixture::{Fixture, node_id, node_name};
use crate::samples::model::{assign, op, with_rack};
use crate::samples::{create, with_mirrored, without_nodes};

fn modify(group: &str, mut fields: Value) -> OpCode {
    fields["group_name"] = json!(group);
    op("GROUP_SET_PARAMS", fields)
}

// covers: O53 P3
#[test]
fn the_policy_of_a_group_applies_to_its_nodes_until_it_is_reset() {
    let mut fixture = with_rack(Fixture::new());
    let on_node3 = || InstanceCreate { pnode: Some(node_name(3)), ..create() };
    fixture.run(modify("rack2", json!({ "ipolicy": { "disk-templates": ["diskless"] } })));
    assert_eq!(fixture.check_error(on_node3()).0, FaultCode::PolicyViolation);
    fixture.check(&create().into()).expect("the other group allows it");
    fixture.run(modify("rack2", json!({ "ipolicy": { "disk-templates": "default" } })));
    fixture.run(on_node3());
}

// covers: P21
#[test]
fn the_allocator_follows_the_allocation_policy_and_the_named_group() {
    let lands_on_node3 = |policy: &str, group: Option<&str>| {
        let mut fixture = with_rack(Fixture::new());
        fixture.run(modify("default", json!({ "alloc_policy": policy })));
        let group_name = group.map(|name| name.parse().expect("valid"));
        fixture.run(InstanceCreate { group_name, ..without_nodes(create()) });
        fixture.instance().primary == node_id(3)
    };
    assert!(lands_on_node3("unallocable", None) && lands_on_node3("last_resort", None));
    assert!(
        lands_on_node3("preferred", Some("rack2")) && !lands_on_node3("preferred", Some("default"))
    );
}

// covers: O52
#[test]
fn a_mirrored_instance_is_split_between_groups_only_by_force() {
    let mut fixture = with_mirrored();
    fixture.run(op("GROUP_ADD", json!({ "group_name": "rack2" })));
    assert!(fixture.check_error(assign("rack2", &["node3"])).1.ends_with("not given: web1"));
    fixture.check(&assign("rack2", &["node2", "node3"])).expect("both move");
    fixture.run(op(
        "GROUP_ASSIGN_NODES",
        json!({ "group_name": "rack2", "nodes": ["node3"], "force": true }),
    ));
}

// covers: O54
#[test]
fn a_group_with_nodes_is_not_removed() {
    let (_, text) =
        with_rack(Fixture::new()).check_error(op("GROUP_REMOVE", json!({ "group_name": "rack2" })));
    assert_eq!(text, "Group 'rack2' not empty, has the following nodes: node3");
}

// covers: O51
#[test]
fn a_wrong_parameter_is_refused_with_its_name() {
    for (fields, expected) in [
        (json!({ "ndparams": { "ssh_port": "0" } }), "ndparams: ssh_port must be"),
        (json!({ "ndparams": { "port": "1" } }), "ndparams: unknown parameter \"port\""),
        (json!({ "diskparams": { "lvm": {} } }), "diskparams: unknown disk template"),
        (
            json!({ "ipolicy": { "disk-templates": ["plain"] } }),
            "not enabled on the cluster: plain",
        ),
    ] {
        let (code, text) = Fixture::new().check_error(modify("default", fields));
        assert!(code == FaultCode::WrongInput && text.contains(expected), "{text}");
    }
}
