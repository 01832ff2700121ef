//! Tests of what the operations on an instance do to the machine that its guest sees.

use gantry_model::config::exports::ORIGINAL_NAME_KEY;
use gantry_model::config::exports::section::{HYPERVISOR, MACHINE};
use gantry_model::config::machine::{DeviceLabel, DiskDevice, Identity, PciAddress};
use gantry_model::config::{DiskTemplate, GuestSpec};
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::{InstanceCreate, InstanceReinstall, NicRequest, OpCode};
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::rpc::calls::{Hotplug, NodeCall};
use serde_json::json;
use uuid::Uuid;

use crate::fixture::{Fixture, all_steps};
use crate::samples::backups::with_repository;
use crate::samples::disks::{
    clone_op, convert, snapshot_op, with_lvm, with_snapshot, with_stopped,
};
use crate::samples::exports::{export, import};
use crate::samples::model::{modify, op};
use crate::samples::{create, reinstall, startup};
use crate::steps::guest;

/// Runs an opcode with a new seed, so that it derives new ids.
fn run(fixture: &mut Fixture, op: impl Into<OpCode>) {
    fixture.seed += 1;
    fixture.run(op);
}

/// `web1` is a stopped kvm instance with two disks and two NICs.
fn with_devices() -> Fixture {
    let mut fixture = with_lvm();
    fixture.info.hypervisors.push((HypervisorKind::Kvm, "7.2".into()));
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors.push(HypervisorKind::Kvm));
    let nics = vec![NicRequest::default(); 2];
    let hypervisor = Some(HypervisorKind::Kvm);
    run(&mut fixture, InstanceCreate { hypervisor, nics, start: false, ..create() });
    fixture
}

/// Like [`with_devices`], after the first disk and NIC were removed.
fn with_gaps() -> Fixture {
    let mut fixture = with_devices();
    let removal = json!([["remove", 0, {}]]);
    run(&mut fixture, modify(json!({ "disks": removal, "nics": removal })));
    fixture
}

/// What a guest sees of its machine.
#[derive(Debug, PartialEq)]
struct GuestView {
    uuid: Uuid,
    cloud_init_id: Uuid,
    serials: Vec<Option<DeviceLabel>>,
    /// Those of the disks, then those of the NICs.
    slots: Vec<PciAddress>,
}

fn spec(fixture: &Fixture, name: &str) -> GuestSpec {
    let instance = fixture.state.find_instance(name).expect("exists");
    guest::spec(&fixture.state, instance, RunEpoch(1)).expect("valid")
}

fn view(fixture: &Fixture, name: &str) -> GuestView {
    let GuestSpec { instance, machine, disks, nics, .. } = spec(fixture, name);
    let disks: Vec<_> = disks.iter().map(|disk| &machine.devices.disks[&disk.uuid]).collect();
    let nics = nics.iter().map(|nic| machine.devices.nics[&nic.uuid].attachment);
    let attachments = disks.iter().map(|disk| disk.attachment).chain(nics);
    GuestView {
        uuid: machine.identity.effective_uuid(instance),
        cloud_init_id: machine.identity.effective_cloud_init_id(instance),
        serials: disks.iter().map(|disk| disk.serial.clone()).collect(),
        slots: attachments.filter_map(|attachment| attachment.pci).collect(),
    }
}

fn identity(fixture: &Fixture) -> Identity {
    fixture.instance().machine.identity
}

fn assert_is_copy(copy: &GuestView, original: &GuestView) {
    assert_eq!(copy.slots, original.slots);
    assert_ne!(copy.uuid, original.uuid);
    assert_ne!(copy.cloud_init_id, original.cloud_init_id);
    assert_ne!(copy.serials, original.serials);
}

#[test]
fn a_clone_is_a_copy_with_the_same_slots() {
    let mut fixture = with_gaps();
    run(&mut fixture, clone_op(json!({})));
    assert_is_copy(&view(&fixture, "web2"), &view(&fixture, "web1"));
}

#[test]
fn remaining_devices_keep_their_slots_and_the_first_disk_boots() {
    let fixture = with_gaps();
    assert_eq!(view(&fixture, "web1").slots, [13, 29].map(PciAddress::Slot));
    assert!(
        spec(&fixture, "web1").machine.devices.disks.values().all(|disk| disk.attachment.boots)
    );
}

