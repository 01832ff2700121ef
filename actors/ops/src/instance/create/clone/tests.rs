//! Tests of OP_INSTANCE_CLONE.

use gantry_engine::jobs::NextStep;
use gantry_model::config::DiskTemplate::{Drbd, Ext, File, Plain};
use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::LockName;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::{CallOutcome, CallWithAnswer, DiskClone, NodeCall};
use gantry_model::rpc::facts::Fact;
use gantry_model::units::MiB;
use serde_json::json;

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::disks::{clone_op, with_drbd, with_kvm, with_lvm, with_snapshot, with_stopped};
use crate::samples::firewall::with_rule_sets;
use crate::samples::images::{install, with_image};
use crate::samples::model::{modify, op, with_network, with_nics};
use crate::samples::{create, shutdown};

fn find<'a>(fixture: &'a Fixture, name: &str) -> &'a Instance {
    let mut instances = fixture.state.instances.values();
    instances.find(|instance| instance.name.as_str() == name).expect("it exists")
}

/// Runs the opcode like a job, with `result_of` as the nodes. Returns the names of the steps, and
/// the fault that ends the opcode. Nothing is rolled back.
fn run_with(
    fixture: &mut Fixture,
    op: &OpCode,
    result_of: impl Fn(&Step) -> StepResult,
) -> (Vec<String>, Option<Fault>) {
    let plan = fixture.check(op).expect("not refused");
    let mut done: Vec<StepRecord> = Vec::new();
    let fault = loop {
        let step = match crate::next(op, &plan, &done) {
            Ok(NextStep::Step(step)) => *step,
            Ok(NextStep::Finish(_)) => break None,
            Err(fault) => break Some(fault),
        };
        let result = result_of(&step);
        let fatal = match &result {
            StepResult::Done(_) => fixture.execute(&step.action).err(),
            StepResult::Failed(fault) => (!step.may_fail).then(|| fault.clone()),
        };
        done.push(StepRecord { step, result: Some(result), undone: None });
        if fatal.is_some() {
            break fatal;
        }
    };
    assert_eq!(crate::replay(op, &plan, &done), Ok(()));
    (done.into_iter().map(|record| record.step.name).collect(), fault)
}

fn fail_steps(prefixes: &'static [&'static str]) -> impl Fn(&Step) -> StepResult {
    move |step: &Step| {
        if prefixes.iter().any(|prefix| step.name.starts_with(prefix)) {
            StepResult::Failed(Fault::new(FaultCode::EnvironmentError, "broken"))
        } else {
            StepResult::Done(CallOutcome::default())
        }
    }
}

#[test]
fn a_clone_is_stopped_and_has_the_settings_of_its_source() {
    let mut fixture = with_kvm(File);
    let before = find(&fixture, "web1").clone();
    fixture.run(clone_op(json!({})));
    let source = find(&fixture, "web1");
    let clone = find(&fixture, "web2");
    assert_eq!(clone.admin_state, AdminState::Down);
    assert_eq!(clone.primary, source.primary);
    assert_eq!(clone.hvparams, source.hvparams);
    assert_eq!(clone.osparams, source.osparams);
    assert_eq!(clone.disks[0].size, source.disks[0].size);
    assert_ne!(clone.disks[0].location, source.disks[0].location);
    assert_ne!(clone.network_port, source.network_port);
    assert_eq!(source.disks, before.disks);
    assert!(source.snapshots.is_empty() && clone.snapshots.is_empty());
}

#[test]
fn a_clone_gets_new_addresses_in_the_same_network() {
    let mut fixture = with_network(Fixture::new());
    let mut source = with_nics(create(), json!([{ "network": "net1", "ip": "pool" }]));
    source.start = false;
    fixture.run(source);
    fixture.seed += 1;
    fixture.run(clone_op(json!({})));
    let old = &find(&fixture, "web1").nics[0];
    let new = &find(&fixture, "web2").nics[0];
    assert_eq!(new.network, old.network);
    assert_ne!(new.mac, old.mac);
    assert!(new.ip.is_some() && new.ip != old.ip, "{new:?}");
}

