//! Tests of OP_NODE_SET_PARAMS.

use std::collections::BTreeMap;

use gantry_model::config::{Node, NodeRole};
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::NodeSetParams;
use gantry_model::params::InheritedOverrides;
use gantry_model::rpc::facts::Fact;
use serde_json::json;

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::{modify_node, set_pool_size};

fn role(fixture: &Fixture, number: u8) -> NodeRole {
    fixture.state.nodes[&node_id(number)].role()
}

/// A cluster in which all three nodes are master candidates.
fn with_full_pool() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.run(set_pool_size(3));
    fixture
}

/// A cluster with two master candidates and one regular node that is master capable.
fn with_spare_candidate() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.run(set_pool_size(2));
    fixture
}

fn first_log_message(fixture: &Fixture, op: NodeSetParams) -> Option<String> {
    let op = op.into();
    all_steps(&op, &fixture.check(&op).expect("not refused"))[0].log_message.clone()
}

fn offline(number: u8) -> NodeSetParams {
    NodeSetParams { offline: Some(true), ..modify_node(number) }
}

fn drained(number: u8) -> NodeSetParams {
    NodeSetParams { drained: Some(true), ..modify_node(number) }
}

// covers: O27
#[test]
fn at_least_one_change_and_at_most_one_role_is_required() {
    let error_message =
        |op: NodeSetParams| crate::check_arguments(&op.into()).expect_err("refused").message;
    assert_eq!(error_message(modify_node(2)), "Please pass at least one modification");
    let powered = NodeSetParams { powered: Some(true), ..modify_node(2) };
    assert_eq!(crate::check_arguments(&powered.into()), Ok(()));
    let both = NodeSetParams { drained: Some(true), ..offline(2) };
    assert_eq!(error_message(both), "Can't set the node into more than one state at the same time");
    let ndparams = Some(BTreeMap::from([("colour".to_owned(), "red".to_owned())]));
    let unknown = NodeSetParams { ndparams, ..modify_node(2) };
    assert_eq!(error_message(unknown), "\"colour\" is not a node parameter");
    let hv_state = Some(BTreeMap::from([("kvm".into(), BTreeMap::from([("colour".into(), 1)]))]));
    let unknown = NodeSetParams { hv_state, ..modify_node(2) };
    assert!(error_message(unknown).contains("colour"));
}

// covers: O27 L1
#[test]
fn locks_the_node_or_all_nodes_if_another_may_be_promoted() {
    let all_nodes = ["cluster/BGL Hold(Shared)", "node/[lockset] Hold(Exclusive)"];
    let all_nodes = [&all_nodes[..], &["node-res/[lockset] Hold(Exclusive)"]].concat();
    let promoting = NodeSetParams { auto_promote: true, ..offline(2) };
    assert_eq!(Fixture::new().locks(promoting), [all_nodes]);
    let one_node = ["cluster/BGL Hold(Shared)", "node/node2 Hold(Exclusive)"];
    let one_node = [&one_node[..], &["node-res/node2 Hold(Exclusive)"]].concat();
    assert_eq!(Fixture::new().locks(offline(2)), [&one_node[..]]);
    let no_demotion =
        NodeSetParams { auto_promote: true, vm_capable: Some(true), ..modify_node(2) };
    assert_eq!(Fixture::new().locks(no_demotion), [one_node], "nobody is demoted by it");
}

// covers: O27 P34
#[test]
fn the_master_keeps_its_role() {
    let check_error = |op| Fixture::new().check_error(op);
    let text = "The master role can be changed only via master-failover";
    for op in [offline(1), drained(1)] {
        assert_eq!(check_error(op), (FaultCode::WrongInput, text.into()));
    }
    let demoted = NodeSetParams { master_candidate: Some(false), ..modify_node(1) };
    assert_eq!(check_error(demoted), (FaultCode::WrongInput, text.into()));
    Fixture::new().run(NodeSetParams { offline: Some(false), ..modify_node(1) });
    let incapable =
        NodeSetParams { master_capable: Some(false), auto_promote: true, ..modify_node(1) };
    let text = "Master must remain master capable";
    assert_eq!(check_error(incapable), (FaultCode::WrongState, text.into()));
}

// covers: O27 P34
#[test]
fn node_that_became_master_after_the_check_is_not_demoted() {
    let mut fixture = with_spare_candidate();
    let op = drained(2);
    let op = NodeSetParams { auto_promote: true, ..op }.into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    fixture.take_over(2);
    let fault = fixture.execute(&steps[0].action).expect_err("it is the master");
    assert_eq!(fault.message, "node node2 is the master and must remain a candidate");
    assert_eq!((role(&fixture, 2), role(&fixture, 3)), (NodeRole::Candidate, NodeRole::Regular));
}

