//! Tests of how the flat fields of an opcode are parsed into a source.

use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use super::*;
use crate::samples::exports::import;

fn parse(fields: Value) -> Result<Source, Fault> {
    let OpCode::InstanceCreate(op) = import(fields) else { panic!("not a creation") };
    Source::parse(&op)
}

fn handshake() -> Value {
    json!({ "node": "n", "address": "a:1", "authority": "f", "secret": "s" })
}

#[test]
fn the_mode_and_the_disks_select_the_source() {
    let adopted = json!({ "mode": "create", "no_install": true, "disks": [{ "adopt": "old" }] });
    let remote = json!({ "mode": "remote-import", "source_handshake": handshake() });
    assert!(matches!(parse(json!({ "mode": "create" })), Ok(Source::Install)));
    assert!(matches!(parse(json!({ "mode": "create", "no_install": true })), Ok(Source::Empty)));
    assert!(matches!(parse(adopted), Ok(Source::Adopt)));
    assert!(matches!(parse(json!({})), Ok(Source::Export(_))));
    assert!(matches!(parse(remote), Ok(Source::Remote(_))));
}

#[test]
fn a_restore_names_its_own_backup_unless_it_has_a_src_path() {
    for (src_path, name) in [(None, "web1"), (Some("db1"), "db1")] {
        let source = parse(json!({ "mode": "restore", "src_path": src_path }));
        assert!(matches!(source, Ok(Source::Backup(backup)) if backup.instance.as_str() == name));
    }
}

#[test]
fn a_field_of_another_source_is_refused() {
    let remote =
        json!({ "mode": "remote-import", "source_handshake": handshake(), "src_path": "a" });
    for (fields, text) in [
        (json!({ "mode": "remote-import" }), "need each other"),
        (json!({ "source_handshake": handshake() }), "need each other"),
        (remote, "src_node and src_path need mode import"),
        (json!({ "live": true }), "live needs mode restore"),
        (json!({ "mode": "restore", "live": true, "start": false }), "live needs mode restore"),
        (json!({ "repository": "main" }), "repository and backup need mode restore"),
        (json!({ "mode": "restore", "compress": "gzip" }), "compress need mode import"),
        (json!({ "mode": "restore", "backup": "newest" }), "backup: "),
        (json!({ "mode": "restore", "src_path": "/srv/a" }), "src_path: "),
        (json!({ "mode": "create", "no_nics": true }), "no_nics need mode import"),
        (json!({ "mode": "create", "keep_identity": true }), "keep_identity needs mode import"),
        (json!({ "no_install": true }), "cannot use no_install or adopt"),
        (json!({ "disks": [{ "adopt": "old" }] }), "cannot use no_install or adopt"),
        (json!({ "no_nics": true, "nics": [{}] }), "no_nics and nics are both given"),
        (json!({ "src_path": "/srv/a" }), "an absolute --src-dir needs --src-node"),
    ] {
        let Err(fault) = parse(fields.clone()) else { panic!("{fields} is accepted") };
        assert!(fault.message.contains(text), "{fields}: {fault}");
    }
}