#[test]
fn a_clone_has_the_firewall_and_the_address_families_of_its_source() {
    for (ip6, has_ip6) in [("pool", true), ("none", false)] {
        let mut fixture = with_rule_sets();
        let subnet = json!({ "network_name": "net1", "network6": "2001:db8::/64" });
        fixture.run(op("NETWORK_SET_PARAMS", subnet));
        fixture.run(modify(json!({ "nics": [[0, { "ip6": ip6, "antispoof": "mac" }]] })));
        fixture.seed += 1;
        fixture.run(clone_op(json!({})));
        let old = &find(&fixture, "web1").nics[0];
        let new = &find(&fixture, "web2").nics[0];
        assert_eq!(new.firewall, old.firewall);
        assert_eq!(new.ip6.is_some(), has_ip6);
        assert!(new.addresses().all(|ip| old.addresses().all(|other| other != ip)), "{new:?}");
    }
}

/// `web1` has a routed interface with a firewall, and one in a network.
fn with_routed_source() -> Fixture {
    let mut fixture = with_network(Fixture::new());
    fixture.run(op("FIREWALL_ADD", json!({ "name": "web" })));
    let nics = json!([
        { "mode": "routed", "link": "100", "ip": "203.0.113.6", "antispoof": "ip",
          "firewall": "web" },
        { "network": "net1", "ip": "pool" },
    ]);
    let mut source = with_nics(create(), nics);
    source.start = false;
    fixture.run(source);
    fixture.seed += 1;
    fixture
}

#[test]
fn a_routed_clone_without_an_address_is_told_how_to_get_one() {
    let (_, message) = with_routed_source().check_error(clone_op(json!({})));
    assert!(message.ends_with("add --net 0:ip=ADDRESS"), "{message}");
}

#[test]
fn a_requested_interface_changes_only_the_keys_that_it_names() {
    let mut fixture = with_routed_source();
    fixture.run(clone_op(json!({ "nics": [{ "ip": "203.0.113.7" }] })));
    let old = &find(&fixture, "web1").nics;
    let new = &find(&fixture, "web2").nics;
    assert_eq!(new[0].ip, "203.0.113.7".parse().ok());
    assert_eq!(new[0].nicparams, old[0].nicparams);
    assert_eq!(new[0].firewall, old[0].firewall);
    assert_eq!(new[1].network, old[1].network);
}

#[test]
fn an_address_in_the_network_of_the_source_has_no_lock_to_keep() {
    let op = clone_op(json!({ "nics": [{ "ip": "203.0.113.7" }, { "ip": "10.0.0.5" }] }));
    let steps = all_steps(&op, &with_routed_source().check(&op).expect("not refused"));
    let kept: Vec<_> = steps.into_iter().filter_map(|step| step.keeps).flatten().collect();
    for (ip, is_kept) in [("203.0.113.7", true), ("10.0.0.5", false)] {
        let lock = LockName::address(ip.parse().expect("an address"));
        assert_eq!(kept.iter().any(|(name, _)| *name == lock), is_kept, "{ip}");
    }
}

#[test]
fn a_clone_can_have_more_interfaces_than_its_source_or_none() {
    for (nics, n_nics) in [(json!([{ "ip": "203.0.113.7" }, {}, {}]), 3), (json!([]), 0)] {
        let mut fixture = with_routed_source();
        fixture.run(clone_op(json!({ "nics": nics })));
        assert_eq!(find(&fixture, "web2").nics.len(), n_nics);
    }
}

#[test]
fn a_clone_keeps_the_settings_except_protection_and_scheduled_snapshots() {
    let mut fixture = with_kvm(File);
    let kept = json!({ "notes": "shop", "start_order": "3", "limit_disk_read": "1M" });
    let mut settings = kept.clone();
    settings["protected"] = json!("yes");
    settings["snapshot_schedule"] = json!("@daily");
    fixture.run(modify(json!({ "settings": settings })));
    fixture.run(clone_op(json!({})));
    assert_eq!(json!(find(&fixture, "web2").settings.rows()), kept);
}

#[test]
fn a_disk_that_shares_its_blocks_is_not_copied() {
    for is_shared in [true, false] {
        let answer = |_: &Step| StepResult::Done(DiskClone::outcome(is_shared));
        let (names, fault) = run_with(&mut with_stopped(File), &clone_op(json!({})), answer);
        assert_eq!(fault, None);
        assert_eq!(names.iter().any(|name| name.starts_with("copy")), !is_shared, "{names:?}");
    }
}

