//! Tests of the opcodes on backup repositories.

use gantry_model::names::SecretName;
use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use crate::fixture::Fixture;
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
