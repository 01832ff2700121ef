//! Tests of the comparison of two states.

use gantry_model::config::AdminState;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::tags::TagOwner;
use serde_json::{Value, json};

use super::sample::{Log, instance, instance_id, node, node_id};
use crate::state::ClusterState;

fn diff(before: &ClusterState, log: &Log) -> Vec<(String, String, Value, Value)> {
    let changes = before.differences(&log.state).expect("objects can be encoded");
    changes
        .into_iter()
        .map(|change| (change.object.to_string(), change.field, change.before, change.after))
        .collect()
}

#[test]
fn a_state_does_not_differ_from_itself() {
    let log = Log::new();
    assert_eq!(diff(&log.state.clone(), &log), []);
}

#[test]
fn bookkeeping_fields_are_not_reported() {
    let mut log = Log::new();
    log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(instance(1)))]);
    let before = log.state.clone();
    let change = InstanceChange::AdminState(AdminState::Up);
    let instance = instance_id(1);
    log.apply_config(vec![ConfigDelta::InstanceChange { instance, expected: None, change }]);
    let expected = ("instance web1", "admin_state", json!("down"), json!("up"));
    let expected = (expected.0.to_owned(), expected.1.to_owned(), expected.2, expected.3);
    assert_eq!(diff(&before, &log), [expected]);
}

#[test]
fn added_and_removed_objects_are_reported_whole() {
    let mut log = Log::new();
    let before = log.state.clone();
    log.apply_config(vec![ConfigDelta::NodeAdd(Box::new(node(7)))]);
    let added = diff(&before, &log);
    assert_eq!((added[0].0.as_str(), added[0].1.as_str()), ("node node7", ""));
    assert_eq!((&added[0].2, added[0].3["name"].as_str()), (&Value::Null, Some("node7")));
    let before = log.state.clone();
    log.apply_config(vec![ConfigDelta::NodeRemove { node: node_id(7) }]);
    assert_eq!(diff(&before, &log)[0].3, Value::Null);
}

#[test]
fn cluster_changes_are_reported_by_field() {
    let mut log = Log::new();
    let before = log.state.clone();
    let object = TagOwner::Cluster;
    let add = vec!["a".to_owned()];
    log.apply_config(vec![ConfigDelta::Tags { object, add, remove: Vec::new() }]);
    let expected = ("the cluster".to_owned(), "tags".to_owned(), json!([]), json!(["a"]));
    assert_eq!(diff(&before, &log), [expected]);
}
