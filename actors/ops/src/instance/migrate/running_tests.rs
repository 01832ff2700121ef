//! Tests of migrations of guests that differ from their configuration.

use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::{DiskTemplate, GuestSpec};
use gantry_model::jobs::locks::LockName;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{InstanceMigrate, OpCode};
use gantry_model::params::{HvParams, ParamRef};
use gantry_model::rpc::calls::{Hotplug, InstanceHotplug, InstanceStart, NodeCall};
use gantry_model::rpc::facts::FactQuery;
use gantry_model::rpc::report::GuestState;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps, lock_stages};
use crate::samples::disks::{move_live, with_kvm};
use crate::samples::firewall::with_rule_sets;
use crate::samples::model::{connect, modify, op, with_movable};
use crate::samples::{migrate, shutdown, startup, with_mirrored};
use crate::steps::guest;

const SSH: &str = "in:accept,proto=tcp,port=22";
const WEB: &str = "in:accept,proto=tcp,port=80";

/// Modifies `web1` without changing its guest.
fn reconfigured(mut fixture: Fixture, mut fields: Value) -> Fixture {
    fixture.keep_running_spec();
    fixture.seed += 1;
    fields["hotplug"] = json!(false);
    fixture.run(modify(fields));
    fixture
}

/// Returns the spec with which the target accepts the guest.
fn accepted_spec(fixture: &Fixture, op: &OpCode) -> GuestSpec {
    let plan = fixture.check(op).expect("not refused");
    for step in all_steps(op, &plan) {
        if let StepAction::Call { call, .. } = &step.action
            && let NodeCall::InstanceAccept(accept) = call.as_ref()
        {
            return accept.spec.clone();
        }
    }
    panic!("nothing is accepted")
}

#[test]
fn the_target_is_asked_about_the_guest_as_it_runs_and_gets_that() {
    let cases = [
        (with_mirrored(), OpCode::from(migrate())),
        (with_movable(), OpCode::from(migrate())),
        (with_kvm(DiskTemplate::File), move_live()),
    ];
    for (fixture, op) in cases {
        let fixture = reconfigured(fixture, json!({ "beparams": { "vcpus": 2 } }));
        assert_eq!(accepted_spec(&fixture, &op).vcpus, 1);
        let answers = fixture.collect_facts(&op).expect("the queries can be built").answers;
        let is_asked = answers
            .iter()
            .any(|(_, query, _)| matches!(query, FactQuery::CanRun(spec) if spec.vcpus == 1));
        assert!(is_asked);
    }
}

#[test]
fn a_changed_default_does_not_reach_a_guest_that_moves_live() {
    let mut fixture = with_kvm(DiskTemplate::File);
    fixture.keep_running_spec();
    fixture.change_cluster(|cluster| cluster.hvparams.kvm.max_vcpus = 16);
    let spec = accepted_spec(&fixture, &move_live());
    assert_eq!(spec.hvparams.get("max_vcpus"), Some(ParamRef::Number(0)));
    assert_ne!(spec.disks[0].uuid, fixture.instance().disks[0].uuid, "it gets the copy");
}

#[test]
fn a_node_cannot_choose_qemu_options_for_another() {
    let mut fixture = with_kvm(DiskTemplate::File);
    fixture.change_cluster(|cluster| cluster.hvparams.kvm.kvm_extra = "-no-hpet".into());
    fixture.keep_running_spec();
    fixture.check(&move_live()).expect("the options are configured");
    fixture.change_cluster(|cluster| cluster.hvparams.kvm.kvm_extra.clear());
    let text = fixture.check_error(move_live()).1;
    assert!(text.contains("a kvm_extra that is not configured"), "{text}");
}

#[test]
fn a_guest_migrates_with_the_cd_of_its_start_and_with_no_other() {
    let with_cd = |spec: &GuestSpec, path: &str| {
        let mut spec = spec.clone();
        let HvParams::Kvm(params) = &mut spec.hvparams else { panic!("it is a KVM guest") };
        params.cdrom_image_path = path.into();
        spec
    };
    let mut fixture = with_kvm(DiskTemplate::File);
    fixture.keep_running_spec();
    let spec = with_cd(fixture.running_spec.as_ref().expect("it was kept"), "/a.iso");
    let start = InstanceStart { spec: spec.clone(), paused: false };
    fixture.state.record_grants(&NodeCall::from(start));
    fixture.running_spec = Some(spec.clone());
    let accepted = accepted_spec(&fixture, &move_live());
    assert_eq!(accepted.hvparams.get("cdrom_image_path"), Some(ParamRef::Text("/a.iso")));

    fixture.running_spec = Some(with_cd(&spec, "/etc/shadow"));
    let text = fixture.check_error(move_live()).1;
    assert!(text.contains("a cdrom_image_path that is not configured"), "{text}");
}

