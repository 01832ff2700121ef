//! Tests of OP_TAGS_SET.

use gantry_model::errors::FaultCode;
use gantry_model::names::{GroupName, InstanceName};
use gantry_model::opcodes::TagsSet;
use gantry_model::tags::{TAGS_MAX, TagObject};

use crate::fixture::{Fixture, node_name, web1};
use crate::samples::set_tags;

fn add_tags_to(object: TagObject) -> TagsSet {
    TagsSet { object, tags: vec!["b".into(), "a".into()] }
}

fn default_group() -> TagObject {
    TagObject::Nodegroup(GroupName::new("default").expect("valid"))
}

// covers: O64 L1 L2 L3 L4
#[test]
fn locks_the_tagged_object() {
    let fixture = Fixture::with_instance();
    let bgl = "cluster/BGL Hold(Shared)";
    assert_eq!(fixture.locks(add_tags_to(TagObject::Cluster)), [[bgl]]);
    let node = add_tags_to(TagObject::Node(node_name(2)));
    assert_eq!(fixture.locks(node), [[bgl, "node/node2 Hold(Exclusive)"]]);
    let instance = add_tags_to(TagObject::Instance(web1()));
    assert_eq!(fixture.locks(instance), [[bgl, "instance/web1 Hold(Exclusive)"]]);
    let group = fixture.locks(add_tags_to(default_group()));
    assert!(group[0][1].starts_with("nodegroup/"), "{group:?}");
}

// covers: O64 S199
#[test]
fn tags_are_added_to_existing_tags() {
    let mut fixture = Fixture::with_instance();
    fixture.run(TagsSet { tags: vec!["z".into()], ..set_tags() });
    fixture.run(add_tags_to(TagObject::Instance(web1())));
    assert_eq!(fixture.instance().tags, ["a", "b", "z"]);
    for object in [TagObject::Cluster, TagObject::Node(node_name(2)), default_group()] {
        fixture.run(add_tags_to(object));
    }
    assert_eq!(fixture.state.cluster.as_ref().expect("there").tags, ["a", "b"]);
    assert_eq!(fixture.state.node_by_name(&node_name(2)).expect("there").tags, ["a", "b"]);
}

// covers: S198
#[test]
fn invalid_tag_is_rejected_at_submission() {
    let arguments = |tags: Vec<String>| {
        let fault =
            crate::check_arguments(&TagsSet { tags, ..set_tags() }.into()).expect_err("refused");
        (fault.code, fault.message)
    };
    assert_eq!(arguments(vec!["a b".into()]).0, FaultCode::InvalidTag);
    assert_eq!(arguments(vec!["a".repeat(129)]).0, FaultCode::InvalidTag);
}

// covers: S198
#[test]
fn one_tag_too_many_is_refused() {
    let mut fixture = Fixture::with_instance();
    let tags = (0..TAGS_MAX).map(|number| format!("t{number}")).collect();
    fixture.run(TagsSet { tags, ..set_tags() });
    let one_more = TagsSet { tags: vec!["one:more".into()], ..set_tags() };
    assert_eq!(fixture.check_error(one_more).0, FaultCode::InvalidTag);
}

#[test]
fn error_names_an_unknown_object() {
    let unknown = add_tags_to(TagObject::Instance(InstanceName::new("web9").expect("valid")));
    let error = Fixture::new().check_error(unknown);
    assert_eq!(error, (FaultCode::UnknownEntity, "Instance 'web9' not known".into()));
}
