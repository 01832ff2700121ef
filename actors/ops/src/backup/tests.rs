//! Tests of how exports and imports are planned. `tests/e2e/backup.rs` moves real data.

use gantry_model::config::description::StoredDescription;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::StepAction;
use gantry_model::rpc::calls::{NodeCall, NodeExport};
use gantry_model::units::MiB;
use serde_json::json;

use crate::fixture::{Fixture, all_steps};
use crate::samples::backups::{backup_of, with_repository};
use crate::samples::disks::with_drbd;
use crate::samples::exports::{
    export, import, mark_and_offer, prepare, preview, remote_import, with_export, with_kvm,
    with_offline, with_running, with_zeroing_image, zeroing_export,
};
use crate::samples::model::op;

fn step_names(fixture: &Fixture, op: &gantry_model::opcodes::OpCode) -> Vec<String> {
    all_steps(op, &fixture.check(op).expect("accepted")).into_iter().map(|step| step.name).collect()
}

fn position_of(steps: &[String], name: &str) -> usize {
    steps
        .iter()
        .position(|step| step.starts_with(name))
        .unwrap_or_else(|| panic!("{name}: {steps:?}"))
}

// covers: D122 S74
#[test]
fn a_guest_is_down_only_until_its_disks_are_captured() {
    let names = step_names(&with_drbd(), &export(json!({})));
    let order = ["stop", "take snapshots", "restart", "export disk 0", "remove the snap", "finish"];
    assert!(order.map(|name| position_of(&names, name)).is_sorted(), "{names:?}");
    let live = step_names(&with_drbd(), &export(json!({ "shutdown": false })));
    assert!(!live.iter().any(|step| step.contains("instance")), "{live:?}");
}

#[test]
fn a_replica_that_is_out_of_sync_is_not_captured() {
    let fixture = Fixture { in_sync: false, ..with_drbd() };
    let error = fixture.check(&export(json!({}))).expect_err("its volume is old");
    assert!(error.message.contains("not up to date"), "{error}");
    let names = step_names(&fixture, &export(json!({ "long_sleep": true })));
    assert!(position_of(&names, "finish") < position_of(&names, "restart"), "{names:?}");
}

#[test]
fn an_instance_is_removed_only_after_its_export_is_settled() {
    let fixture = with_running();
    let op = export(json!({ "remove_instance": true }));
    let planned = all_steps(&op, &fixture.check(&op).expect("accepted"));
    let settled = planned.iter().position(|step| step.settles).expect("one settles");
    assert!(
        planned[..settled]
            .iter()
            .all(|step| !step.name.contains("remove") && !step.name.contains("mark"))
    );
    assert!(planned.last().is_some_and(|step| step.name.starts_with("remove instance")));
}

// covers: S77
#[test]
fn an_import_recreates_the_same_instance() {
    let before = with_running();
    let mut fixture = with_export();
    fixture.run(import(json!({ "identify_defaults": true })));
    let summary = |fixture: &Fixture| {
        let instance = fixture.state.instances.values().next().expect("one").clone();
        let cluster = fixture.state.cluster.clone().expect("there");
        let disks: Vec<_> =
            instance.disks.iter().map(|disk| (disk.size, disk.mode, disk.name.clone())).collect();
        let nics: Vec<_> = instance.nics.iter().map(|nic| (nic.mac, nic.ip)).collect();
        let params = (
            instance.hvparams.apply_to(&cluster.hvparams),
            instance.beparams.apply_to(&cluster.beparams),
        );
        (disks, nics, params, instance.os.clone(), instance.tags.clone())
    };
    assert_eq!(summary(&fixture), summary(&before));
    assert!(
        fixture.state.instances.values().all(|new| new.osparams.is_empty()),
        "os-image is dropped"
    );
    assert!(fixture.state.addresses.is_empty(), "no reservation is left");
}

#[test]
fn an_import_locks_only_its_instance_and_its_export_while_it_copies() {
    let op = import(json!({}));
    let planned = all_steps(&op, &with_export().check(&op).expect("accepted"));
    let before = planned.iter().take_while(|step| !step.name.starts_with("import disk"));
    let instance_lock = (LockName::instance(&crate::fixture::web1()), LockMode::Exclusive);
    let kept = before.filter_map(|step| step.keeps.clone()).last();
    let export_lock = (LockName::export("web1"), LockMode::Shared);
    assert_eq!(kept, Some(vec![(LockName::bgl(), LockMode::Shared), instance_lock, export_lock]));
}

