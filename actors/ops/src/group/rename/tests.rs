//! Tests of OP_GROUP_RENAME.

use gantry_model::errors::FaultCode;
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupRename;
use serde_json::json;

use crate::fixture::Fixture;
use crate::samples::rename_group;

fn parse_name(name: &str) -> GroupName {
    GroupName::new(name).expect("valid")
}

// covers: O55
#[test]
fn renaming_changes_only_the_name_and_the_serial() {
    let mut fixture = Fixture::new();
    let before = fixture.state.find_group(&parse_name("default")).expect("the first one").clone();
    let locks = ["cluster/BGL Hold(Shared)", &format!("nodegroup/{} Hold(Exclusive)", before.uuid)];
    assert_eq!(fixture.locks(rename_group()), [locks]);
    assert_eq!(fixture.run(rename_group()), json!("rack1"));
    let after = fixture.state.groups[&before.uuid].clone();
    assert_eq!((after.name.as_str(), after.serial), ("rack1", before.serial.next()));
    assert!(fixture.state.nodes.values().all(|node| node.group == after.uuid));
}

// covers: O55 C208
#[test]
fn a_group_may_be_named_by_its_id() {
    let mut fixture = Fixture::new();
    let uuid = *fixture.state.groups.keys().next().expect("there is one");
    fixture.run(GroupRename { group_name: parse_name(&uuid.to_string()), ..rename_group() });
    assert_eq!(fixture.state.groups[&uuid].name, parse_name("rack1"));
}

// covers: O55
#[test]
fn errors_name_the_invalid_field() {
    let fixture = Fixture::new();
    let unknown = GroupRename { group_name: parse_name("nosuch"), ..rename_group() };
    let text = "group_name: Node group 'nosuch' not known".to_owned();
    assert_eq!(fixture.check_error(unknown), (FaultCode::UnknownEntity, text));
    let (code, text) =
        fixture.check_error(GroupRename { new_name: parse_name("default"), ..rename_group() });
    assert_eq!(code, FaultCode::AlreadyExists);
    assert!(text.starts_with("new_name: 'default' clashes with existing node group"), "{text}");
}