#[test]
fn a_clone_on_another_node_fetches_the_snapshot() {
    let op =
        clone_op(json!({ "snapshot_name": "old", "pnode": "node3", "disk_template": "plain" }));
    let mut fixture = with_snapshot();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let fetches_on_node3 = |step: &Step| match &step.action {
        StepAction::Call { node, call } => {
            *node == node_id(3) && matches!(call.as_ref(), NodeCall::DiskFetch(_))
        }
        _ => false,
    };
    assert!(steps.iter().any(fetches_on_node3));
    fixture.run(op);
    assert_eq!(find(&fixture, "web2").disk_template, Plain);
    assert_eq!(find(&fixture, "web1").snapshots.len(), 1);
}

#[test]
fn a_disk_that_is_newer_than_the_snapshot_is_left_out() {
    let mut fixture = with_snapshot();
    fixture.run(modify(json!({ "disks": [["add", -1, { "size": 1024 }]] })));
    fixture.seed += 1;
    fixture.run(clone_op(json!({ "snapshot_name": "old" })));
    assert_eq!(find(&fixture, "web2").disks.len(), 1);
}

#[test]
fn a_failed_copy_removes_the_snapshot_and_adds_no_instance() {
    let failures: [&[&str]; 3] = [&["take snapshot"], &["share"], &["copy disk 0"]];
    for failing in failures {
        let mut fixture = with_kvm(File);
        let (names, fault) = run_with(&mut fixture, &clone_op(json!({})), fail_steps(failing));
        assert_eq!(fault.expect("it fails").message, "broken");
        assert!(names.iter().any(|name| name.starts_with("remove snapshot")), "{names:?}");
        assert_eq!(fixture.state.instances.len(), 1);
        assert!(find(&fixture, "web1").snapshots.is_empty());
    }
}

#[test]
fn a_snapshot_that_cannot_be_removed_stays_listed() {
    let mut fixture = with_kvm(File);
    let failing = fail_steps(&["copy disk 0", "remove snapshot"]);
    let (_, fault) = run_with(&mut fixture, &clone_op(json!({})), failing);
    assert!(fault.is_some());
    assert!(find(&fixture, "web1").snapshots[0].name.starts_with("clone-"));
}

#[test]
fn the_tpm_is_copied_unless_a_new_one_is_requested() {
    let mut fixture = with_kvm(Plain);
    fixture.run(shutdown());
    let disks = json!([["add", -1, { "size": 4, "name": "tpmstate" }]]);
    fixture.run(modify(json!({ "disks": disks, "hvparams": { "tpm": true } })));
    fixture.seed += 1;
    for (new_tpm, verb) in [(false, "copy"), (true, "wipe")] {
        let mut names = fixture.step_names(clone_op(json!({ "new_tpm": new_tpm })));
        names.retain(|name| name.contains("disk 1 from offset"));
        assert!(!names.is_empty() && names.iter().all(|name| name.starts_with(verb)), "{names:?}");
    }
}

#[test]
fn a_guest_whose_disks_cannot_be_captured_must_be_stopped() {
    let fixture = Fixture { seed: 8, ..Fixture::with_running() };
    let (code, message) = fixture.check_error(clone_op(json!({})));
    assert_eq!(code, FaultCode::WrongState);
    assert!(message.ends_with("shut it down first"), "{message}");
}

#[test]
fn a_clone_is_checked_like_a_creation() {
    let mut fixture = with_stopped(File);
    fixture.change_node(3, |node| node.drained = true);
    let (_, message) = fixture.check_error(clone_op(json!({ "pnode": "node3" })));
    assert_eq!(message, "Cannot use drained primary node 'node3'");

    fixture.change_cluster(|cluster| cluster.policy.disk_templates = vec![File]);
    fixture.check_error(clone_op(json!({ "disk_template": "plain" })));
    fixture.run(clone_op(json!({ "disk_template": "plain", "ignore_ipolicy": true })));
    fixture.seed += 1;
    assert_eq!(fixture.check_error(clone_op(json!({}))).0, FaultCode::AlreadyExists);
}

