//! Tests of migrations of guests that differ from their configuration.

use gantry_model::config::{DiskTemplate, GuestSpec};
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::OpCode;
use gantry_model::params::{HvParams, ParamRef};
use gantry_model::rpc::calls::{InstanceStart, NodeCall};
use gantry_model::rpc::facts::FactQuery;
use gantry_model::rpc::report::GuestState;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps};
use crate::samples::disks::{move_live, with_kvm};
use crate::samples::firewall::with_rule_sets;
use crate::samples::model::{modify, op, with_movable};
use crate::samples::{migrate, with_mirrored};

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

#[test]
fn a_live_move_needs_a_guest_that_has_all_disks() {
    let added = json!({ "disks": [["add", { "size": 1024 }]] });
    let text = reconfigured(with_kvm(DiskTemplate::File), added).check_error(move_live()).1;
    assert!(text.contains("it does not have its local disk 1 yet"), "{text}");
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
