//! Tests of the settings of receivers and silences.

use serde_json::{Value, json};

use crate::samples::model::op;
use crate::samples::notifications::with_receiver;

fn assert_refused(name: &str, fields: Value, expected: &str) {
    let op = op(name, fields);
    let checked = crate::check_arguments(&op).and_then(|()| with_receiver().check(&op).map(drop));
    let message = checked.expect_err(expected).message;
    assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
}

#[test]
fn a_bad_setting_is_refused_with_the_name_of_its_field() {
    let login = json!({ "password": "hunter2" });
    let url = json!({ "url": "https://example.com/hunter2" });
    for (mut fields, expected) in [
        (json!({ "kind": "mail" }), "already exists"),
        (json!({ "mail_to": ["a@example.com\r\nBcc: b"] }), "mail_to"),
        (json!({ "mail_to": [] }), "mail_to"),
        (json!({ "mail_from": "root" }), "mail_from"),
        (json!({ "smtp_server": "mail.example:25" }), "smtp_server"),
        (json!({ "smtp_port": 65536 }), "smtp_port"),
        (json!({ "ca_certificates": "ca.pem" }), "ca_certificates"),
        (json!({ "ca_certificates": "-----BEGIN PRIVATE KEY-----\nhunter2" }), "private key"),
        (json!({ "ca_certificates": "-----BEGIN CERTIFICATE-----\nAAAA" }), "ca_certificates"),
        (json!({ "tags": ["a b"] }), "tags"),
        (json!({ "smtp_user": "me" }), "needs a password"),
        (json!({ "secrets": login }), "has no password"),
        (json!({ "smtp_user": "me", "secrets": login, "smtp_tls": "none" }), "unencrypted"),
        (json!({ "smtp_user": "me", "secrets": { "password": "default" } }), "password must"),
        (json!({ "secrets": { "url": "ftp://hunter2" } }), "url must"),
        (json!({ "secrets": { "signing_key": "hunter2A" } }), "signing_key must"),
        (json!({ "name": "new", "kind": "webhook", "secrets": url }), "needs a signing_key"),
        (json!({ "name": "new", "kind": "webhook", "smtp_port": 25 }), "smtp_port is only"),
        (json!({ "name": "new", "kind": "heartbeat", "severity": "error" }), "no severity"),
    ] {
        fields.as_object_mut().expect("an object").entry("name").or_insert(json!("ops"));
        assert_refused("NOTIFICATION_SET", fields, expected);
    }
}

#[test]
fn a_silence_that_would_do_nothing_is_refused() {
    for (fields, expected) in [
        (json!({ "duration": 1, "node": "node9" }), "node9"),
        (json!({ "duration": 1, "node": "node2", "instance": "web1" }), "not both"),
        (json!({ "duration": 1, "node": "node2", "code": "EINSTANCEDOWN" }), "not about nodes"),
        (json!({ "duration": 0 }), "no such silence"),
    ] {
        assert_refused("NOTIFICATION_SILENCE", fields, expected);
    }
}

#[test]
fn a_password_stays_until_its_user_is_removed() {
    let mut fixture = with_receiver();
    for (fields, has_password) in [
        (json!({ "name": "ops", "smtp_user": "me", "secrets": { "password": "x" } }), true),
        (json!({ "name": "ops", "severity": "error" }), true),
        (json!({ "name": "ops", "smtp_user": "" }), false),
    ] {
        fixture.run(op("NOTIFICATION_SET", fields));
        let receiver = fixture.state.notifications.receivers.values().next().expect("added");
        assert_eq!(receiver.secrets.contains("password"), has_password);
    }
}
