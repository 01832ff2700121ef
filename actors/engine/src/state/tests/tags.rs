//! Tests of tag changes.

use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::tags::{TAGS_MAX, TagOwner};

use super::sample::{Log, group, instance, instance_id, instance_name, node_id};

fn tags(object: TagOwner, add: &[&str], remove: &[&str]) -> ConfigDelta {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    ConfigDelta::Tags { object, add: texts(add), remove: texts(remove) }
}

fn with_instance() -> Log {
    let mut log = Log::new();
    log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(instance(1)))]);
    log
}

// covers: S197 S199 S201
#[test]
fn tag_changes_apply_to_every_object_kind_and_bump_the_serial() {
    let mut log = with_instance();
    let tags_and_serial = |log: &Log, object| match object {
        TagOwner::Cluster => {
            let cluster = log.state.cluster.as_ref().expect("there");
            (cluster.tags.clone(), cluster.serial.0)
        }
        TagOwner::Node(uuid) => {
            (log.state.nodes[&uuid].tags.clone(), log.state.nodes[&uuid].serial.0)
        }
        TagOwner::Network(uuid) => {
            (log.state.networks[&uuid].tags.clone(), log.state.networks[&uuid].serial.0)
        }
        TagOwner::Nodegroup(uuid) => {
            (log.state.groups[&uuid].tags.clone(), log.state.groups[&uuid].serial.0)
        }
        TagOwner::Instance(uuid) => {
            (log.state.instances[&uuid].tags.clone(), log.state.instances[&uuid].serial.0)
        }
    };
    for object in [
        TagOwner::Cluster,
        TagOwner::Node(node_id(2)),
        TagOwner::Nodegroup(group().uuid),
        TagOwner::Instance(instance_id(1)),
    ] {
        let (_, before) = tags_and_serial(&log, object);
        log.apply_config(vec![tags(object, &["b", "a", "c"], &[])]);
        assert_eq!(
            tags_and_serial(&log, object),
            (vec!["a".into(), "b".into(), "c".into()], before + 1)
        );
        log.apply_config(vec![tags(object, &[], &["b", "never:there"])]);
        assert_eq!(tags_and_serial(&log, object), (vec!["a".into(), "c".into()], before + 2));
    }
}

// covers: S198
#[test]
fn too_many_tags_are_rejected() {
    let mut log = with_instance();
    let many: Vec<String> = (0..TAGS_MAX).map(|n| format!("t{n}")).collect();
    let object = TagOwner::Instance(instance_id(1));
    log.apply_config(vec![ConfigDelta::Tags { object, add: many, remove: Vec::new() }]);
    let fault = log.assert_rejected(log.config_command(vec![tags(object, &["one:more"], &[])]));
    assert_eq!(fault.code, FaultCode::InvalidTag);
    let instance = log.state.instance_by_name(&instance_name(1)).expect("there");
    assert_eq!(instance.tags.len(), TAGS_MAX);
}

#[test]
fn unknown_objects_cannot_be_tagged() {
    let mut log = Log::new();
    for object in [TagOwner::Node(node_id(99)), TagOwner::Instance(instance_id(1))] {
        let fault = log.assert_rejected(log.config_command(vec![tags(object, &["a"], &[])]));
        assert_eq!(fault.code, FaultCode::UnknownEntity);
    }
}
