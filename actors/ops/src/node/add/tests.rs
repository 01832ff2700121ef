//! Tests of OP_NODE_ADD.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use gantry_model::config::{JoinOptions, JoinTokenRecord, NodeGroup, NodeOverrides};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::NodeAdd;

use super::check_join_options;
use crate::fixture::{Fixture, NOW, join_token, node, node_id, node_name};
use crate::samples::{add_node, with_token};

fn with_changed_token(change: impl FnOnce(&mut JoinTokenRecord)) -> Fixture {
    let mut fixture = Fixture::new();
    let mut token = join_token();
    change(&mut token);
    fixture.apply_config(&[ConfigDelta::TokenIssue(Box::new(token))]).expect("a new token");
    fixture
}

// covers: O22 L1
#[test]
fn takes_the_big_lock_exclusively() {
    assert_eq!(with_token().locks(add_node()), [["cluster/BGL Hold(Exclusive)"]]);
}

#[test]
fn an_address_has_a_host_and_a_port() {
    for address in ["", "192.0.2.9", ":1811", "node9:", "node9:0", "node9:65536", "node9:x"] {
        let op = NodeAdd { address: address.into(), ..add_node() };
        let fault = crate::check_arguments(&op.into()).expect_err(address);
        assert_eq!(fault.message, format!("address {address:?} is not of the form host:port"));
    }
    for address in ["node9:1811", "[2001:db8::9]:1811"] {
        let op = NodeAdd { address: address.into(), ..add_node() };
        assert_eq!(crate::check_arguments(&op.into()), Ok(()), "{address}");
    }
}

// covers: O22
#[test]
fn token_must_be_known_valid_and_for_this_node() {
    let assert_rejected = |fixture: Fixture, text: &str| {
        assert_eq!(fixture.check_error(add_node()), (FaultCode::Forbidden, text.into()));
    };
    assert_rejected(Fixture::new(), "the join token is not known to this cluster");
    let wrong_node = "the join token is for another node";
    assert_rejected(with_changed_token(|token| token.node_name = node_name(8)), wrong_node);
    assert_rejected(with_changed_token(|token| token.node = node_id(8)), wrong_node);
    assert_rejected(with_changed_token(|token| token.expires = NOW), "the join token has expired");
    let used = |token: &mut gantry_model::config::JoinTokenRecord| {
        token.redeemed_by = Some("another key".into());
    };
    assert_rejected(with_changed_token(used), "the join token has already been used");
}

#[test]
fn missing_node_group_is_an_internal_error() {
    let mut fixture = with_token();
    fixture.state.groups = Default::default();
    assert_eq!(
        fixture.check_error(add_node()),
        (FaultCode::InternalError, "there is no node group".into())
    );
}

// covers: O22
#[test]
fn the_node_is_a_member_and_the_token_is_used() {
    let mut fixture = with_token();
    assert_eq!(fixture.step_names(add_node()), ["add node node9"]);
    fixture.run(add_node());
    let added = fixture.state.node_by_name(&node_name(9)).expect("a member");
    assert_eq!((added.uuid, added.address.as_str()), (node_id(9), "192.0.2.9:1811"));
    assert_eq!(added.group, node(1).group);
    assert!(added.master_candidate && !added.offline && added.vm_capable);
    let key = fixture.state.tokens["secret"].redeemed_by.clone();
    assert_eq!(key.as_deref(), Some("key"));
}

// covers: P31 P32
#[test]
fn a_node_is_a_candidate_if_it_may_be_one_and_the_pool_has_room() {
    let is_candidate = |mut fixture: Fixture| {
        let join_options = fixture.state.tokens["secret"].join_options.clone();
        fixture.run(NodeAdd { join_options, ..add_node() });
        fixture.state.node_by_name(&node_name(9)).expect("a member").master_candidate
    };
    assert!(is_candidate(with_token()));
    assert!(!is_candidate(with_changed_token(|token| token.join_options.master_capable = false)));
    let mut full = with_token();
    Arc::make_mut(full.state.cluster.as_mut().expect("a cluster")).candidate_pool_size = 1;
    assert!(!is_candidate(full));
}

#[test]
fn repeated_join_with_the_same_key_changes_nothing() {
    let mut fixture = with_token();
    fixture.run(add_node());
    assert_eq!(fixture.step_names(add_node()), [""; 0]);
    let other = NodeAdd { key_hash: "another key".into(), ..add_node() };
    assert_eq!(fixture.check_error(other).1, "the join token has already been used");
}

fn address(text: &str) -> Option<IpAddr> {
    Some(text.parse().expect("an address"))
}

fn pair<V>(name: &str, value: V) -> BTreeMap<String, V> {
    BTreeMap::from([(name.to_owned(), value)])
}

/// Gives the master a secondary IP for replication.
fn multi_homed(mut fixture: Fixture) -> Fixture {
    fixture.change_node(1, |node| node.secondary_ip = address("198.51.100.1"));
    fixture.state.master = Some(node_id(1));
    fixture
}