// covers: O27 P31
#[test]
fn shrinking_the_candidate_pool_requires_auto_promote() {
    let text = "Not enough master candidates, please pass auto promote option to allow promotion \
                (--auto-promote or RAPI auto_promote=True)";
    for op in [offline(2), drained(2)] {
        assert_eq!(with_spare_candidate().check_error(op), (FaultCode::WrongState, text.into()));
    }
    // If no other node could be promoted, the change is accepted without the option.
    let mut fixture = with_full_pool();
    fixture.run(offline(2));
    assert_eq!(role(&fixture, 2), NodeRole::Offline);
}

#[test]
fn warns_when_the_master_becomes_the_only_voter() {
    let warning = " - WARNING: Only the master votes now";
    let warns = |fixture: &Fixture, op| {
        first_log_message(fixture, op).is_some_and(|lines| lines.contains(warning))
    };
    assert!(warns(&with_full_pool(), offline(2)));
    assert!(!warns(&with_spare_candidate(), NodeSetParams { auto_promote: true, ..offline(2) }));
    assert!(!warns(&with_full_pool(), NodeSetParams { vm_capable: Some(false), ..modify_node(2) }));
}

// covers: O27 P32
#[test]
fn auto_promote_promotes_another_node() {
    let mut fixture = with_spare_candidate();
    let op = NodeSetParams { auto_promote: true, ..offline(2) };
    let line = " - INFO: Promoted nodes to master candidate role: node3";
    assert_eq!(first_log_message(&fixture, op.clone()).as_deref(), Some(line));
    let steps =
        ["modify node node2", "remove the log from node node2", "replicate the log to node node3"];
    assert_eq!(fixture.step_names(op.clone()), steps);
    let result = fixture.run(op);
    assert_eq!(result, json!([["master_candidate", "False"], ["offline", "True"]]));
    assert_eq!((role(&fixture, 2), role(&fixture, 3)), (NodeRole::Offline, NodeRole::Candidate));
}

// covers: O27 P30
#[test]
fn flags_exclude_each_other() {
    let mut fixture = Fixture::new();
    fixture.run(drained(2));
    assert_eq!(role(&fixture, 2), NodeRole::Drained);
    let result = fixture.run(offline(2));
    assert_eq!(result, json!([["drained", "False"], ["offline", "True"]]));
    assert_eq!(role(&fixture, 2), NodeRole::Offline);
}

// covers: O27
#[test]
fn unsetting_an_unset_flag_is_ignored() {
    let mut fixture = Fixture::new();
    let op = NodeSetParams { drained: Some(false), vm_capable: Some(true), ..modify_node(2) };
    let line = " - INFO: Ignoring request to unset flag drained, already unset";
    assert_eq!(first_log_message(&fixture, op.clone()).as_deref(), Some(line));
    assert_eq!(fixture.run(op), json!([["vm_capable", "True"]]));
    assert_eq!(role(&fixture, 2), NodeRole::Regular);
}

// covers: O27 P32 P35
#[test]
fn node_set_online_must_respond_and_is_promoted_if_the_pool_needs_it() {
    let mut fixture = Fixture::new();
    fixture.run(offline(2));
    let set_online = NodeSetParams { offline: Some(false), ..modify_node(2) };
    let mut unreachable = fixture.clone();
    unreachable.fact_override = Some(Fact::Unreachable { reason: "no route".into() });
    let text = "Node node2 is being de-offlined but fails to report its version: node node2 does \
                not answer: no route";
    assert_eq!(unreachable.check_error(set_online.clone()), (FaultCode::WrongState, text.into()));
    let lines = first_log_message(&fixture, set_online.clone()).expect("it says something");
    assert!(lines.contains(" - INFO: Auto-promoting node to master candidate"), "{lines}");
    assert!(!lines.contains("WARNING"), "{lines}");
    let result = fixture.run(set_online.clone());
    assert_eq!(result, json!([["master_candidate", "True"], ["offline", "False"]]));
    let mut pool_is_full = with_spare_candidate();
    pool_is_full.run(offline(3));
    pool_is_full.run(NodeSetParams { offline: Some(false), ..modify_node(3) });
    assert_eq!(role(&pool_is_full, 3), NodeRole::Regular);
}

// covers: O27 P39
#[test]
fn node_that_is_not_master_capable_cannot_be_a_candidate() {
    let mut fixture = with_full_pool();
    let incapable = NodeSetParams { master_capable: Some(false), ..modify_node(2) };
    let lines = first_log_message(&fixture, incapable.clone()).expect("it says something");
    assert!(lines.starts_with(" - INFO: Demoting from master candidate"), "{lines}");
    let result = fixture.run(incapable);
    assert_eq!(result, json!([["master_capable", "False"], ["master_candidate", "False"]]));
    let promote = NodeSetParams { master_candidate: Some(true), ..modify_node(2) };
    let text = "Node node2 is not master capable, cannot make it a master candidate";
    assert_eq!(fixture.check_error(promote), (FaultCode::WrongState, text.into()));
    let capable = NodeSetParams { master_capable: Some(true), ..modify_node(2) };
    let result = fixture.run(capable);
    assert_eq!(result, json!([["master_capable", "True"], ["master_candidate", "True"]]));
}

