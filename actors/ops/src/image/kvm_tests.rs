//! Tests of ISOs, profiles and the firmware of templates, which all need KVM guests.

use gantry_model::config::Instance;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::{InstanceCreate, OpCode};
use gantry_model::params::{
    BootDevice, Firmware, GuestProfile, HvParams, HypervisorKind, KvmParams, ParamRef,
};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::facts::FactQuery;
use gantry_model::verify::HealthReport;
use serde_json::{Value, json};

use crate::fixture::{FakeNodes, Fixture, all_steps, node_id};
use crate::samples::images::with_image;
use crate::samples::model::{modify, op};
use crate::samples::{create, create_mirrored, failover, migrate, without_nodes};

fn kvm_cluster() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors = vec![HypervisorKind::Kvm]);
    fixture.info.hypervisors.push((HypervisorKind::Kvm, "kvm".into()));
    fixture
}

fn add_iso() -> OpCode {
    op("IMAGE_ADD", json!({ "image_name": "netinst", "source": "/srv/netinst.iso" }))
}

fn with_iso() -> Fixture {
    let mut fixture = kvm_cluster();
    fixture.run(add_iso());
    fixture.seed += 1;
    fixture
}

fn with_hvparams(hvparams: Value) -> InstanceCreate {
    InstanceCreate { hvparams: serde_json::from_value(hvparams).expect("scalars"), ..create() }
}

/// Completes the opcode as the master does when it is submitted.
fn submitted(fixture: &Fixture, create: InstanceCreate) -> OpCode {
    let mut op = create.into();
    crate::add_firmware_disks(&mut op, &fixture.state);
    op
}

fn kvm_params(fixture: &Fixture, instance: &Instance) -> KvmParams {
    let cluster = fixture.state.cluster.as_ref().expect("there is one");
    let HvParams::Kvm(params) = cluster.hvparams_of(instance) else { panic!("not kvm") };
    *params
}

/// Returns the parameters with which the last step of the opcode starts the guest.
fn started_params(fixture: &Fixture, op: &OpCode) -> KvmParams {
    let steps = all_steps(op, &fixture.check(op).expect("accepted"));
    let Some(StepAction::Call { call, .. }) = steps.last().map(|step| &step.action) else {
        panic!("the last step is a call")
    };
    let NodeCall::InstanceStart(start) = call.as_ref() else { panic!("it starts the guest") };
    let HvParams::Kvm(params) = start.spec.hvparams.clone() else { panic!("not kvm") };
    *params
}

#[test]
fn an_iso_is_copied_to_all_nodes_and_later_to_one_that_was_down() {
    let mut fixture = kvm_cluster();
    fixture.unreachable.insert(node_id(3));
    fixture.run(add_iso());
    assert_eq!(fixture.state.images()[0].nodes, [node_id(1), node_id(2)].into());
    fixture.unreachable.clear();
    fixture.run(op("IMAGE_COPY", json!({ "image_name": "netinst" })));
    assert_eq!(fixture.state.images()[0].nodes.len(), 3);
}

/// Returns a cluster with an ISO that these nodes lack.
fn with_iso_missing_on(numbers: &[u8]) -> Fixture {
    let mut fixture = with_iso();
    fixture.change_cluster(|cluster| {
        for number in numbers {
            cluster.images[0].nodes.remove(&node_id(*number));
        }
    });
    fixture
}

#[test]
fn a_new_instance_is_placed_on_a_node_that_has_its_iso() {
    for (lacking, expected) in [([1, 2], 3), ([1, 3], 2)] {
        let mut fixture = with_iso_missing_on(&lacking);
        fixture.run(without_nodes(with_hvparams(json!({ "cdrom_image_path": "image:netinst" }))));
        assert_eq!(fixture.instance().primary, node_id(expected));
    }
}

#[test]
fn only_a_failover_from_a_dead_node_goes_without_a_missing_iso() {
    let mut fixture = with_iso_missing_on(&[3]);
    let hvparams = with_hvparams(json!({ "cdrom_image_path": "image:netinst" })).hvparams;
    fixture.run(InstanceCreate { hvparams, ..create_mirrored() });
    let op = OpCode::from(failover());
    assert!(started_params(&fixture, &op).cdrom_image_path.starts_with("image:netinst@"));
    fixture.nodes.lose_power(node_id(2));
    fixture.unreachable.insert(node_id(2));
    fixture.change_node(2, |node| node.offline = true);
    assert_eq!(started_params(&fixture, &op).cdrom_image_path, "empty");
}

