//! Tests of what a cluster does and refuses during an adoption.

use gantry_engine::jobs::NextStep;
use gantry_model::config::adoption::AdoptionChange;
use gantry_model::config::adoption::GuestOwner::{self, Ganeti, Gantry};
use gantry_model::config::disks::PORT_FIRST;
use gantry_model::config::machine::Board;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{StepAction, StepRecord, StepResult};
use gantry_model::opcodes::{OpCode, RebootType};
use gantry_model::rpc::calls::{CallWithAnswer, HandoverAnswer, InstanceChangeOwner};
use gantry_model::rpc::report::GuestState;
use serde_json::json;

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::adoption::{change, hand_over, importing, on_trial};
use crate::samples::disks::replace;
use crate::samples::model::{modify, op};
use crate::samples::{create, failover, grow, migrate, reboot, shutdown};

fn hand_back() -> AdoptionChange {
    AdoptionChange::HandBack { by: "node1".parse().expect("is a name") }
}

fn is_with_ganeti(fixture: &Fixture) -> bool {
    fixture.state.is_with_ganeti(fixture.instance().uuid)
}

fn with_failed_hand_back() -> Fixture {
    let mut fixture = with_unanswered_handover(Gantry, Ganeti);
    let uuid = fixture.instance().uuid;
    fixture.nodes.guests.get_mut(&uuid).expect("it runs").state = GuestState::Moved;
    fixture
}

/// Applies what a handover records before its node call, whose answer is then lost.
fn with_unanswered_handover(from: GuestOwner, to: GuestOwner) -> Fixture {
    let mut fixture = on_trial(from);
    let op = OpCode::from(hand_over(to));
    let plan = fixture.check(&op).expect("it is allowed");
    for step in all_steps(&op, &plan) {
        let StepAction::Config(deltas) = step.action else { break };
        for delta in deltas {
            let ConfigDelta::Adoption(recorded) = delta else { panic!("unexpected {delta:?}") };
            change(&mut fixture, recorded).expect("it is on trial");
        }
    }
    fixture
}

fn startup() -> OpCode {
    op("INSTANCE_STARTUP", json!({ "instance_name": "web1" }))
}

/// Runs a start whose node finds the guest with `owner`, although it has reported it as running.
fn start_after_unanswered_handover(owner: Option<GuestOwner>) -> (Fixture, Result<(), Fault>) {
    let mut fixture = with_unanswered_handover(Gantry, Ganeti);
    let op = startup();
    let plan = fixture.check(&op).expect("it is allowed");
    let mut journal = Vec::new();
    loop {
        let step = match crate::next(&op, &plan, &journal) {
            Ok(NextStep::Step(step)) => *step,
            end => return (fixture, end.map(drop)),
        };
        fixture.execute(&step.action).expect("the step succeeds");
        let outcome = InstanceChangeOwner::outcome(HandoverAnswer::Found(owner));
        journal.push(StepRecord { step, result: Some(StepResult::Done(outcome)), undone: None });
    }
}

#[test]
fn after_an_unanswered_handover_neither_owner_has_the_guest() {
    for (from, to) in [(Ganeti, Gantry), (Gantry, Ganeti)] {
        let mut fixture = with_unanswered_handover(from, to);
        assert!(fixture.check_error(migrate()).1.contains("did not finish"));
        change(&mut fixture, AdoptionChange::Commit).unwrap_err();
        change(&mut fixture, hand_back()).unwrap_err();
    }
}

#[test]
fn verify_reports_an_unanswered_handover() {
    let fixture = with_unanswered_handover(Ganeti, Gantry);
    let verify = op("CLUSTER_VERIFY_CONFIG", json!({}));
    let steps = all_steps(&verify, &fixture.check(&verify).unwrap());
    let output = steps[0].log_message.as_deref().unwrap();
    assert!(output.contains("handover of instance web1 did not finish"), "{output}");
}

#[test]
fn a_handover_in_either_direction_finishes_an_unanswered_one() {
    for (owner, end) in [(Gantry, AdoptionChange::Commit), (Ganeti, hand_back())] {
        let mut fixture = with_unanswered_handover(Gantry, Ganeti);
        fixture.run(hand_over(owner));
        change(&mut fixture, end).unwrap();
    }
}

#[test]
fn a_guest_is_ours_again_once_a_start_has_undone_its_hand_back() {
    let mut fixture = with_failed_hand_back();
    fixture.run(startup());
    change(&mut fixture, AdoptionChange::Commit).unwrap();
}

#[test]
fn a_start_records_the_owner_that_the_node_has_found() {
    let (fixture, result) = start_after_unanswered_handover(Some(Ganeti));
    result.unwrap();
    assert!(is_with_ganeti(&fixture));
    assert!(!fixture.state.is_in_handover(fixture.instance().uuid));
}

#[test]
fn a_start_fails_if_the_guest_has_ended_during_its_handover() {
    let (fixture, result) = start_after_unanswered_handover(None);
    assert!(result.unwrap_err().message.contains("has ended during its handover"));
    assert!(!is_with_ganeti(&fixture));
}

#[test]
fn a_handover_cleans_up_after_an_earlier_one_whose_guest_has_ended() {
    for owner in [Gantry, Ganeti] {
        let mut fixture = with_unanswered_handover(Gantry, Ganeti);
        fixture.nodes.guests.clear();
        assert_eq!(fixture.step_names(hand_over(owner))[0], "clean up after instance web1");
    }
}

