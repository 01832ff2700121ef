//! Tests of an instance's settings: what protection refuses, and what an export keeps.

use gantry_model::config::DiskTemplate;
use gantry_model::config::exports::ExportConfig;
use gantry_model::opcodes::{InstanceCreate, InstanceRemove, OpCode};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::Fact;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps};
use crate::samples::backups::with_repository;
use crate::samples::disks::{convert, snapshot_op, with_snapshot, with_stopped};
use crate::samples::exports::{export, import, with_kvm, with_running};
use crate::samples::model::{modify, op};
use crate::samples::{diskless, remove};

fn set(settings: Value) -> OpCode {
    let mut fields = json!({});
    fields["settings"] = settings;
    modify(fields)
}

#[test]
fn nothing_destroys_the_data_of_a_protected_instance() {
    let mut fixture = with_repository(with_snapshot());
    fixture.run(set(json!({ "protected": true })));
    let on_web1 = |name: &str| op(name, json!({ "instance_name": "web1" }));
    let destructive: [OpCode; 9] = [
        remove().into(),
        InstanceRemove { ignore_failures: true, ..remove() }.into(),
        on_web1("INSTANCE_REINSTALL"),
        on_web1("INSTANCE_RECREATE_DISKS"),
        on_web1("BACKUP_RESTORE_DISKS"),
        snapshot_op("REVERT", "old"),
        export(json!({ "remove_instance": true })),
        modify(json!({ "disks": [["detach", 0, {}]], "force": true })),
        modify(json!({ "disks": [["remove", 0, {}]], "settings": { "protected": false } })),
    ];
    for op in destructive {
        let summary = op.summary();
        let (_, message) = fixture.check_error(op);
        assert!(message.contains("web1 is protected"), "{summary}: {message}");
    }
    fixture.run(set(json!({ "protected": false })));
    fixture.run(remove());
}

#[test]
fn a_protected_instance_can_be_converted() {
    let mut fixture = with_stopped(DiskTemplate::File);
    fixture.run(set(json!({ "protected": true })));
    fixture.check(&convert(DiskTemplate::Plain)).expect("the data is copied");
}

#[test]
fn a_setting_that_would_be_ignored_is_refused() {
    let schedule = || set(json!({ "snapshot_schedule": "@daily" }));
    let fake = with_stopped(DiskTemplate::FakeMirrored);
    assert!(fake.check_error(schedule()).1.contains("snapshot_schedule must be none"));
    assert!(fake.check_error(set(json!({ "start_delay": 5 }))).1.contains("start_order"));
    let mut file = with_stopped(DiskTemplate::File);
    file.run(schedule());
    file.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(DiskTemplate::Gluster);
        cluster.policy.disk_templates.push(DiskTemplate::Gluster);
    });
    let (_, message) = file.check_error(convert(DiskTemplate::Gluster));
    assert!(message.contains("snapshot_schedule must be none"), "{message}");
}

#[test]
fn a_xen_guest_cannot_have_a_snapshot_schedule() {
    let obstacle =
        super::find_obstacle("snapshot_schedule", DiskTemplate::File, HypervisorKind::XenPvm);
    assert!(obstacle.is_some_and(|reason| reason.contains("running guest")));
}

fn create_stopped(limit: &str) -> InstanceCreate {
    let settings = Some([(limit, "1M")].into_iter().collect());
    InstanceCreate { hypervisor: Some(HypervisorKind::Kvm), start: false, settings, ..diskless() }
}

#[test]
fn disk_limits_and_scsi_passthrough_exclude_each_other_even_with_force() {
    let passthrough = json!({ "disk_type": "scsi-block" });
    let assert_refused = |fixture: &Fixture, change: OpCode| {
        let (_, message) = fixture.check_error(change);
        assert!(message.contains("scsi-block bypasses disk limits"), "{message}");
    };
    let mut fixture = with_kvm();
    let hvparams = serde_json::from_value(passthrough.clone()).expect("parameters");
    let both = InstanceCreate { hvparams, ..create_stopped("limit_disk_read") };
    assert_refused(&fixture, both.into());

    fixture.run(create_stopped("limit_disk_read"));
    assert_refused(&fixture, modify(json!({ "hvparams": passthrough, "force": true })));
    let unlimited = json!({ "limit_disk_read": "none" });
    fixture.run(modify(json!({ "hvparams": passthrough, "settings": unlimited })));
    let limited = json!({ "limit_disk_write_iops": "100" });
    assert_refused(&fixture, modify(json!({ "settings": limited, "force": true })));
}

#[test]
fn the_node_checks_the_network_limits_of_an_instance_that_is_not_started() {
    let mut fixture = with_kvm();
    fixture.can_run = Fact::No { reason: "the guest has user mode networking".to_owned() };
    let (_, message) = fixture.check_error(create_stopped("limit_net_in"));
    assert!(message.contains("user mode networking"), "{message}");
    fixture.run(create_stopped("limit_disk_read"));
}

#[test]
fn new_limits_reach_a_running_guest_unless_hotplug_is_off() {
    let fixture = Fixture::with_running();
    let limit = json!({ "limit_net_in": "1M" });
    let step = "set the guest's rate limits".to_owned();
    assert!(fixture.step_names(set(limit.clone())).contains(&step));
    let later = modify(json!({ "settings": limit, "hotplug": false }));
    assert!(!fixture.step_names(later.clone()).contains(&step));
    let changes = json!([["limit_net_in", "1M"], ["needs_restart", "limits"]]);
    assert_eq!(Fixture::with_running().run(later), changes);
}

#[test]
fn an_import_keeps_the_settings_that_it_does_not_override() {
    let mut fixture = with_running();
    let notes = " none \n\n[os]\n# 50% ";
    fixture.run(set(json!({ "notes": notes, "start_order": 3, "snapshot_schedule": "@daily" })));
    let mut expected = fixture.instance().settings.clone();
    fixture.run(export(json!({ "remove_instance": true })));
    for config in fixture.nodes.exports.values_mut() {
        **config = ExportConfig::parse(&config.to_text()).expect("its own text");
    }
    fixture.seed += 1;
    fixture.run(import(json!({ "settings": { "start_order": 4 } })));
    expected.start.order = Some(4);
    assert_eq!(fixture.instance().settings, expected);
}

#[test]
fn limits_are_applied_before_they_are_stored_and_can_be_rolled_back() {
    let op = set(json!({ "limit_net_out": "1M" }));
    let steps = all_steps(&op, &Fixture::with_running().check(&op).expect("accepted"));
    let position = |name: &str| steps.iter().position(|step| step.name.contains(name)).expect(name);
    assert!(position("rate limits") < position("modify instance"));
    assert!(steps[position("rate limits")].undo.is_some());
}