/// Returns a cluster in which `web1` runs with the ISO on node 2, and these nodes lack it.
fn with_cd_missing_on(numbers: &[u8], instance: InstanceCreate) -> Fixture {
    let mut fixture = with_iso();
    let hvparams = with_hvparams(json!({ "cdrom_image_path": "image:netinst" })).hvparams;
    fixture.run(InstanceCreate { hvparams, ..instance });
    fixture.seed += 1;
    fixture.change_cluster(|cluster| {
        for number in numbers {
            cluster.images[0].nodes.remove(&node_id(*number));
        }
    });
    fixture
}

/// Asserts that the opcode gives the node a copy of the ISO before it touches the guest, and that
/// it does not ask the node about the ISO that is still missing.
fn assert_fetches(mut fixture: Fixture, op: OpCode, number: u8) {
    for (_, query, _) in fixture.collect_facts(&op).expect("valid").answers {
        if let FactQuery::CanRun(spec) = query {
            assert_eq!(spec.hvparams.get("cdrom_image_path"), Some(ParamRef::Text("empty")));
        }
    }
    let names = fixture.step_names(op.clone());
    let verbs = ["stop instance", "start instance", "accept instance", "change the CD"];
    let first_use = names.iter().position(|name| verbs.iter().any(|verb| name.starts_with(verb)));
    let earlier = &names[..first_use.expect("it touches the guest")];
    assert!(earlier.contains(&"get image netinst".to_owned()), "{names:?}");
    fixture.run(op);
    assert!(fixture.state.images()[0].nodes.contains(&node_id(number)));
}

#[test]
fn a_failover_and_a_migration_fetch_the_iso_first() {
    for op in [OpCode::from(failover()), OpCode::from(migrate())] {
        assert_fetches(with_cd_missing_on(&[3], create_mirrored()), op, 3);
    }
}

#[test]
fn a_move_fetches_the_iso_first() {
    for live in [false, true] {
        let fields = json!({ "instance_name": "web1", "target_node": "node3", "live": live });
        assert_fetches(with_cd_missing_on(&[3], create()), op("INSTANCE_MOVE", fields), 3);
    }
}

#[test]
fn a_start_and_an_insertion_fetch_the_iso_first() {
    let web1 = json!({ "instance_name": "web1" });
    let stopped = with_cd_missing_on(&[2], InstanceCreate { start: false, ..create() });
    assert_fetches(stopped, op("INSTANCE_STARTUP", web1), 2);
    let reboot = op("INSTANCE_REBOOT", json!({ "instance_name": "web1", "reboot_type": "hard" }));
    assert_fetches(with_cd_missing_on(&[2], create()), reboot, 2);
    let hvparams = json!({ "cdrom_image_path": "image:netinst" });
    assert_fetches(with_iso_missing_on(&[2]), with_hvparams(hvparams.clone()).into(), 2);
    let mut running = with_iso_missing_on(&[2]);
    running.run(with_hvparams(json!({ "cdrom_image_path": "empty" })));
    assert_fetches(running, modify(json!({ "hvparams": hvparams, "hotplug": true })), 2);
}

#[test]
fn a_migration_fetches_the_iso_that_only_the_running_guest_has() {
    let mut fixture = with_cd_missing_on(&[3], create_mirrored());
    eject_without_hotplug(&mut fixture);
    assert_fetches(fixture, migrate().into(), 3);
}

#[test]
fn a_guest_starts_without_an_iso_that_no_node_has() {
    let fixture = with_cd_missing_on(&[1, 2, 3], create_mirrored());
    assert_eq!(started_params(&fixture, &failover().into()).cdrom_image_path, "empty");
}

#[test]
fn an_evacuation_needs_only_an_iso_to_boot_from_and_on_any_online_node() {
    let evacuate = op("NODE_EVACUATE", json!({ "node_name": "node2", "mode": "primary-only" }));
    let mut fixture = with_cd_missing_on(&[3], create_mirrored());
    fixture.check(&evacuate).expect("the migration fetches the ISO");

    fixture.change_cluster(|cluster| cluster.hvparams.kvm.boot_order = BootDevice::Cdrom);
    fixture.nodes.lose_power(node_id(2));
    fixture.unreachable.insert(node_id(2));
    fixture.change_node(2, |node| node.offline = true);
    fixture.check(&evacuate).expect("node 1 has the ISO");
    assert!(started_params(&fixture, &failover().into()).cdrom_image_path.contains("netinst"));

    fixture.change_cluster(|cluster| cluster.images[0].nodes = [node_id(2)].into());
    for op in [evacuate, failover().into()] {
        let text = fixture.check_error(op).1;
        assert!(text.contains("all nodes that have image netinst are offline"), "{text}");
    }
}