// covers: C106 P12 P16
#[test]
fn added_node_has_the_requested_options() {
    let join_options = JoinOptions {
        group: Some(node(1).group),
        master_capable: false,
        vm_capable: false,
        secondary_ip: address("198.51.100.9"),
        ndparams: NodeOverrides { ssh_port: Some(2222), ..NodeOverrides::default() },
        hv_state: pair("fake", pair("mem_node", 512)),
        disk_state: pair("plain/xenvg", pair("disk_reserved", 10)),
        witness: true,
    };
    let mut fixture =
        multi_homed(with_changed_token(|token| token.join_options = join_options.clone()));
    fixture.run(NodeAdd { join_options: join_options.clone(), ..add_node() });
    let added = fixture.state.node_by_name(&node_name(9)).expect("a member").as_ref().clone();
    let actual = JoinOptions {
        group: Some(added.group),
        master_capable: added.master_capable,
        vm_capable: added.vm_capable,
        secondary_ip: added.secondary_ip,
        ndparams: added.ndparams,
        hv_state: added.hv_state,
        disk_state: added.disk_state,
        witness: added.witness,
    };
    assert_eq!(actual, join_options);
}

// covers: C106
#[test]
fn invalid_options_are_rejected_at_token_issue_and_at_join() {
    let with_secondary =
        |secondary| JoinOptions { secondary_ip: address(secondary), ..JoinOptions::default() };
    let conflict = "New node ip address(es) conflict with existing node node1";
    let group = Some(gantry_model::ids::GroupUuid(uuid::Uuid::nil()));
    for (join_options, code, text) in [
        (with_secondary("198.51.100.1"), FaultCode::ResourceNotUnique, conflict),
        (with_secondary("192.0.2.1"), FaultCode::ResourceNotUnique, conflict),
        (
            JoinOptions::default(),
            FaultCode::WrongInput,
            "The master has a secondary ip but the new node doesn't have one",
        ),
        (
            with_secondary("2001:db8::9"),
            FaultCode::WrongInput,
            "Secondary IP (2001:db8::9) needs to be a valid IPv4 address",
        ),
        (
            JoinOptions { group, ..with_secondary("198.51.100.9") },
            FaultCode::UnknownEntity,
            "Node group '00000000-0000-0000-0000-000000000000' not found",
        ),
        (
            JoinOptions {
                ndparams: NodeOverrides {
                    exclusive_storage: Some(true),
                    ..NodeOverrides::default()
                },
                ..with_secondary("198.51.100.9")
            },
            FaultCode::WrongInput,
            "\"exclusive_storage\" is not a node parameter",
        ),
    ] {
        let fixture =
            multi_homed(with_changed_token(|token| token.join_options = join_options.clone()));
        let early = check_join_options(&fixture.state, &join_options).expect_err(text);
        assert_eq!((early.code, early.message.as_str()), (code, text));
        assert_eq!(
            fixture.check_error(NodeAdd { join_options, ..add_node() }),
            (code, text.into())
        );
    }
}

// covers: C106
#[test]
fn join_options_must_match_the_token() {
    let join_options = JoinOptions { vm_capable: false, ..JoinOptions::default() };
    let text = "the join token was issued with different node options";
    let error = with_token().check_error(NodeAdd { join_options, ..add_node() });
    assert_eq!(error, (FaultCode::Forbidden, text.into()));
}

// covers: C106
#[test]
fn node_addresses_are_checked_at_join() {
    let single_homed = |secondary| {
        with_changed_token(|token| token.join_options.secondary_ip = address(secondary))
    };
    let text = "The master has no secondary ip but the new node has one";
    let join = |secondary| {
        let join_options =
            JoinOptions { secondary_ip: address(secondary), ..JoinOptions::default() };
        NodeAdd { join_options, ..add_node() }
    };
    let error = single_homed("198.51.100.9").check_error(join("198.51.100.9"));
    assert_eq!(error, (FaultCode::WrongInput, text.into()));
    single_homed("192.0.2.9").run(join("192.0.2.9"));
    let taken = NodeAdd { address: node(1).address, ..add_node() };
    let text = "New node ip address(es) conflict with existing node node1";
    assert_eq!(with_token().check_error(taken), (FaultCode::ResourceNotUnique, text.into()));
}

// covers: C106
#[test]
fn group_is_required_if_there_are_several() {
    let mut fixture = with_token();
    let other = NodeGroup::new(
        gantry_model::ids::GroupUuid(uuid::Uuid::nil()),
        gantry_model::names::GroupName::new("other").expect("valid"),
        NOW,
    );
    fixture.state.groups.insert(other.uuid, std::sync::Arc::new(other));
    let text = "More than one node group exists. Target group must be specified explicitly.";
    assert_eq!(fixture.check_error(add_node()), (FaultCode::WrongInput, text.into()));
}