#[test]
fn a_removed_nic_migrates_with_its_last_rules_even_if_their_set_is_gone() {
    let mut fixture = with_rule_sets();
    fixture.keep_running_spec();
    let spec = fixture.running_spec.clone().expect("it was kept");
    fixture.state.record_grants(&NodeCall::from(InstanceStart { spec, paused: false }));
    let fixture = reconfigured(fixture, json!({ "nics": [[0, { "firewall": "web" }]] }));
    let last = fixture.state.firewall_of(&fixture.instance().nics[0]).expect("it has rules");
    let mut fixture = reconfigured(fixture, json!({ "nics": [["remove", 0, {}]] }));
    fixture.run(op("FIREWALL_REMOVE", json!({ "name": "web" })));
    assert_eq!(accepted_spec(&fixture, &OpCode::from(migrate())).nics[0].firewall, last);
}

fn set_firewall(network: &str, rule_sets: &[&str]) -> OpCode {
    op("NETWORK_SET_FIREWALL", json!({ "network_name": network, "rule_sets": rule_sets }))
}

/// `web1` has the set `ssh` and runs in `net1`, which has `web`. The network `lan` has no set.
fn in_filtered_network() -> Fixture {
    let mut fixture = with_rule_sets();
    fixture.seed += 1;
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "lan" })));
    fixture.run(connect("lan", "default", "br2"));
    fixture.run(set_firewall("net1", &["web"]));
    fixture.keep_running_spec();
    let spec = fixture.running_spec.clone().expect("it was kept");
    fixture.state.record_grants(&NodeCall::from(InstanceStart { spec, paused: false }));
    fixture
}

fn move_to_lan() -> Value {
    json!({ "hotplug": false, "nics": [[0, { "network": "lan", "ip": "none" }]] })
}

fn with_pending_network() -> Fixture {
    reconfigured(in_filtered_network(), move_to_lan())
}

/// Returns the rules of each firewall update that `op` sends.
fn sent_rules(fixture: &Fixture, op: &OpCode) -> Value {
    let mut rules = Vec::new();
    for step in all_steps(op, &fixture.check(op).expect("not refused")) {
        if let StepAction::Call { call, .. } = &step.action
            && let NodeCall::NodeFirewall(call) = call.as_ref()
        {
            rules.extend(call.updates.iter().map(|update| update.firewall.rules.clone()));
        }
    }
    json!(rules)
}

fn migrated_rules(fixture: &Fixture) -> Value {
    json!(accepted_spec(fixture, &OpCode::from(migrate())).nics[0].firewall.rules)
}

#[test]
fn a_pending_network_does_not_change_the_firewall_even_in_a_migration() {
    assert_eq!(sent_rules(&in_filtered_network(), &modify(move_to_lan())), json!([]));
    let spec = accepted_spec(&with_pending_network(), &OpCode::from(migrate()));
    assert_eq!(json!(spec.nics[0].firewall.rules), json!([SSH, WEB]));
    assert_eq!(spec.nics[0].firewall.antispoof, Some(AntiSpoof::Ip));
}

#[test]
fn a_guest_follows_the_rules_of_its_former_network_and_not_of_the_pending_one() {
    let fixture = with_pending_network();
    let replace = op("FIREWALL_SET_PARAMS", json!({ "name": "web", "rules": ["out:drop"] }));
    for (change, expected) in [
        (replace, json!([[SSH, "out:drop"]])),
        (set_firewall("net1", &[]), json!([[SSH]])),
        (set_firewall("lan", &["ssh"]), json!([[SSH, WEB]])),
    ] {
        assert_eq!(sent_rules(&fixture, &change), expected);
        let stages = lock_stages(&change, &fixture.state).expect("locks can be named");
        let lock = LockName::instance(&fixture.instance().name);
        assert!(stages.iter().flat_map(|stage| &stage.changes).any(|(name, _)| *name == lock));
    }
}

#[test]
fn further_changes_of_a_nic_keep_the_rules_of_its_former_network() {
    for change in [
        json!([0, { "network": "none" }]),
        json!([0, { "network": "net1", "ip": "pool" }]),
        json!(["remove", 0, {}]),
    ] {
        let fixture = reconfigured(with_pending_network(), json!({ "nics": [change] }));
        assert_eq!(migrated_rules(&fixture), json!([SSH, WEB]), "{change}");
    }
}

#[test]
fn a_guest_keeps_the_last_rules_of_a_removed_network() {
    let mut fixture = with_pending_network();
    let connection = json!({ "network_name": "net1", "group_name": "default" });
    fixture.run(op("NETWORK_DISCONNECT", connection));
    fixture.run(op("NETWORK_REMOVE", json!({ "network_name": "net1" })));
    fixture.run(op("FIREWALL_REMOVE", json!({ "name": "web" })));
    assert_eq!(migrated_rules(&fixture), json!([SSH, WEB]));
}