#[test]
fn an_iso_is_not_an_os_and_a_disk_is_not_a_cd() {
    let fixture = with_image(with_iso());
    let install =
        InstanceCreate { os_type: Some("image:netinst".into()), osparams: [].into(), ..create() };
    assert!(fixture.check_error(install).1.contains("is an ISO and not an OS"));
    let insert = with_hvparams(json!({ "cdrom_image_path": "image:debian" }));
    assert!(fixture.check_error(insert).1.contains("needs an ISO"));
}

#[test]
fn an_iso_cannot_be_removed_until_it_is_ejected() {
    let mut fixture = with_iso();
    let remove = op("IMAGE_REMOVE", json!({ "image_name": "netinst" }));
    let planned_earlier = all_steps(&remove, &fixture.check(&remove).expect("unused"));
    fixture.run(with_hvparams(json!({ "cdrom2_image_path": "image:netinst" })));
    assert!(fixture.check_error(remove.clone()).1.contains("CD drive of instance web1"));
    assert!(fixture.execute(&planned_earlier[0].action).is_err());
    fixture.run(modify(json!({ "hvparams": { "cdrom2_image_path": "empty" } })));
    fixture.run(remove);
    assert!(fixture.state.images().is_empty());
}

fn remove_iso() -> OpCode {
    op("IMAGE_REMOVE", json!({ "image_name": "netinst" }))
}

/// Ejects the first CD of `web1` in the configuration only.
fn eject_without_hotplug(fixture: &mut Fixture) {
    fixture.keep_running_spec();
    fixture.run(modify(json!({ "hvparams": { "cdrom_image_path": "empty" }, "hotplug": false })));
}

#[test]
fn an_iso_cannot_be_removed_while_a_guest_still_has_it() {
    let mut fixture = with_iso();
    fixture.run(with_hvparams(json!({ "cdrom_image_path": "image:netinst" })));
    eject_without_hotplug(&mut fixture);
    let text = fixture.check_error(remove_iso()).1;
    assert!(text.contains("still in a CD drive of running instance web1"), "{text}");
    fixture.run(op("INSTANCE_SHUTDOWN", json!({ "instance_name": "web1" })));
    fixture.run(remove_iso());
}

#[test]
fn an_iso_cannot_be_removed_while_the_node_of_a_guest_is_silent() {
    let mut fixture = with_iso();
    fixture.run(create());
    fixture.unreachable.insert(node_id(2));
    let text = fixture.check_error(remove_iso()).1;
    assert!(text.contains("cannot tell whether instance web1"), "{text}");
    fixture.change_node(2, |node| node.offline = true);
    fixture.run(remove_iso());
}

#[test]
fn the_default_iso_cannot_be_removed() {
    let mut fixture = with_iso();
    fixture
        .change_cluster(|cluster| cluster.hvparams.kvm.cdrom_image_path = "image:netinst".into());
    assert!(fixture.check_error(remove_iso()).1.contains("is the default for a CD drive"));
}

#[test]
fn an_iso_that_is_removed_after_the_check_is_not_inserted() {
    let hvparams = json!({ "cdrom_image_path": "image:netinst" });
    let mut with_instance = with_iso();
    with_instance.run(InstanceCreate { start: false, ..create() });
    let insert = modify(json!({ "hvparams": hvparams }));
    let add = OpCode::from(InstanceCreate { start: false, ..with_hvparams(hvparams) });
    for (mut fixture, op) in [(with_instance, insert), (with_iso(), add)] {
        let steps = all_steps(&op, &fixture.check(&op).expect("the ISO exists"));
        fixture.run(remove_iso());
        let fault = steps.iter().find_map(|step| fixture.execute(&step.action).err());
        assert_eq!(fault.expect("refused").message, "image netinst was removed meanwhile");
    }
}

#[test]
fn a_running_guest_gets_a_cd_without_a_restart() {
    let mut fixture = with_iso();
    fixture.run(with_hvparams(json!({ "cdrom_image_path": "empty" })));
    let insert =
        modify(json!({ "hvparams": { "cdrom_image_path": "image:netinst" }, "hotplug": true }));
    assert!(fixture.step_names(insert.clone()).contains(&"change the CD in drive 1".to_owned()));
    assert_eq!(fixture.run(insert).as_array().map(Vec::len), Some(1), "no restart is reported");
}