#[test]
fn a_move_a_conversion_and_a_rename_change_nothing() {
    let mut fixture = with_gaps();
    let before = view(&fixture, "web1");
    let generation = identity(&fixture).generation;
    let to_node3 = json!({ "instance_name": "web1", "target_node": "node3" });
    run(&mut fixture, op("INSTANCE_MOVE", to_node3));
    run(&mut fixture, convert(DiskTemplate::Plain));
    run(&mut fixture, op("INSTANCE_RENAME", json!({ "instance_name": "web1", "new_name": "db1" })));
    assert_eq!(view(&fixture, "db1"), before);
    assert_eq!(spec(&fixture, "db1").machine.identity.generation, generation);
}

#[test]
fn a_device_is_hotplugged_at_its_stored_address() {
    let mut fixture = with_gaps();
    run(&mut fixture, startup());
    fixture.seed += 1;
    let add = modify(json!({ "nics": [["add", {}]], "hotplug": true }));
    let steps = all_steps(&add, &fixture.check(&add).expect("accepted"));
    let plugged = steps.iter().find_map(|step| {
        let StepAction::Call { call, .. } = &step.action else { return None };
        let NodeCall::InstanceHotplug(call) = call.as_ref() else { return None };
        let Hotplug::AddNic { stored, .. } = &call.change else { return None };
        stored.as_ref()?.attachment.pci
    });
    assert_eq!(plugged, Some(PciAddress::Slot(28)));
}

/// Exports `web1` and removes it.
fn export_and_remove(fixture: &mut Fixture) {
    run(fixture, export(json!({ "remove_instance": true })));
}

#[test]
fn an_import_of_a_lost_instance_is_the_same_machine_in_a_new_generation() {
    let mut fixture = with_gaps();
    run(&mut fixture, InstanceReinstall { os_type: None, ..reinstall() });
    let before = view(&fixture, "web1");
    let generation = identity(&fixture).generation;
    export_and_remove(&mut fixture);
    run(&mut fixture, import(json!({})));
    assert_eq!(view(&fixture, "web1"), before);
    assert_ne!(identity(&fixture).generation, generation);
}

#[test]
fn an_import_under_another_name_is_a_copy_unless_it_is_told_otherwise() {
    let mut fixture = with_gaps();
    let before = view(&fixture, "web1");
    export_and_remove(&mut fixture);
    let import_as_web2 = |keep_identity: Option<bool>| {
        let mut fixture = fixture.clone();
        let fields =
            json!({ "instance_name": "web2", "src_path": "web1", "keep_identity": keep_identity });
        run(&mut fixture, import(fields));
        view(&fixture, "web2")
    };
    assert_is_copy(&import_as_web2(None), &before);
    assert_eq!(import_as_web2(Some(true)), before);
}

#[test]
fn an_export_that_an_ovf_conversion_has_renamed_is_a_copy() {
    let mut fixture = with_gaps();
    let before = view(&fixture, "web1");
    export_and_remove(&mut fixture);
    for config in fixture.nodes.exports.values_mut() {
        config.set(MACHINE, ORIGINAL_NAME_KEY, "db1");
    }
    run(&mut fixture, import(json!({})));
    assert_is_copy(&view(&fixture, "web1"), &before);
}

#[test]
fn an_import_beside_its_renamed_original_is_a_copy() {
    let mut fixture = with_gaps();
    run(&mut fixture, export(json!({})));
    run(&mut fixture, op("INSTANCE_RENAME", json!({ "instance_name": "web1", "new_name": "db1" })));
    run(&mut fixture, import(json!({ "nics": [{ "mac": "generate" }] })));
    assert_is_copy(&view(&fixture, "web1"), &view(&fixture, "db1"));
}

#[test]
fn keeping_the_identity_warns_only_beside_the_original() {
    for has_original in [true, false] {
        let mut fixture = with_gaps();
        run(&mut fixture, export(json!({ "remove_instance": !has_original })));
        fixture.seed += 1;
        let copy: OpCode = import(json!({
            "instance_name": "web2",
            "src_path": "web1",
            "keep_identity": true,
            "nics": [{ "mac": "generate" }],
        }));
        let steps = all_steps(&copy, &fixture.check(&copy).expect("accepted"));
        let log: String = steps.into_iter().filter_map(|step| step.log_message).collect();
        assert_eq!(log.contains("web1 has the same machine UUID"), has_original, "{log}");
    }
}