// covers: O27 P39
#[test]
fn node_with_instances_stays_vm_capable() {
    let op = NodeSetParams { vm_capable: Some(false), ..modify_node(2) };
    let text = "Node node2 hosts instances, cannot unset the vm_capable flag";
    assert_eq!(
        Fixture::with_instance().check_error(op.clone()),
        (FaultCode::WrongState, text.into())
    );
    let mut fixture = Fixture::new();
    fixture.run(op);
    assert!(!fixture.state.nodes[&node_id(2)].vm_capable);
}

// covers: O27 P38
#[test]
fn powered_flag_requires_out_of_band_support() {
    let op = NodeSetParams { powered: Some(true), ..offline(2) };
    let text = "Unable to change powered state for node node2 as it does not support out-of-band \
                handling";
    assert_eq!(Fixture::new().check_error(op), (FaultCode::WrongState, text.into()));
}

// covers: O27 P12 P16
#[test]
fn parameters_are_merged_with_existing_values() {
    let to_map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    let set = |pairs| NodeSetParams { ndparams: Some(to_map(pairs)), ..modify_node(2) };
    let mut fixture = Fixture::new();
    fixture.run(set(&[("ssh_port", "23"), ("ovs", "True")]));
    fixture.run(set(&[("ssh_port", "default"), ("ovs_name", "br0")]));
    let node2 = |fixture: &Fixture| -> Node { fixture.state.nodes[&node_id(2)].as_ref().clone() };
    assert_eq!(
        node2(&fixture).ndparams.to_texts(),
        to_map(&[("ovs", "True"), ("ovs_name", "br0")])
    );
    let state = |pairs: &[(&str, u64)]| {
        let numbers = pairs.iter().map(|(name, number)| ((*name).to_owned(), *number));
        BTreeMap::from([("kvm".to_owned(), numbers.collect())])
    };
    let set = |pairs| NodeSetParams { hv_state: Some(state(pairs)), ..modify_node(2) };
    fixture.run(set(&[("mem_node", 1), ("mem_hv", 2)]));
    fixture.run(set(&[("mem_hv", 3)]));
    assert_eq!(node2(&fixture).hv_state, state(&[("mem_node", 1), ("mem_hv", 3)]));
}

// covers: O27 P41
#[test]
fn secondary_ip_is_set_on_all_nodes_or_none() {
    let secondary = |number: u8, address: &str, force| NodeSetParams {
        secondary_ip: Some(address.parse().expect("an address")),
        force,
        ..modify_node(number)
    };
    let mut fixture = Fixture::new();
    let message = fixture.check_error(secondary(2, "198.51.100.2", true)).1;
    assert!(message.starts_with("Changing the secondary ip on a single-homed"), "{message}");
    let message = fixture.check_error(secondary(1, "198.51.100.1", false)).1;
    assert!(message.starts_with("Changing the secondary ip on a single-homed"), "{message}");
    let lines = first_log_message(&fixture, secondary(1, "198.51.100.1", true)).expect("a warning");
    assert!(lines.contains("from single-homed to multi-homed"), "{lines}");
    fixture.run(secondary(1, "198.51.100.1", true));
    let result = fixture.run(secondary(2, "198.51.100.2", false));
    assert_eq!(result, json!([["secondary_ip", "198.51.100.2"]]));
    let message = fixture.check_error(secondary(3, "198.51.100.2", false)).1;
    assert_eq!(message, "198.51.100.2 is the secondary ip of node node2");
    let message = fixture.check_error(secondary(2, "192.0.2.2", false)).1;
    assert!(message.starts_with("Cannot set the secondary IP to be the same"), "{message}");
    fixture.run(secondary(1, "192.0.2.1", true));
    assert_eq!(fixture.state.nodes[&node_id(1)].own_secondary_ip(), None);
}

#[test]
fn a_witness_is_not_master_capable() {
    let witness =
        |capable| NodeSetParams { master_capable: capable, witness: Some(true), ..modify_node(3) };
    let mut fixture = Fixture::new();
    let fault = fixture.check(&witness(None).into()).expect_err("it is master capable");
    assert!(fault.message.contains("--master-capable=no"), "{fault}");
    fixture.run(witness(Some(false)));
    let node = fixture.state.node_by_name(&modify_node(3).node_name).expect("it is there");
    assert!(node.is_witness());
    let make_capable = NodeSetParams { master_capable: Some(true), ..modify_node(3) };
    fixture.check(&make_capable.into()).expect_err("it is a witness");
}

#[test]
fn a_repeated_attempt_makes_a_witness_only_after_the_node_has_confirmed() {
    let mut fixture = Fixture::new();
    fixture.run(NodeSetParams { master_capable: Some(false), ..modify_node(3) });
    let op = NodeSetParams { witness: Some(true), ..modify_node(3) }.into();
    let steps = all_steps(&op, &fixture.check(&op).expect("accepted"));
    let idx = steps.iter().position(|step| step.name == "make node node3 a witness");
    let wait = &steps[idx.expect("a step of its own") - 1];
    assert_eq!(wait.name, "remove the log from node node3");
    assert_ne!(*wait, wait.clone().may_fail());
}