#[test]
fn a_start_or_a_hotplug_ends_the_rules_of_the_former_network() {
    let fixture = with_pending_network();
    let instance = fixture.instance();
    let spec = guest::spec(&fixture.state, instance, instance.run_epoch.next()).expect("valid");
    let nic = spec.nics[0].clone();
    let change = Hotplug::AddNic { nic, index: 0, variables: [].into(), stored: None };
    let plug =
        InstanceHotplug { instance: instance.uuid, hypervisor: instance.hypervisor(), change };
    for call in [NodeCall::from(plug), NodeCall::from(InstanceStart { spec, paused: false })] {
        let mut fixture = fixture.clone();
        fixture.state.record_grants(&call);
        assert_eq!(sent_rules(&fixture, &set_firewall("net1", &[])), json!([]));
        assert_eq!(sent_rules(&fixture, &set_firewall("lan", &["ssh"])), json!([[SSH, SSH]]));
    }
}

#[test]
fn a_live_move_needs_a_guest_that_has_all_disks() {
    let added = json!({ "disks": [["add", { "size": 1024 }]] });
    let text = reconfigured(with_kvm(DiskTemplate::File), added).check_error(move_live()).1;
    assert!(text.contains("it does not have its local disk 1 yet"), "{text}");
}

#[test]
fn a_live_copy_of_a_tpm_is_refused_in_the_prerequisites() {
    let mut fixture = with_kvm(DiskTemplate::Plain);
    fixture.run(shutdown());
    let disks = json!([["add", -1, { "size": 4, "name": "tpmstate" }]]);
    fixture.run(modify(json!({ "disks": disks, "hvparams": { "tpm": true } })));
    fixture.seed += 1;
    fixture.run(startup());
    for op in [move_live(), modify(json!({ "disk_template": "file" }))] {
        let text = fixture.check_error(op).1;
        assert!(text.contains("the state of a TPM cannot be copied"), "{text}");
    }
}

#[test]
fn an_evacuation_and_verify_refuse_what_the_migration_refuses() {
    let mut fixture = with_mirrored();
    fixture.nodes.guests.values_mut().for_each(|guest| guest.state = GuestState::IoError);
    let reason = "it is paused after a disk error";
    let evacuate = op("NODE_EVACUATE", json!({ "node_name": "node2", "mode": "primary-only" }));
    for op in [OpCode::from(migrate()), evacuate] {
        let text = fixture.check_error(op).1;
        assert!(text.contains(reason), "{text}");
    }
    let verify = op("CLUSTER_VERIFY_GROUP", json!({ "group_name": "default" }));
    let steps = all_steps(&verify, &fixture.check(&verify).expect("it is never refused"));
    let report = steps[0].log_message.as_deref().expect("it reports");
    assert!(report.contains(reason), "{report}");
}

/// Executes `op` until the target has accepted the guest, and returns those steps.
fn run_until_accepted(fixture: &mut Fixture, op: &OpCode) -> Vec<Step> {
    let mut steps = all_steps(op, &fixture.check(op).expect("not refused"));
    let accept = steps.iter().position(|step| step.name.starts_with("accept instance"));
    steps.truncate(accept.expect("the target accepts the guest") + 1);
    for step in &steps {
        fixture.execute(&step.action).expect("it succeeds");
    }
    steps
}

fn is_cleanup_advised(fixture: &Fixture) -> bool {
    let verify = op("CLUSTER_VERIFY_CONFIG", json!({}));
    let steps = all_steps(&verify, &fixture.check(&verify).expect("it is never refused"));
    steps[0].log_message.as_deref().expect("it reports").contains("migrate --cleanup")
}

#[test]
fn a_rolled_back_migration_needs_no_cleanup_and_keeps_its_epoch_reserved() {
    let cases =
        [(with_mirrored(), OpCode::from(migrate())), (with_kvm(DiskTemplate::File), move_live())];
    for (mut fixture, op) in cases {
        let steps = run_until_accepted(&mut fixture, &op);
        let reserved = fixture.instance().last_epoch();
        assert!(is_cleanup_advised(&fixture));
        for undo in steps.iter().rev().filter_map(|step| step.undo.as_ref()) {
            fixture.execute(undo).expect("it can be rolled back");
        }
        assert!(!is_cleanup_advised(&fixture));
        assert!(fixture.state.next_epoch(fixture.instance()) > reserved);
    }
}

#[test]
fn a_cleanup_that_keeps_the_guest_on_its_node_ends_the_migration() {
    let mut fixture = with_mirrored();
    run_until_accepted(&mut fixture, &OpCode::from(migrate()));
    fixture.run(InstanceMigrate { cleanup: true, ..migrate() });
    assert!(!is_cleanup_advised(&fixture));
}