#[test]
fn a_disk_of_an_imported_instance_keeps_its_serial_while_it_is_detached() {
    let mut fixture = with_devices();
    export_and_remove(&mut fixture);
    run(&mut fixture, import(json!({ "start": false })));
    let before = view(&fixture, "web1");
    let uuid = fixture.instance().disks[1].uuid;
    run(&mut fixture, modify(json!({ "disks": [["detach", 1, {}]] })));
    run(&mut fixture, modify(json!({ "disks": [["attach", 1, { "uuid": uuid }]] })));
    assert_eq!(view(&fixture, "web1"), before);
}

#[test]
fn an_export_of_ganeti_gets_its_slots_and_its_cpu_model() {
    for (disk_type, slots) in [("paravirtual", vec![12, 13, 14, 15]), ("scsi-hd", vec![12, 13])] {
        let mut fixture = with_devices();
        export_and_remove(&mut fixture);
        for config in fixture.nodes.exports.values_mut() {
            config.sections.remove(MACHINE);
            config.set(HYPERVISOR, "disk_type", disk_type);
        }
        let refusal = fixture.check(&import(json!({ "keep_identity": true })));
        assert!(refusal.expect_err("it has none").message.starts_with("keep_identity"));
        run(&mut fixture, import(json!({})));
        let slots: Vec<_> = slots.into_iter().map(PciAddress::Slot).collect();
        assert_eq!(view(&fixture, "web1").slots, slots);
        let HvParams::Kvm(params) = spec(&fixture, "web1").hvparams else { panic!("not kvm") };
        assert_eq!(params.cpu_type, "qemu64");
    }
}

#[test]
fn an_import_replaces_slots_that_are_taken_or_do_not_exist() {
    for slot in [0, 11, 200] {
        let mut fixture = with_devices();
        let original = view(&fixture, "web1").slots;
        export_and_remove(&mut fixture);
        for config in fixture.nodes.exports.values_mut() {
            let text = config.get(MACHINE, "disk0").expect("it is described");
            let mut disk: DiskDevice = serde_json::from_str(text).expect("valid");
            disk.attachment.pci = Some(PciAddress::Slot(slot));
            config.set(MACHINE, "disk0", json!(disk));
        }
        run(&mut fixture, import(json!({})));
        assert_eq!(view(&fixture, "web1").slots, original, "slot {slot}");
    }
}

#[test]
fn a_revert_undoes_the_new_cloud_init_id_of_a_reinstallation() {
    let mut fixture = with_snapshot();
    let original = identity(&fixture);
    run(&mut fixture, InstanceReinstall { os_type: None, ..reinstall() });
    let reinstalled = identity(&fixture);
    assert_eq!(reinstalled.uuid, original.uuid);
    assert_ne!(reinstalled.cloud_init_id, original.cloud_init_id);
    run(&mut fixture, snapshot_op("REVERT", "old"));
    let reverted = identity(&fixture);
    assert_eq!(Identity { generation: original.generation, ..reverted }, original);
    assert!(![original.generation, reinstalled.generation].contains(&reverted.generation));
}

#[test]
fn restoring_a_disk_begins_a_new_generation() {
    let mut fixture = with_repository(with_stopped(DiskTemplate::Drbd));
    let before = identity(&fixture);
    run(&mut fixture, op("BACKUP_RESTORE_DISKS", json!({ "instance_name": "web1", "disks": [0] })));
    assert_ne!(identity(&fixture).generation, before.generation);
    assert_eq!(Identity { generation: before.generation, ..identity(&fixture) }, before);
}

#[test]
fn a_copy_has_the_same_addresses_and_its_own_identity() {
    let mut fixture = with_gaps();
    run(&mut fixture, clone_op(json!({})));
    let copy = fixture.state.find_instance("web2").expect("exists");
    let machine = &copy.machine;
    assert_eq!(machine.identity, Identity::new(machine.identity.generation.expect("it has one")));
    let disk = &machine.devices.disks[&copy.disks[0].uuid];
    assert_eq!(disk.attachment.pci, Some(PciAddress::Slot(13)));
    assert_eq!(disk.serial, Some(DeviceLabel::for_disk(copy.disks[0].uuid)));
}