#[test]
fn an_export_is_removed_after_the_registration_and_has_no_other_reader() {
    let op = import(json!({ "remove_export": true }));
    let planned = all_steps(&op, &with_export().check(&op).expect("accepted"));
    let position = |name| planned.iter().position(|step| step.name == name).expect(name);
    let registration = position("add instance web1");
    assert_eq!(position("remove the export"), registration + 1);
    let kept = planned[registration].keeps.as_ref().expect("it releases locks");
    assert!(kept.contains(&(LockName::export("web1"), LockMode::Exclusive)), "{kept:?}");
}

#[test]
fn the_address_of_a_running_import_is_not_given_to_another_instance() {
    let mut fixture = with_export();
    let op = import(json!({}));
    let planned = all_steps(&op, &fixture.check(&op).expect("accepted"));
    for step in planned.iter().take_while(|step| !step.name.starts_with("import disk")) {
        fixture.execute(&step.action).expect("done");
    }
    let other = json!({ "instance_name": "web2", "mode": "create", "no_install": true,
        "disk_template": "diskless", "nics": [{ "ip": "192.0.2.7" }] });
    let error = fixture.check(&import(other)).expect_err("it is reserved");
    assert!(error.message.contains("being imported"), "{error}");
}

#[test]
fn the_error_for_an_invalid_config_names_the_key() {
    for (section, key, value) in [
        ("export", "version", "1"),
        ("instance", "disk0_size", "big"),
        ("instance", "disk0_dump", ""),
        ("instance", "disk1_size", ""),
        ("instance", "disk_count", "99"),
        ("instance", "hypervisor", "bhyve"),
        ("backend", "vcpus", "many"),
    ] {
        let mut fixture = with_export();
        fixture.nodes.exports.values_mut().for_each(|config| config.set(section, key, value));
        let error = fixture.check(&import(json!({}))).expect_err(key);
        assert!(error.message.contains(key), "{error}");
    }
}

fn error_message(fixture: &Fixture, op: &gantry_model::opcodes::OpCode) -> String {
    fixture.check(op).expect_err("refused").message
}

#[test]
fn the_disks_of_an_instance_that_may_be_moving_are_not_restored() {
    let restore = op("BACKUP_RESTORE_DISKS", json!({ "instance_name": "web1", "disks": [0] }));
    assert!(error_message(&with_repository(with_offline()), &restore).contains("marked offline"));
}

#[test]
fn the_preview_of_a_running_instance_offers_no_disk_and_changes_no_replica() {
    let planned = all_steps(&preview(), &with_drbd().check(&preview()).expect("accepted"));
    let [StepAction::Call { call, .. }] =
        &planned.iter().map(|step| step.action.clone()).collect::<Vec<_>>()[..]
    else {
        panic!("{planned:?}")
    };
    assert!(matches!(&**call,
        NodeCall::NodeExport(NodeExport::OfferCrossCluster { disks, .. }) if disks.is_empty()));
}

#[test]
fn a_guest_is_not_stopped_for_a_zeroing_image_that_is_missing() {
    let mut fixture = with_zeroing_image();
    fixture.node_without_images =
        fixture.state.instances.values().next().map(|instance| instance.primary);
    assert!(error_message(&fixture, &zeroing_export()).contains("there is no image"));
}

/// Returns a fixture with a whole-disk export of OS `tiny`, whose only NIC is for the metadata
/// service.
fn with_metadata_export() -> Fixture {
    let mut fixture = with_export();
    for config in fixture.nodes.exports.values_mut() {
        config.set("instance", "nic0_name", "ganeti:communication:web1");
        config.set("export", "os_label", "tiny");
    }
    fixture
}

#[test]
fn an_export_cannot_give_its_guest_the_metadata_service() {
    let mut fixture = with_metadata_export();
    fixture.run(import(json!({})));
    assert!(fixture.state.instances.values().all(|instance| instance.nics.is_empty()));
}

#[test]
fn the_first_start_after_an_import_of_whole_disks_knows_the_os() {
    let op = import(json!({ "instance_communication": true }));
    let planned = all_steps(&op, &with_metadata_export().check(&op).expect("accepted"));
    let metadata = planned.iter().find_map(|step| match &step.action {
        StepAction::Call { call, .. } => match &**call {
            NodeCall::InstanceStart(start) => start.spec.metadata.clone(),
            _ => None,
        },
        _ => None,
    });
    assert_eq!(metadata.expect("it has the service").os, "tiny");
}

#[test]
fn a_live_restore_needs_a_disk() {
    let live = json!({
        "mode": "restore", "live": true, "hypervisor": "kvm", "disk_template": "diskless",
    });
    assert!(error_message(&with_repository(with_kvm()), &import(live)).contains("no disks"));
}