#[test]
fn only_the_first_start_of_an_installation_boots_from_the_cd() {
    let mut fixture = with_iso();
    let install = OpCode::from(InstanceCreate {
        osparams: [].into(),
        no_install: true,
        boot_cdrom: true,
        ..with_hvparams(json!({ "cdrom_image_path": "image:netinst" }))
    });
    assert!(started_params(&fixture, &install).cdrom_boot_once);
    fixture.run(install);
    assert!(!kvm_params(&fixture, fixture.instance()).cdrom_boot_once);
}

#[test]
fn a_profile_brings_its_firmware_disks_and_yields_to_explicit_parameters() {
    for (profile, n_disks) in [(GuestProfile::Linux, 2), (GuestProfile::Windows, 4)] {
        let mut fixture = kvm_cluster();
        let explicit = with_hvparams(json!({ "use_guest_agent": false }));
        fixture.run(submitted(&fixture, InstanceCreate { profile: Some(profile), ..explicit }));
        let params = kvm_params(&fixture, fixture.instance());
        assert_eq!(fixture.instance().disks.len(), n_disks);
        assert_eq!(params.hyperv, profile == GuestProfile::Windows);
        assert!(!params.use_guest_agent);
    }
}

#[test]
fn only_the_first_start_of_a_windows_guest_insists_on_the_certificates() {
    let mut fixture = kvm_cluster();
    let windows = InstanceCreate { profile: Some(GuestProfile::Windows), ..create() };
    let windows = submitted(&fixture, windows);
    assert!(started_params(&fixture, &windows).enroll_certificates);
    fixture.run(windows);
    assert!(!kvm_params(&fixture, fixture.instance()).enroll_certificates);
}

#[test]
fn a_profile_is_refused_for_another_hypervisor() {
    let create = InstanceCreate { profile: Some(GuestProfile::Linux), ..create() };
    assert_eq!(Fixture::new().check_error(create).1, "profile needs hypervisor kvm, not fake");
}

#[test]
fn an_instance_gets_the_firmware_of_its_template() {
    let mut fixture = kvm_cluster();
    let original = with_hvparams(json!({ "firmware": "uefi", "tpm": true }));
    fixture.run(submitted(&fixture, InstanceCreate { start: false, ..original }));
    fixture.run(op("IMAGE_CAPTURE", json!({ "image_name": "base", "instance_name": "web1" })));
    fixture.run(op("INSTANCE_REMOVE", json!({ "instance_name": "web1" })));
    fixture.seed += 1;
    let copy =
        InstanceCreate { os_type: Some("image:base".into()), osparams: [].into(), ..create() };
    fixture.run(submitted(&fixture, copy));
    let params = kvm_params(&fixture, fixture.instance());
    assert_eq!((params.firmware, params.tpm), (Firmware::Uefi, true));
    assert_eq!(fixture.instance().disks.len(), 4);
}

#[test]
fn verify_asks_the_nodes_for_their_copies_of_an_iso() {
    use crate::verify::{CheckDepth, build_health_checks};
    let checks = build_health_checks(&with_iso().state, CheckDepth::Routine, &|_| true);
    let names = checks[&node_id(2)].images.iter().map(|(_, name)| name.as_str());
    assert_eq!(Vec::from_iter(names), ["netinst"]);
}

#[test]
fn verify_names_the_nodes_that_lack_a_file_which_a_start_needs() {
    let mut fixture = kvm_cluster();
    let hvparams = with_hvparams(json!({ "cdrom_image_path": "/srv/a.iso" })).hvparams;
    fixture.run(InstanceCreate { hvparams, ..create_mirrored() });
    let checks = crate::verify::build_health_checks(
        &fixture.state,
        crate::verify::CheckDepth::Routine,
        &|_| true,
    );
    assert_eq!([1, 2, 3].map(|number| checks[&node_id(number)].guest_files.len()), [0, 1, 1]);

    let report = HealthReport {
        missing_files: vec!["/srv/a.iso".to_owned()],
        ..FakeNodes::healthy_report()
    };
    fixture.nodes.health_reports.insert(node_id(3), report);
    let verify = op("CLUSTER_VERIFY_GROUP", json!({ "group_name": "default" }));
    let steps = all_steps(&verify, &fixture.check(&verify).expect("it is never refused"));
    let report = steps[0].log_message.as_deref().expect("it reports");
    assert!(report.contains("could not start on node3, where its cdrom_image_path"), "{report}");
}
