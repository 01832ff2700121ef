//! Tests of reconstructing earlier configurations from the history.

use gantry_model::config::AdminState;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::names::InstanceName;
use serde_json::json;

use super::sample::{Log, instance, instance_id, node_id};
use crate::state::{ChangeRecord, ClusterState, Command, HistoryEvent};

fn change(change: InstanceChange) -> ConfigDelta {
    ConfigDelta::InstanceChange { instance: instance_id(1), expected: None, change }
}

fn last_change(log: &mut Log) -> ChangeRecord {
    match log.emitted.pop().map(|emitted| emitted.record.event) {
        Some(HistoryEvent::Change(change)) => *change,
        other => panic!("no change: {other:?}"),
    }
}

#[test]
fn undoing_each_change_gives_the_configuration_before_it() {
    let name = InstanceName::new("other").expect("a name");
    let entries = [
        ConfigDelta::InstanceAdd(Box::new(instance(1))),
        change(InstanceChange::Rename { name, disks: Vec::new() }),
        ConfigDelta::InstanceAdd(Box::new(instance(2))),
        ConfigDelta::InstanceRemove { instance: instance_id(1) },
        ConfigDelta::NodeRemove { node: node_id(3) },
    ];
    let mut log = Log::new();
    let mut earlier = Vec::new();
    for delta in entries {
        earlier.push(log.state.clone());
        log.apply_config(vec![delta]);
    }
    let mut past = log.state.clone();
    while let Some(expected) = earlier.pop() {
        past.undo(&last_change(&mut log));
        let ClusterState { revision, history, trust, .. } = expected.clone();
        assert_eq!(ClusterState { revision, history, trust, ..past.clone() }, expected);
    }
}

#[test]
fn a_change_is_described_by_its_fields() {
    let mut log = Log::new();
    log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(instance(1)))]);
    log.apply_config(vec![change(InstanceChange::AdminState(AdminState::Offline))]);
    let last = last_change(&mut log);
    let described = log.state.describe_change(&last).expect("compared");
    let fields: Vec<_> =
        described.iter().map(|difference| (difference.field.as_str(), &difference.after)).collect();
    assert_eq!(fields, [("admin_state", &json!("offline"))]);
}

#[test]
fn a_new_master_is_a_change_and_a_new_term_of_the_same_one_is_not() {
    let mut log = Log::new();
    log.emitted.clear();
    log.take_over();
    assert_eq!(log.emitted, []);
    log.apply(Command::TakeOver { node: node_id(2) });
    assert_eq!(last_change(&mut log).master, Some(node_id(1)));
}