#[test]
fn kvm_refuses_a_read_only_disk_before_it_is_created() {
    let mut fixture = with_export();
    fixture.change_cluster(|cluster| {
        cluster.enabled_hypervisors.push(gantry_model::params::HypervisorKind::Kvm);
    });
    fixture
        .nodes
        .exports
        .values_mut()
        .for_each(|config| config.set("instance", "disk1_mode", "ro"));
    let op = import(json!({ "hypervisor": "kvm", "start": false }));
    assert!(error_message(&fixture, &op).contains("mode of disk 1"));
}

#[test]
fn a_move_is_refused_if_it_would_lose_a_disk() {
    let records = json!({ "disk_template": "fake-mirrored", "snode": "node2" });
    for fields in [json!({ "disk_template": "diskless" }), records] {
        let text = error_message(&with_export(), &remote_import(fields));
        assert!(text.contains("would lose disks"), "{text}");
    }
}

#[test]
fn a_move_cannot_claim_an_instance_that_is_marked_offline() {
    assert!(error_message(&with_offline(), &mark_and_offer()).contains("marked offline, not down"));
}

#[test]
fn a_move_neither_releases_nor_removes_an_instance_that_has_changed() {
    let fixture = with_offline();
    let serial = fixture.state.instances.values().next().expect("one").serial.0 - 1;
    let remove = op("INSTANCE_REMOVE", json!({ "instance_name": "web1", "serial": serial }));
    for op in [prepare(json!({ "mark": true, "serial": serial })), remove] {
        assert!(error_message(&fixture, &op).contains("has changed"));
    }
}

#[test]
fn a_scheduled_prune_runs_only_while_the_repository_has_a_schedule() {
    let mut fixture = with_repository(Fixture::new());
    let prune = |scheduled: bool| op("BACKUP_PRUNE", json!({ "scheduled": scheduled }));
    for (schedule, runs) in [("@daily", true), ("none", false)] {
        fixture.run(op("REPOSITORY_SET", json!({ "name": "main", "schedule": schedule })));
        assert_eq!(!step_names(&fixture, &prune(true)).is_empty(), runs);
        assert!(!step_names(&fixture, &prune(false)).is_empty());
    }
}

/// The repository's only backup is that of `web1`, with one text of its description replaced.
fn with_edited_backup(old: &str, new: &str) -> Fixture {
    let mut backup = backup_of(&with_running());
    assert!(backup.description.json.contains(old), "{}", backup.description.json);
    backup.description.json = backup.description.json.replace(old, new);
    Fixture { backup: Some(backup), ..with_repository(Fixture::new()) }
}

#[test]
fn a_backup_with_a_newer_description_is_refused() {
    let fixture = with_edited_backup(r#""version":1"#, r#""version":2"#);
    let fault = fixture.check(&import(json!({ "mode": "restore" }))).expect_err("it is newer");
    assert!(fault.one_line().contains("its description has version 2"), "{fault}");
}

#[test]
fn a_forged_backup_cannot_choose_a_volume() {
    let mut fixture = with_edited_backup(r#"{"size":"#, r#"{"adopt":"root","vg":"host","size":"#);
    let names = step_names(&fixture, &import(json!({ "mode": "restore" })));
    assert!(names.iter().all(|name| !name.contains("adopt")), "{names:?}");
    fixture.run(import(json!({ "mode": "restore" })));
    assert_ne!(fixture.instance().disks[0].location.pool(), "host");
}

#[test]
fn a_forged_backup_without_an_os_cannot_bring_parameters_for_scripts() {
    let mut backup = backup_of(&with_running());
    let mut description = backup.description.read().expect("valid");
    description.os.clear();
    description.osparams.insert("mirror".to_owned(), "http://mirror.example/".to_owned());
    backup.description = StoredDescription::new(description).expect("encodes");
    let fixture = Fixture { backup: Some(backup), ..with_repository(Fixture::new()) };
    let text = error_message(&fixture, &import(json!({ "mode": "restore" })));
    assert!(text.contains("-O mirror="), "{text}");
}

#[test]
fn a_restored_disk_is_as_large_as_the_guest_saw_it() {
    let mut backup = backup_of(&with_running());
    let rounded = MiB(with_running().instance().disks[0].size.0 + 4);
    backup.disk_sizes = vec![rounded];
    let mut fixture = Fixture { backup: Some(backup), ..with_repository(Fixture::new()) };
    fixture.run(import(json!({ "mode": "restore" })));
    assert_eq!(fixture.instance().disks[0].size, rounded);
}
