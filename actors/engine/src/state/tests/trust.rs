//! Tests of changes to secrets, certificate authorities and revocations.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::trust::{CaRecord, SealedSecret, TrustChange, is_revoked};
use gantry_model::config::{NodeChange, NodeRole};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{HolderUuid, KeyGeneration, Revision};
use gantry_model::names::SecretName;
use gantry_model::units::Timestamp;
use uuid::Uuid;

use super::sample::{Log, node_id, token};
use crate::state::access::trust::REVOKED_MAX;

fn delta(change: TrustChange) -> Vec<ConfigDelta> {
    vec![ConfigDelta::Trust(Box::new(change))]
}

fn sealed_secret(generation: u64) -> SealedSecret {
    let generation = KeyGeneration(generation);
    SealedSecret { generation, nonce: vec![1; 12], sealed: vec![2; 32] }
}

fn ca_record(fingerprint: &str) -> CaRecord {
    CaRecord {
        fingerprint: fingerprint.into(),
        certificate: format!("<{fingerprint}>"),
        cross_certificate: String::new(),
    }
}

fn name(text: &str) -> SecretName {
    SecretName(text.into())
}

fn rotate(expected: u64, names: &[SecretName]) -> TrustChange {
    let secrets = names.iter().map(|name| (name.clone(), sealed_secret(expected + 1)));
    TrustChange::KeyRotate { expected: KeyGeneration(expected), secrets: secrets.collect() }
}

fn set(text: &str, generation: u64) -> TrustChange {
    TrustChange::SecretSet { name: name(text), secret: sealed_secret(generation) }
}

/// A cluster with the CA `old`, whose private key is sealed with key generation 1.
fn with_ca() -> Log {
    let mut log = Log::new();
    log.apply_config(delta(rotate(0, &[SecretName::ca_key("old")])));
    log.apply_config(delta(TrustChange::AuthorityFound(ca_record("old"))));
    log
}

/// A cluster that trusts both CAs and signs with `new`.
fn with_switched_ca() -> Log {
    let mut log = with_ca();
    let authority = ca_record("new");
    let secret = sealed_secret(1);
    log.apply_config(delta(TrustChange::AuthorityAdd { authority, secret }));
    assert_eq!(log.state.trust.bundle(), "<old><new>");
    log.apply_config(delta(TrustChange::AuthoritySwitch { fingerprint: "new".into() }));
    log
}

fn retire(pending: &[u8]) -> TrustChange {
    let pending: BTreeSet<_> = pending.iter().map(|number| node_id(*number)).collect();
    TrustChange::AuthorityRetire { fingerprint: "old".into(), pending }
}

fn published_bundle(log: &Log) -> &str {
    log.state.cluster.as_ref().map(|cluster| cluster.ca_certificate.as_str()).expect("there is one")
}

#[test]
fn secret_must_be_sealed_with_the_current_key() {
    let mut log = Log::new();
    let fault = log.assert_rejected(log.config_command(delta(set("x", 0))));
    assert_eq!(fault.code, FaultCode::WrongState, "nothing is sealed before there is a key");
    log.apply_config(delta(rotate(0, &[])));
    log.apply_config(delta(set("x", 1)));
    for generation in [0, 2] {
        let fault = log.assert_rejected(log.config_command(delta(set("y", generation))));
        assert_eq!(fault.message, format!("the cluster key has generation 1, not {generation}"));
    }
    log.apply_config(delta(TrustChange::SecretRemove { name: name("x") }));
    assert!(log.state.secrets.is_empty());
}

#[test]
fn key_rotation_must_reseal_every_secret() {
    let mut log = Log::new();
    log.apply_config(delta(rotate(0, &[])));
    log.apply_config(delta(set("x", 1)));
    log.apply_config(delta(set("y", 1)));
    let left_out = log.assert_rejected(log.config_command(delta(rotate(1, &[name("x")]))));
    assert_eq!(left_out.message, "secret y is not sealed with the new key");
    let stale = log.assert_rejected(log.config_command(delta(rotate(0, &[name("x"), name("y")]))));
    assert_eq!(stale.message, "the cluster key has generation 1, not 0");
    let secrets = BTreeMap::from([(name("x"), sealed_secret(2)), (name("y"), sealed_secret(1))]);
    let mixed = TrustChange::KeyRotate { expected: KeyGeneration(1), secrets };
    let fault = log.assert_rejected(log.config_command(delta(mixed)));
    assert_eq!(fault.message, "secret y is not of generation 2");
    log.apply_config(delta(rotate(1, &[name("x"), name("y")])));
    assert!(log.state.secrets.values().all(|secret| secret.generation == KeyGeneration(2)));
    assert_eq!(log.state.trust.key_generation, KeyGeneration(2));
}

#[test]
fn ca_can_sign_only_if_its_key_is_in_the_state() {
    let mut log = Log::new();
    let create = delta(TrustChange::AuthorityFound(ca_record("old")));
    log.assert_rejected(log.config_command(create.clone()));
    log.apply_config(delta(rotate(0, &[SecretName::ca_key("old")])));
    log.apply_config(create.clone());
    assert_eq!(published_bundle(&log), "<old>");
    assert_eq!(log.assert_rejected(log.config_command(create)).code, FaultCode::AlreadyExists);
    let switch = TrustChange::AuthoritySwitch { fingerprint: "unknown".into() };
    assert_eq!(
        log.assert_rejected(log.config_command(delta(switch))).code,
        FaultCode::UnknownEntity
    );
}

