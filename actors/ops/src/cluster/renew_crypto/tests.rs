//! Tests of OP_CLUSTER_RENEW_CRYPTO.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::jobs::NextStep;
use gantry_model::config::trust::TrustChange;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{StepAction, StepRecord, StepResult};
use gantry_model::opcodes::{ClusterRenewCrypto, OpCode};

use crate::fixture::{Fixture, node_id};
use crate::samples::{renew_ca, renew_nodes};

/// Runs all steps of `op`. Calls to the `unreachable` nodes fail.
fn run_with_unreachable(fixture: &mut Fixture, op: ClusterRenewCrypto, unreachable: &[NodeUuid]) {
    let op = OpCode::from(op);
    let plan = fixture.check(&op).expect("it is not refused");
    let mut journal: Vec<StepRecord> = Vec::new();
    loop {
        assert_eq!(crate::replay(&op, &plan, &journal), Ok(()));
        let NextStep::Step(step) = crate::next(&op, &plan, &journal).expect("can be read") else {
            return;
        };
        let fails =
            matches!(&step.action, StepAction::Call { node, .. } if unreachable.contains(node));
        let result = if fails {
            assert!(step.may_fail, "{} must not fail the job", step.name);
            StepResult::Failed(Fault::new(FaultCode::NotDelivered, "no answer"))
        } else {
            fixture.execute(&step.action).unwrap_or_else(|fault| panic!("{}: {fault}", step.name));
            StepResult::Done(Default::default())
        };
        journal.push(StepRecord { step: *step, result: Some(result), undone: None });
    }
}

fn certificates_from(authority: &str, numbers: &[u8]) -> BTreeMap<NodeUuid, String> {
    numbers.iter().map(|number| (node_id(*number), authority.to_owned())).collect()
}

fn pending_nodes(fixture: &Fixture) -> BTreeSet<NodeUuid> {
    fixture
        .state
        .trust
        .retiring
        .as_ref()
        .map(|retiring| retiring.pending.clone())
        .unwrap_or_default()
}

// covers: O16 T25
#[test]
fn every_node_gets_a_certificate_from_the_new_ca() {
    let mut fixture = Fixture::with_ca();
    run_with_unreachable(&mut fixture, renew_ca(), &[]);
    assert_eq!(fixture.nodes.certificate_issuers, certificates_from("new", &[1, 2, 3]));
    assert!(
        fixture.nodes.trusted_cas.values().all(|bundle| bundle == "<new>"),
        "{:?}",
        fixture.nodes
    );
    assert_eq!(fixture.state.trust.bundle(), "<new>");
    assert_eq!(fixture.state.trust.retiring, None);
    assert_eq!(fixture.state.secrets.len(), 1, "the old key is erased");
}

// covers: O16 P65
#[test]
fn without_a_new_ca_only_certificates_are_renewed() {
    let mut fixture = Fixture::with_ca();
    let before = fixture.state.trust.clone();
    run_with_unreachable(&mut fixture, renew_nodes(), &[node_id(3)]);
    assert_eq!(fixture.nodes.certificate_issuers, certificates_from("old", &[1, 2]));
    assert_eq!(fixture.state.trust, before);
}

// covers: K14
#[test]
fn unreachable_and_offline_nodes_stay_pending() {
    let mut fixture = Fixture::with_ca();
    fixture.change_node(2, |node| node.offline = true);
    run_with_unreachable(&mut fixture, renew_ca(), &[node_id(3)]);
    assert_eq!(pending_nodes(&fixture), BTreeSet::from([node_id(2), node_id(3)]));
    assert_eq!(fixture.nodes.certificate_issuers, certificates_from("new", &[1]));
    let trusted = |number| fixture.nodes.trusted_cas[&node_id(number)].as_str();
    assert_eq!([trusted(1), trusted(2), trusted(3)], ["<new>", "<old>", "<old>"]);
}

#[test]
fn another_rotation_is_refused_while_nodes_are_pending() {
    let mut fixture = Fixture::with_ca();
    run_with_unreachable(&mut fixture, renew_ca(), &[node_id(3)]);
    let (code, text) = fixture.check_error(renew_ca());
    assert_eq!(code, FaultCode::WrongState);
    assert!(text.ends_with("start or remove them first: node3"), "{text}");
    // Node certificates can still be renewed with the current CA.
    run_with_unreachable(&mut fixture, renew_nodes(), &[]);
}

#[test]
fn a_rotation_that_fails_before_retiring_the_old_ca_is_rolled_back() {
    let before = Fixture::with_ca();
    let op = OpCode::from(renew_ca());
    let plan = before.check(&op).expect("it is not refused");
    let steps = crate::fixture::all_steps(&op, &plan);
    let retires = |action: &StepAction| match action {
        StepAction::Config(deltas) => deltas.iter().any(|delta| {
            matches!(delta, ConfigDelta::Trust(change)
                if matches!(**change, TrustChange::AuthorityRetire { .. }))
        }),
        StepAction::Call { .. }
        | StepAction::Wait { .. }
        | StepAction::AwaitMembership { .. }
        | StepAction::Await(_) => false,
    };
    let end = steps.iter().position(|step| retires(&step.action)).expect("it ends");
    for failing in 1..=end {
        let mut fixture = before.clone();
        for step in &steps[..failing] {
            fixture.execute(&step.action).expect("it can be done");
        }
        for undo in steps[..failing].iter().rev().filter_map(|step| step.undo.as_ref()) {
            fixture.execute(undo).expect("it can be rolled back");
        }
        assert_eq!(fixture.state.trust, before.state.trust, "{}", steps[failing].name);
        assert_eq!(fixture.state.secrets, before.state.secrets);
        assert_eq!(fixture.nodes.trusted_cas, before.nodes.trusted_cas);
    }
    assert!(steps[end..].iter().all(|step| step.undo.is_none()), "no later step has an undo");
}

// covers: O16 P64
#[test]
fn ssh_keys_are_refused_with_the_reason() {
    let bad = [
        ClusterRenewCrypto { renew_ssh_keys: true, ..renew_nodes() },
        ClusterRenewCrypto { ssh_key_bits: Some(2048), ..renew_nodes() },
        ClusterRenewCrypto { ssh_key_type: Some("rsa".into()), ..renew_nodes() },
    ];
    for op in bad {
        let fault = crate::check_arguments(&op.into()).expect_err("there are no ssh keys");
        assert!(fault.message.contains("have no ssh keys"), "{fault:?}");
    }
    let nothing = crate::check_arguments(&ClusterRenewCrypto::default().into());
    assert_eq!(nothing.expect_err("nothing to do").code, FaultCode::WrongInput);
}

// covers: O16
#[test]
fn all_nodes_are_locked() {
    let fixture = Fixture::with_ca();
    let [stage] = fixture.locks(renew_nodes()).try_into().expect("one stage");
    let held: Vec<String> = (1..4).map(|n| format!("node/node{n} Hold(Exclusive)")).collect();
    assert_eq!(stage[1..], held);
}
