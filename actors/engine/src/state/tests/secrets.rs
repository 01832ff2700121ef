//! Tests of secret job parameters, which stay in the state only until their job ends.

use std::collections::BTreeMap;

use gantry_model::config::trust::{SealedSecret, TrustChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{JobId, KeyGeneration};
use gantry_model::names::{InstanceName, SecretName};
use gantry_model::opcodes::{InstanceReinstall, NewJob, OpCode};
use gantry_model::params::{PrivateParams, SecretParams};

use super::sample::{Log, request_id};
use crate::state::{Applied, Command};

fn sealed_secret(generation: u64) -> SealedSecret {
    let generation = KeyGeneration(generation);
    SealedSecret { generation, nonce: vec![1; 12], sealed: vec![2; 32] }
}

/// A cluster whose key has generation 1.
fn with_cluster_key() -> Log {
    let mut log = Log::new();
    let secrets = BTreeMap::from([(SecretName::ca_key("old"), sealed_secret(1))]);
    let first = TrustChange::KeyRotate { expected: KeyGeneration(0), secrets };
    log.apply_config(vec![ConfigDelta::Trust(Box::new(first))]);
    log
}

fn job(params: SecretParams) -> NewJob {
    let op = InstanceReinstall {
        instance_name: InstanceName::new("web1.example.com").expect("a name"),
        os_type: None,
        force_variant: false,
        osparams: BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        osparams_secret: params,
        wipe_all_disks: false,
    };
    NewJob { ops: vec![OpCode::from(op).into()] }
}

fn job_with_secret(secret: &SecretName) -> NewJob {
    let names = [("key".to_owned(), String::new())].into_iter().collect();
    job(SecretParams::Sealed { secret: secret.clone(), names })
}

fn submission(log: &Log, request: u64, generation: u64) -> (SecretName, Command) {
    let name = SecretName::parameters(request_id(request), 0, 0);
    let command = Command::Submit {
        term: log.term(),
        request: request_id(request),
        jobs: vec![job_with_secret(&name)],
        secrets: BTreeMap::from([(name.clone(), sealed_secret(generation))]),
    };
    (name, command)
}

fn submit(log: &mut Log, request: u64) -> (SecretName, JobId) {
    let (name, command) = submission(log, request, 1);
    match log.apply(command) {
        Applied::Jobs(ids) => (name, ids[0]),
        other => panic!("not submitted: {other:?}"),
    }
}

// covers: Q13 P14
#[test]
fn job_secret_is_erased_when_the_job_ends() {
    let mut log = with_cluster_key();
    let (name, id) = submit(&mut log, 7);
    assert!(log.state.secrets.contains_key(&name));
    assert_eq!(log.apply(log.cancel_command(id)), Applied::Done);
    assert!(!log.state.secrets.contains_key(&name));
    let input = &log.state.jobs[&id].ops[0].input.op;
    assert_eq!(input.secret(), None);
    let shown = log.state.jobs[&id].inputs()[0]["osparams_secret"].to_string();
    assert_eq!(shown, r#"{"key":"<redacted>"}"#);
}

#[test]
fn retried_submission_does_not_restore_the_secret() {
    let mut log = with_cluster_key();
    let (name, id) = submit(&mut log, 7);
    log.apply(log.cancel_command(id));
    let (_, again) = submit(&mut log, 7);
    assert_eq!(again, id);
    assert!(!log.state.secrets.contains_key(&name));
}

#[test]
fn key_rotation_must_include_job_secrets() {
    let mut log = with_cluster_key();
    let (name, _) = submit(&mut log, 7);
    let rotate = |names: Vec<SecretName>| {
        let secrets = names.into_iter().map(|name| (name, sealed_secret(2))).collect();
        let change = TrustChange::KeyRotate { expected: KeyGeneration(1), secrets };
        vec![ConfigDelta::Trust(Box::new(change))]
    };
    let ca_key = SecretName::ca_key("old");
    let incomplete = log.config_command(rotate(vec![ca_key.clone()]));
    assert!(log.assert_rejected(incomplete).message.contains("is not sealed with the new key"));
    log.apply_config(rotate(vec![ca_key, name.clone()]));
    assert_eq!(log.state.secrets[&name].generation, KeyGeneration(2));
}

#[test]
fn job_cannot_refer_to_a_secret_from_outside_its_submission() {
    let mut log = with_cluster_key();
    let theft = log.submit_command(7, vec![job_with_secret(&SecretName::ca_key("old"))]);
    assert_eq!(log.assert_rejected(theft).code, FaultCode::WrongInput);
}

#[test]
fn submission_sealed_with_another_key_is_rejected_as_retryable() {
    let mut log = with_cluster_key();
    let (_, command) = submission(&log, 7, 2);
    let fault = log.assert_rejected(command);
    assert!(fault.retryable, "the key was changed meanwhile: {fault:?}");
}
