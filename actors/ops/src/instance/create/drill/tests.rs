//! Tests that a drill is isolated, and touches nothing but its own copy.

use gantry_model::config::drills::DRILL_TAG;
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::NodeCall;
use serde_json::json;

use super::*;
use crate::fixture::all_steps;
use crate::samples::backups::{drill, with_original};
use crate::samples::exports::import;
use crate::samples::model::op;

#[test]
fn the_copy_has_no_network_and_the_original_is_not_locked() {
    let fixture = with_original();
    assert!(!fixture.instance().nics.is_empty());
    let mut n_nics = Vec::new();
    for step in all_steps(&drill(), &fixture.check(&drill()).expect("accepted")) {
        if let StepAction::Call { call, .. } = step.action
            && let NodeCall::InstanceStart(start) = *call
        {
            n_nics.push(start.spec.nics.len());
        }
    }
    assert_eq!(n_nics, [0]);
    let mut locks = fixture.locks(drill()).concat();
    locks.retain(|lock| lock.contains("web1"));
    assert!(matches!(&locks[..], [only] if only.contains("restore-drill.web1")), "{locks:?}");
}

#[test]
fn an_instance_that_looks_like_a_copy_is_not_removed() {
    let mut fixture = with_original();
    fixture.run(import(json!({
        "mode": "restore", "instance_name": "restore-drill.web1", "src_path": "web1",
        "no_nics": true, "tags": [DRILL_TAG],
    })));
    assert_eq!(fixture.check_error(drill()).0, FaultCode::AlreadyExists);
}

#[test]
fn a_guest_without_an_agent_needs_a_pattern() {
    let (_, message) =
        with_original().check_error(op("BACKUP_DRILL", json!({ "instance_name": "web1" })));
    assert!(message.contains("--drill-pattern"), "{message}");
}

#[test]
fn bad_settings_are_refused_by_name() {
    for (field, value) in [
        ("drill_schedule", json!("often")),
        ("drill_tag", json!("a b")),
        ("drill_pattern", json!("(")),
        ("drill_pattern", json!(".*")),
        ("drill_timeout", json!(0)),
        ("drill_disk_template", json!("tape")),
        ("drill_disk_template", json!("diskless")),
    ] {
        let set: OpCode = op("REPOSITORY_SET", json!({ "name": "main", field: value }));
        let fault = crate::check_arguments(&set).expect_err(field);
        assert!(fault.message.starts_with(field), "{fault}");
    }
}
