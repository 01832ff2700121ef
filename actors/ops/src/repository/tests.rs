//! Tests of the opcodes on backup repositories.

use gantry_model::jobs::steps::StepAction;
use gantry_model::names::SecretName;
use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps};
use crate::samples::model::op;

/// An OP_REPOSITORY_SET whose secrets the master has sealed as `secret`.
fn sealed_set(secret: &SecretName, fields: Value) -> OpCode {
    let mut set = op("REPOSITORY_SET", fields);
    set.secret_mut().expect("has the field").take_plaintext(secret.clone()).expect("has secrets");
    set
}

#[test]
fn a_replaced_key_is_not_kept_with_the_credentials() {
    let first = SecretName("first".to_owned());
    let second = SecretName("second".to_owned());
    let mut fixture = Fixture::new();
    let add = json!({
        "name": "main", "place": "s3:https://s3.example/bucket",
        "secrets": { "key": "5e".repeat(32), "access_key": "user", "secret_key": "sesame" },
    });
    fixture.run(sealed_set(&first, add));
    let change_key = json!({ "name": "main", "secrets": { "key": "6f".repeat(32) } });
    fixture.run(sealed_set(&second, change_key));

    let repository = super::find(&fixture.state, None).expect("was added");
    let in_use: Vec<_> = repository.sealed_secret_names().cloned().collect();
    assert_eq!(in_use, [second, first.credentials()]);
    assert_eq!(repository.credentials.names().collect::<Vec<_>>(), ["access_key", "secret_key"]);
}

fn secrets_in_use(fixture: &Fixture) -> Vec<&str> {
    let repository = super::find(&fixture.state, None).expect("was added");
    repository.sealed_secret_names().map(|name| name.0.as_str()).collect()
}

#[test]
fn the_keys_of_failed_changes_are_kept_until_a_change_succeeds() {
    let change_key = |secret: &str| {
        let fields = json!({ "name": "main", "secrets": { "key": "6f".repeat(32) } });
        sealed_set(&SecretName(secret.to_owned()), fields)
    };
    let mut fixture = Fixture::new();
    let add = json!({ "name": "main", "place": "/srv/b", "secrets": { "key": "5e".repeat(32) } });
    fixture.run(sealed_set(&SecretName("first".to_owned()), add));
    for secret in ["second", "third"] {
        let change = change_key(secret);
        let plan = fixture.check(&change).expect("accepted");
        for step in all_steps(&change, &plan) {
            // The job fails at the node's task.
            if matches!(step.action, StepAction::Call { .. }) {
                break;
            }
            assert!(step.undo.is_none());
            fixture.execute(&step.action).expect("stored");
        }
    }
    fixture.run(op("REPOSITORY_SET", json!({ "name": "main", "keep_last": 3 })));
    assert_eq!(secrets_in_use(&fixture), ["first", "second", "third"]);

    fixture.run(change_key("fourth"));
    assert_eq!(secrets_in_use(&fixture), ["fourth"]);
}

#[test]
fn a_schedule_whose_tag_no_instance_has_is_reported_by_the_job_and_by_verify() {
    let mut fixture = crate::samples::backups::with_original();
    let change = json!({ "name": "main", "schedule": "@daily", "tag": "prodd" });
    let change = op("REPOSITORY_SET", change);
    let log = |fixture: &Fixture, op: &gantry_model::opcodes::OpCode| {
        let steps = crate::fixture::all_steps(op, &fixture.check(op).expect("accepted"));
        steps.into_iter().filter_map(|step| step.log_message).collect::<String>()
    };
    let expected = "backs up nothing, because no instance has the tag prodd";
    assert!(log(&fixture, &change).contains(expected));
    fixture.run(change);
    let verify = op("CLUSTER_VERIFY_CONFIG", json!({}));
    assert!(log(&fixture, &verify).contains(expected));
    fixture.run(op("TAGS_SET", json!({ "kind": "instance", "name": "web1", "tags": ["prodd"] })));
    assert!(!log(&fixture, &verify).contains(expected));
}
