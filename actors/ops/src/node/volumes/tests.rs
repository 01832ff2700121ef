//! Tests of the opcodes on the storage of nodes.

use std::collections::BTreeMap;

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{
    NodeModifyStorage, NodeQueryStorage, NodeQueryvols, OpCode, RepairNodeStorage,
};
use gantry_model::rpc::facts::Fact;
use gantry_model::storage_units::{StorageKind, StorageUnit, VolumeReport};
use gantry_model::units::MiB;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps, node_id, node_name, run_to_end};
use crate::samples::{create, repair_storage, with_volumes};

fn volume(device: &str, name: &str, partial: bool) -> VolumeReport {
    let device = device.into();
    let group = "vg0".into();
    let name = name.into();
    VolumeReport { device, group, name, size: MiB(4), partial }
}

fn result(fixture: &Fixture, op: impl Into<OpCode>) -> Value {
    let op = op.into();
    let plan = fixture.check(&op).expect("not refused");
    run_to_end(&op, &plan).1
}

// covers: O23 C117
#[test]
fn volumes_are_listed_with_their_instances() {
    let mut fixture = with_volumes();
    let mut op = create();
    op.disk_template = gantry_model::config::DiskTemplate::Plain;
    fixture.run(op);
    let name = fixture.instance().disks[0].location.id()[1].1.to_owned();
    let volumes = vec![volume("/dev/sdc", "other", false), volume("/dev/sdb", &name, false)];
    fixture.fact_override = Some(Fact::Volumes(volumes));
    let fields = ["node", "phys", "vg", "name", "size", "instance"].map(str::to_owned).to_vec();
    let on_node2 = NodeQueryvols { output_fields: fields.clone(), nodes: vec![node_name(2)] };
    let rows = json!([
        ["node2", "/dev/sdb", "vg0", name, "4", "web1"],
        ["node2", "/dev/sdc", "vg0", "other", "4", "-"],
    ]);
    assert_eq!(result(&fixture, on_node2), rows);
    let on_all_nodes = NodeQueryvols { output_fields: vec!["node".into()], nodes: vec![] };
    assert_eq!(result(&fixture, on_all_nodes).as_array().map(Vec::len), Some(6));
    let unknown = NodeQueryvols { output_fields: vec!["x".into()], nodes: vec![] };
    let fault = crate::check_arguments(&unknown.into()).expect_err("no such column");
    assert_eq!(fault.message, "Unknown output fields selected: x");
}

// covers: O24 C118 S155 S156
#[test]
fn storage_type_defaults_to_that_of_the_default_disk_template() {
    let mut fixture = Fixture::new();
    let unit = |name: &str| StorageUnit {
        name: name.into(),
        size: MiB(9),
        used: MiB(4),
        free: MiB(5),
        allocatable: true,
    };
    fixture.fact_override = Some(Fact::StorageUnits(vec![unit("b"), unit("a")]));
    let op = |storage_type, name: Option<&str>| NodeQueryStorage {
        output_fields: ["type", "name", "free", "allocatable"].map(str::to_owned).to_vec(),
        storage_type,
        nodes: vec![node_name(2)],
        name: name.map(str::to_owned),
    };
    let rows = json!([["file", "a", 5, true], ["file", "b", 5, true]]);
    assert_eq!(result(&fixture, op(None, None)), rows);
    let rows = json!([["lvm-pv", "b", 5, true]]);
    assert_eq!(result(&fixture, op(Some(StorageKind::LvmPv), Some("b"))), rows);
    fixture.fact_override = None;
    fixture.change_cluster(|cluster| cluster.enabled_disk_templates.clear());
    let (_, text) = fixture.check_error(op(None, None));
    assert!(
        text.ends_with(
            "name one of these types: file, sharedfile, lvm-pv, lvm-vg, rados, gluster, zfs, san"
        ),
        "{text}"
    );
}

#[test]
fn unreachable_node_causes_a_warning() {
    let mut fixture = Fixture::new();
    fixture.unreachable.insert(node_id(2));
    let op = NodeQueryvols { output_fields: vec!["node".into()], nodes: vec![] }.into();
    let plan = fixture.check(&op).expect("not refused");
    let messages: Vec<String> =
        all_steps(&op, &plan).into_iter().filter_map(|step| step.log_message).collect();
    assert_eq!(messages, [" - WARNING: Can't get storage data from node node2: no route"]);
}

// covers: O26 C120 S157
#[test]
fn repair_that_would_lose_volumes_names_them_and_requires_ignore_consistency() {
    let mut fixture = Fixture::new();
    let lost = vec![
        volume("", "lost", true),
        volume("/dev/sdb", "lost", true),
        VolumeReport { group: "vg1".into(), ..volume("", "elsewhere", true) },
        volume("/dev/sdb", "whole", false),
    ];
    fixture.fact_override = Some(Fact::Volumes(lost));
    let (code, text) = fixture.check_error(repair_storage());
    assert_eq!(code, FaultCode::WrongState);
    let expected = "these volumes have data on a missing device and would be removed: vg0/lost.";
    assert!(text.starts_with(expected), "{text}");
    fixture.run(RepairNodeStorage { ignore_consistency: true, ..repair_storage() });
    assert!(fixture.nodes.repaired["vg0"]);
    fixture.fact_override = Some(Fact::Volumes(vec![volume("/dev/sdb", "whole", false)]));
    fixture.run(RepairNodeStorage { ignore_consistency: true, ..repair_storage() });
    assert!(!fixture.nodes.repaired["vg0"], "there is nothing to lose");
}

// covers: O25 C119 S157 S158
#[test]
fn only_devices_can_be_changed_and_only_groups_repaired() {
    let error_message = |op: OpCode| crate::check_arguments(&op).expect_err("accepted").message;
    let modify = |storage_type, name: &str, change: &str| NodeModifyStorage {
        node_name: node_name(2),
        storage_type,
        name: name.into(),
        changes: BTreeMap::from([(change.to_owned(), false)]),
    };
    let text = error_message(modify(StorageKind::LvmVg, "/dev/sdb", "allocatable").into());
    assert!(text.starts_with("storage units of type 'lvm-vg' cannot be modified"), "{text}");
    let text = error_message(modify(StorageKind::LvmPv, "/dev/sdb", "size").into());
    assert_eq!(text, "changes: size cannot be changed, only allocatable");
    let text = error_message(modify(StorageKind::LvmPv, "sdb", "allocatable").into());
    assert_eq!(text, "name: \"sdb\" is not the path of a device");
    let repair = RepairNodeStorage { storage_type: StorageKind::File, ..repair_storage() };
    let text = error_message(repair.into());
    assert!(text.starts_with("storage units of type 'file' cannot be repaired"), "{text}");
}