#[test]
fn both_cas_are_trusted_during_a_rotation() {
    let mut log = with_switched_ca();
    assert_eq!(published_bundle(&log), "<new><old>");
    let another = ca_record("third");
    let secret = sealed_secret(1);
    let add = TrustChange::AuthorityAdd { authority: another, secret };
    let fault = log.assert_rejected(log.config_command(delta(add)));
    assert_eq!(fault.message, "the CA is already being replaced");
}

#[test]
fn rolled_back_ca_rotation_leaves_no_trace() {
    let before = with_ca().state;
    let mut log = with_switched_ca();
    log.apply_config(delta(TrustChange::AuthoritySwitch { fingerprint: "old".into() }));
    let drop = || delta(TrustChange::AuthorityDrop { fingerprint: "new".into() });
    log.apply_config(drop());
    log.apply_config(drop());
    assert_eq!(log.state.trust, before.trust);
    assert_eq!(log.state.secrets, before.secrets);
    assert_eq!(published_bundle(&log), "<old>");
    let signing = TrustChange::AuthorityDrop { fingerprint: "old".into() };
    log.assert_rejected(log.config_command(delta(signing)));
}

#[test]
fn old_ca_is_forgotten_when_no_node_needs_it() {
    let mut log = with_switched_ca();
    log.apply_config(delta(retire(&[2, 3, 9])));
    let retiring = log.state.trust.retiring.clone().expect("two nodes are left");
    assert_eq!(retiring.pending, BTreeSet::from([node_id(2), node_id(3)]), "9 is no member");
    assert_eq!(published_bundle(&log), "<new>");
    assert!(!log.state.secrets.contains_key(&SecretName::ca_key("old")), "its key is erased");
    log.apply_config(delta(TrustChange::NodeRenewed { node: node_id(1) }));
    log.apply_config(delta(TrustChange::NodeRenewed { node: node_id(2) }));
    assert!(log.state.trust.retiring.is_some());
    log.apply_config(vec![ConfigDelta::NodeRemove { node: node_id(3) }]);
    assert_eq!(log.state.trust.retiring, None, "a node that was removed needs nothing");
}

#[test]
fn demotion_revokes_earlier_certificates_but_not_later_ones() {
    let mut log = Log::new();
    let revoked = |log: &Log, number| {
        let holder = node_id(number).into();
        let issued = log.state.revision;
        let before = Revision(issued.0 - 1);
        let is_rejected = |at| is_revoked(&log.state.trust.revoked, holder, at);
        assert!(!is_rejected(issued), "issued after the change");
        is_rejected(before)
    };
    let change = |role| {
        let change = Box::new(NodeChange::from_role(role));
        vec![ConfigDelta::NodeChange { node: node_id(2), expected: None, change }]
    };
    log.apply_config(change(NodeRole::Candidate));
    assert!(!revoked(&log, 2));
    log.apply_config(change(NodeRole::Regular));
    assert!(revoked(&log, 2));
    log.apply_config(change(NodeRole::Drained));
    assert!(!revoked(&log, 2), "it had nothing more to lose");
    log.apply_config(change(NodeRole::Regular));
    let witness = Box::new(NodeChange::from_witness(true));
    log.apply_config(vec![ConfigDelta::NodeChange {
        node: node_id(2),
        expected: None,
        change: witness,
    }]);
    assert!(!revoked(&log, 2));
    log.apply_config(change(NodeRole::Offline));
    assert!(revoked(&log, 2), "it voted as a witness");
    log.apply_config(vec![ConfigDelta::NodeRemove { node: node_id(2) }]);
    assert!(revoked(&log, 2));
}

#[test]
fn the_oldest_revocation_is_forgotten_beyond_the_limit() {
    let mut log = Log::new();
    let holder = |number: usize| HolderUuid(Uuid::from_u128(number as u128));
    for number in 0..=REVOKED_MAX {
        log.apply_config(delta(TrustChange::Revoke { holder: holder(number) }));
    }
    let revoked = &log.state.trust.revoked;
    assert_eq!(revoked.len(), REVOKED_MAX);
    assert!(!revoked.contains_key(&holder(0)) && revoked.contains_key(&holder(1)));
}

#[test]
fn old_ca_is_forgotten_at_once_without_pending_nodes() {
    let mut log = with_switched_ca();
    log.apply_config(delta(retire(&[])));
    assert_eq!(log.state.trust.retiring, None);
    let again = log.assert_rejected(log.config_command(delta(retire(&[]))));
    assert_eq!(again.message, "CA old cannot be retired");
}

#[test]
fn retiring_a_ca_invalidates_unused_join_tokens() {
    let mut log = with_switched_ca();
    log.apply_config(vec![ConfigDelta::TokenIssue(Box::new(token("secret", Timestamp(9_000))))]);
    assert_eq!(log.state.tokens.len(), 1);
    log.apply_config(delta(retire(&[])));
    assert_eq!(log.state.tokens.len(), 0);
}