#[test]
fn a_guest_that_may_be_paused_in_ganetis_qemu_is_not_asked_to_shut_down() {
    let ops: [OpCode; 2] = [reboot(RebootType::Hard).into(), failover().into()];
    for op in ops {
        let (_, text) = with_unanswered_handover(Ganeti, Gantry).check_error(op);
        assert!(text.contains("first resume it"), "{text}");
    }
}

#[test]
fn nothing_changes_before_all_nodes_have_joined() {
    assert!(importing().check_error(create()).1.contains("has not finished"));
}

#[test]
fn a_guest_of_ganeti_is_neither_changed_nor_migrated() {
    let ops: [OpCode; 3] =
        [grow().into(), migrate().into(), modify(json!({ "beparams": { "vcpus": 2 } }))];
    for op in ops {
        let (_, text) = on_trial(Ganeti).check_error(op);
        assert!(text.contains("still with Ganeti"), "{text}");
    }
}

#[test]
fn an_instance_is_ours_once_its_guest_has_moved_or_stopped() {
    let ops: [OpCode; 4] = [
        hand_over(Gantry).into(),
        shutdown().into(),
        reboot(RebootType::Full).into(),
        failover().into(),
    ];
    for op in ops {
        let mut fixture = on_trial(Ganeti);
        fixture.run(op.clone());
        assert!(!is_with_ganeti(&fixture), "{}", op.op_id());
    }
}

#[test]
fn the_guest_of_an_interrupted_hand_back_is_not_cleaned_up() {
    let mut fixture = with_failed_hand_back();
    let uuid = fixture.instance().uuid;
    fixture.run(hand_over(Ganeti));
    assert!(fixture.nodes.guests.contains_key(&uuid));
}

#[test]
fn a_start_does_not_reboot_the_guest_of_an_interrupted_hand_back() {
    let mut fixture = with_failed_hand_back();
    let uuid = fixture.instance().uuid;
    let epoch = fixture.instance().run_epoch;
    fixture.run(startup());
    assert_eq!(fixture.nodes.guests[&uuid].epoch, epoch);
}

#[test]
fn the_guest_of_an_interrupted_hand_back_does_not_count_as_stopped() {
    let ops: [OpCode; 5] = [
        reboot(RebootType::Hard).into(),
        failover().into(),
        op("INSTANCE_GROW_DISK", json!({ "instance_name": "web1", "disk": 0, "amount": 64 })),
        modify(json!({ "disks": [["add", -1, { "size": 1024 }]] })),
        op("BACKUP_EXPORT", json!({ "instance_name": "web1", "target_node": "node1" })),
    ];
    for op in ops {
        let (_, text) = with_failed_hand_back().check_error(op);
        assert!(text.contains("did not finish"), "{text}");
    }
}

#[test]
fn a_shutdown_first_resumes_the_guest_of_an_interrupted_handover() {
    for (timeout, resumes) in [(120, true), (0, false)] {
        let op = op("INSTANCE_SHUTDOWN", json!({ "instance_name": "web1", "timeout": timeout }));
        for fixture in [with_failed_hand_back(), with_unanswered_handover(Ganeti, Gantry)] {
            let steps = fixture.step_names(op.clone());
            assert_eq!(steps[0].contains("finish the handover"), resumes);
        }
    }
}

#[test]
fn what_ganeti_cannot_express_waits_for_the_commit() {
    let ops = [
        modify(json!({ "settings": { "protected": "yes" } })),
        op("NETWORK_ADD", json!({ "network_name": "wide", "network": "10.0.0.0/8" })),
        op("GROUP_ADD", json!({ "group_name": "b", "ndparams": { "shutdown_policy": "migrate" } })),
    ];
    for op in ops {
        let mut fixture = on_trial(Gantry);
        let (_, text) = fixture.check_error(op.clone());
        assert!(text.contains("gantry adopt commit"), "{text}");
        change(&mut fixture, AdoptionChange::Commit).unwrap();
        fixture.run(op);
    }
}

#[test]
fn a_new_instance_is_one_that_ganeti_can_run() {
    let fixture = on_trial(Gantry);
    assert_eq!(fixture.instance().machine.board, Board::for_ganeti());
    assert!(fixture.instance().disks[0].location.link().unwrap().is_ganeti_style());
}

#[test]
fn a_new_secondary_node_gets_a_minor_of_its_own() {
    let mut fixture = on_trial(Gantry);
    let [kept, _] = fixture.instance().disks[0].location.link().unwrap().minors();
    fixture.run(replace(json!({ "mode": "replace_new_secondary", "remote_node": "node1" })));
    let link = fixture.instance().disks[0].location.link().unwrap();
    assert_eq!(
        link.ganeti_minors,
        Some([(node_id(2), kept), (node_id(1), link.port - PORT_FIRST)])
    );
    assert!(fixture.state.ports_of_ganeti_minors().contains(&(PORT_FIRST + kept)));
}

#[test]
fn an_adoption_ends_only_when_one_side_has_all_instances() {
    for (owner, end) in [(Ganeti, AdoptionChange::Commit), (Gantry, hand_back())] {
        let fault = change(&mut on_trial(owner), end).unwrap_err();
        assert!(fault.message.ends_with("yet: web1"), "{fault}");
    }
}

#[test]
fn a_cluster_that_was_handed_back_accepts_no_change() {
    let mut fixture = on_trial(Gantry);
    fixture.run(hand_over(Ganeti));
    change(&mut fixture, hand_back()).unwrap();
    let instance = fixture.instance().uuid;
    change(&mut fixture, AdoptionChange::Owner { instance, owner: Gantry }).unwrap_err();
}