#[test]
fn a_started_clone_of_a_cloud_image_is_a_new_machine_for_cloud_init() {
    let mut fixture = with_network(with_image(Fixture::new()));
    fixture.run(with_nics(install(), json!([{ "network": "net1", "ip": "pool" }])));
    fixture.run(shutdown());
    fixture.seed += 1;
    let op = clone_op(json!({ "start": true }));
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let action = &steps.last().expect("it has steps").action;
    let StepAction::Call { call, .. } = action else { panic!("{action:?}") };
    let NodeCall::InstanceStart(start) = call.as_ref() else { panic!("{call:?}") };
    let spec = &start.spec;
    let source = find(&fixture, "web1");
    assert!(spec.cloud_init.is_some());
    assert_eq!(spec.name.as_str(), "web2");
    assert_ne!(
        spec.machine.identity.effective_cloud_init_id(spec.instance),
        source.machine.identity.effective_cloud_init_id(source.uuid)
    );
    assert!(spec.nics[0].ip.is_some() && spec.nics[0].ip != source.nics[0].ip);
    fixture.run(op);
    assert_eq!(find(&fixture, "web2").admin_state, AdminState::Up);
}

#[test]
fn a_clone_that_could_not_start_is_refused_only_if_it_is_to_start() {
    let mut full = with_stopped(File);
    full.info.memory_free = MiB(0);
    let mut unable = with_stopped(File);
    unable.can_run = Fact::No { reason: "there is no bridge".into() };
    for (fixture, reason) in [(full, "not enough memory"), (unable, "there is no bridge")] {
        let (_, message) = fixture.check_error(clone_op(json!({ "start": true })));
        assert!(message.contains(reason), "{message}");
        fixture.check(&clone_op(json!({}))).expect("not refused");
    }
}

#[test]
fn an_allocator_finds_another_node_than_the_drained_one_of_the_source() {
    let mut fixture = with_stopped(File);
    fixture.change_node(2, |node| node.drained = true);
    fixture.check_error(clone_op(json!({})));
    let op = clone_op(json!({ "iallocator": "." }));
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let fetches = |step: &Step| match &step.action {
        StepAction::Call { call, .. } => matches!(call.as_ref(), NodeCall::DiskFetch(_)),
        _ => false,
    };
    assert!(steps.iter().any(fetches));
    fixture.run(op);
    assert_ne!(find(&fixture, "web2").primary, node_id(2));
}

#[test]
fn a_running_guest_on_drbd_is_captured_only_from_a_replica_that_is_in_sync() {
    let mut fixture = with_drbd();
    fixture.in_sync = false;
    let (_, message) = fixture.check_error(clone_op(json!({})));
    assert!(message.contains("disk 0 is not up to date"), "{message}");

    fixture.in_sync = true;
    let names = fixture.step_names(clone_op(json!({})));
    let order = ["take snapshots", "open disk 0", "copy disk 0", "close disk 0", "add instance"];
    let positions = order.map(|prefix| names.iter().position(|name| name.starts_with(prefix)));
    assert!(positions[0].is_some() && positions.is_sorted(), "{names:?}");
    fixture.run(clone_op(json!({})));
    let clone = find(&fixture, "web2");
    assert_eq!((clone.disk_template, clone.secondary), (Drbd, Some(node_id(3))));
}

#[test]
fn a_clone_on_ext_has_the_provider_of_its_source_and_a_volume_of_its_own() {
    let mut fixture = with_lvm();
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(Ext);
        cluster.policy.disk_templates.push(Ext);
    });
    let mut source = create();
    source.disk_template = Ext;
    source.disks.truncate(1);
    source.disks[0].ext_params =
        [("provider".into(), "san".into()), ("tier".into(), "fast".into())].into();
    fixture.run(source);
    fixture.seed += 1;
    let (_, message) = fixture.check_error(clone_op(json!({})));
    assert!(message.contains("provider san has no snapshot script"), "{message}");

    fixture.run(shutdown());
    fixture.run(clone_op(json!({})));
    let old = &find(&fixture, "web1").disks[0].location;
    let new = &find(&fixture, "web2").disks[0].location;
    assert_eq!(new.provider_options(), old.provider_options());
    assert_ne!(new, old);
}
