//! Tests of OP_GROUP_RENAME.

use gantry_model::errors::FaultCode;
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupRename;
use serde_json::json;

use crate::rig::Rig;
use crate::samples::rename_group;

fn named(name: &str) -> GroupName {
    GroupName::new(name).expect("valid")
}

// covers: O55
#[test]
fn a_group_has_its_new_name_and_nothing_else_of_it_changes() {
    let mut rig = Rig::new();
    let before = rig.state.find_group(&named("default")).expect("the first one").clone();
    let locks = ["cluster/BGL Hold(Shared)", &format!("nodegroup/{} Hold(Exclusive)", before.uuid)];
    assert_eq!(rig.locks(rename_group()), [locks]);
    assert_eq!(rig.run(rename_group()), json!("rack1"));
    let now = rig.state.groups[&before.uuid].clone();
    assert_eq!((now.name.as_str(), now.serial), ("rack1", before.serial.next()));
    assert!(rig.state.nodes.values().all(|node| node.group == now.uuid));
}

// covers: O55 C208
#[test]
fn a_group_may_be_named_by_its_id() {
    let mut rig = Rig::new();
    let uuid = *rig.state.groups.keys().next().expect("there is one");
    rig.run(GroupRename { group_name: named(&uuid.to_string()), ..rename_group() });
    assert_eq!(rig.state.groups[&uuid].name, named("rack1"));
}

// covers: O55
#[test]
fn what_does_not_fit_is_refused_by_the_name_of_its_field() {
    let rig = Rig::new();
    let unknown = GroupRename { group_name: named("nosuch"), ..rename_group() };
    let text = "group_name: Node group 'nosuch' not known".to_owned();
    assert_eq!(rig.refusal(unknown), (FaultCode::UnknownEntity, text));
    let (code, text) = rig.refusal(GroupRename { new_name: named("default"), ..rename_group() });
    assert_eq!(code, FaultCode::AlreadyExists);
    assert!(text.starts_with("new_name: 'default' clashes with existing node group"), "{text}");
}
