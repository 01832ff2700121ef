//! Tests that every opcode round-trips through Ganeti's JSON format, and that invalid documents
//! are rejected.

use serde_json::json;

use super::*;

const ID: &str = "00000000-0000-4000-8000-000000000001";

/// A minimal document for each opcode.
fn minimal_documents() -> Vec<Value> {
    OpCode::minimal_documents()
}

/// The minimal document for the opcode `op_id`.
fn minimal_document(op_id: &str) -> Value {
    let found = minimal_documents().into_iter().find(|document| document["OP_ID"] == op_id);
    found.unwrap_or_else(|| panic!("{op_id} is not there"))
}

fn parse(document: &Value) -> OpRequest {
    OpRequest::from_ganeti(document).unwrap_or_else(|error| panic!("{document}: {error}"))
}

fn parse_error(document: &Value) -> OpJsonError {
    match OpRequest::from_ganeti(document) {
        Ok(request) => panic!("{document} was read as {request:?}"),
        Err(error) => error,
    }
}

fn with_field(document: &Value, field: &str, value: Value) -> Value {
    let mut changed = document.clone();
    changed[field] = value;
    changed
}

/// All fields of an opcode, with defaults filled in.
fn all_fields(document: &Value) -> Map<String, Value> {
    match parse(document).input_fields() {
        Value::Object(fields) => fields,
        other => panic!("{other} is no object"),
    }
}

// covers: O90
#[test]
fn every_opcode_round_trips() {
    for document in minimal_documents() {
        let request = parse(&document);
        let shown = request.input_fields();
        assert_eq!(parse(&shown), request, "{shown}");
        assert_eq!(parse(&shown).input_fields(), shown);
    }
}

// covers: O31
#[test]
fn instance_create_fields_round_trip() {
    let document = json!({
        "OP_ID": "OP_INSTANCE_CREATE", "instance_name": "web1", "mode": "create",
        "disk_template": "file", "pnode": "node1", "hypervisor": "kvm", "start": true,
        "hvparams": { "acpi": false, "vnc_bind_address": "default", "cpu_cores": 2 },
        "beparams": { "memory": 256, "vcpus": 2 }, "os_type": "debian", "tags": ["a"],
        "osparams": { "os-image": "/srv/a.raw" }, "conflicts_check": false,
        "disks": [{ "size": 128, "mode": "ro", "name": "root" }, { "size": 64 }],
        "nics": [{ "mac": "auto", "ip": "192.0.2.1", "mode": "bridged", "link": "br0" }],
        "ignore_ipolicy": true, "file_storage_dir": "a",
    });
    let shown = parse(&document).input_fields();
    for (field, value) in [
        ("hvparams", json!({ "acpi": false, "cpu_cores": 2 })),
        ("beparams", json!({ "minmem": 256, "maxmem": 256, "vcpus": 2 })),
        ("disks", json!([{ "size": 128, "mode": "ro", "name": "root" }, { "size": 64 }])),
        ("nics", json!([{ "mac": "auto", "ip": "192.0.2.1", "mode": "bridged", "link": "br0" }])),
        ("conflicts_check", json!(false)),
        ("pnode", json!("node1")),
    ] {
        assert_eq!(shown[field], value, "{field}");
    }
    assert_eq!(parse(&shown), parse(&document));
}

// covers: O90
#[test]
fn every_opcode_refuses_a_field_that_it_does_not_have() {
    for document in minimal_documents() {
        let error = parse_error(&with_field(&document, "colour", json!("red")));
        let text = error.to_string();
        assert!(matches!(&error, OpJsonError::UnknownField { field, .. } if field == "colour"));
        assert!(text.contains("colour") && text.contains("depends, "), "{text}");
    }
}

// covers: O90 O91 O92 O93 O94 O95 O96
#[test]
fn every_field_of_every_opcode_refuses_a_value_of_another_type() {
    let wrong = json!([{ "x": [1] }]);
    for document in minimal_documents() {
        for field in all_fields(&document).keys().filter(|field| *field != "OP_ID") {
            let error = parse_error(&with_field(&document, field, wrong.clone()));
            match &error {
                OpJsonError::BadValue { field: named, .. }
                | OpJsonError::NotAvailable { field: named, .. } => {
                    let joined = *named == "OP_ID" || *named == "kind";
                    assert!(named == field || joined, "{field}: {error}");
                }
                // For this field, a list of objects has the right type, and its element is refused.
                _ if field == "instances" && document["OP_ID"] == "OP_INSTANCE_MULTI_ALLOC" => {}
                other => panic!("{field}: {other}"),
            }
        }
    }
}

#[test]
fn both_halves_of_move_instance_are_refused_with_the_commands_that_work() {
    let export = json!({
        "OP_ID": "OP_BACKUP_EXPORT", "instance_name": "web1", "mode": "remote",
        "target_node": [["192.0.2.1", 4000, "magic", "hmac", "salt"]],
    });
    let import = json!({
        "OP_ID": "OP_INSTANCE_CREATE", "instance_name": "web1", "mode": "remote-import",
        "source_handshake": [0, "hmac", "salt"], "source_x509_ca": "-----BEGIN CERTIFICATE-----",
    });
    for document in [export, import] {
        let text = parse_error(&document).to_string();
        assert!(
            text.contains("`gnt-backup move`") && text.contains("`gnt-backup import`"),
            "{text}"
        );
    }
}

// covers: O90
#[test]
fn a_missing_field_equals_null() {
    for document in minimal_documents() {
        let required = document.as_object().expect("an object");
        for field in all_fields(&document).keys().filter(|field| !required.contains_key(*field)) {
            let null = with_field(&document, field, Value::Null);
            assert_eq!(parse(&null), parse(&document), "{field} of {document}");
        }
    }
}

// covers: O91 O92 O93 O94 O95 O96
#[test]
fn every_opcode_accepts_the_common_parameters() {
    for document in minimal_documents() {
        let mut document = document;
        for (field, value) in [
            ("dry_run", json!(true)),
            ("debug_level", json!(2)),
            ("priority", json!(-10)),
            ("depends", json!([[7, ["success"]], ["8", []], [-1, ["error", "canceled"]]])),
            ("comment", json!("by hand")),
            ("reason", json!([["gnt:user", "maintenance", 1_795_330_800_000_000_000_u64]])),
        ] {
            document[field] = value;
        }
        let request = parse(&document);
        let common = &request.common;
        assert!(common.dry_run && common.debug_level == 2 && common.priority == -10);
        assert_eq!(common.comment.as_deref(), Some("by hand"));
        assert_eq!(common.reason[0].text, "maintenance");
        let dependencies: Vec<(u64, Option<u32>)> =
            common.depends.iter().map(|dependency| (dependency.job.0, dependency.back)).collect();
        assert_eq!(dependencies, [(7, None), (8, None), (0, Some(1))]);
        let states = [JobStatus::Error, JobStatus::Canceled];
        assert_eq!(common.depends[2].states, states);
        let shown = request.input_fields();
        assert_eq!(shown["depends"][2], json!([-1, ["error", "canceled"]]));
        assert_eq!(parse(&shown), request);
    }
}

// covers: O92 O93 O94 O95 O96
#[test]
fn invalid_common_parameters_are_rejected() {
    let delay = json!({ "OP_ID": "OP_TEST_DELAY", "duration": 1 });
    for (field, value) in [
        ("priority", json!(5)),
        ("priority", json!(-20)),
        ("priority", json!(300)),
        ("priority", json!("high")),
        ("priority", json!(0.5)),
        ("depends", json!([7])),
        ("depends", json!([[7]])),
        ("depends", json!([[0, []]])),
        ("depends", json!([["x", []]])),
        ("depends", json!([[1.5, []]])),
        ("depends", json!([[-5_000_000_000_i64, []]])),
        ("depends", json!([[7, ["running"]]])),
        ("depends", json!([[7, "success"]])),
        ("depends", json!([[7, [], 1]])),
        ("reason", json!([["gnt:user", "text"]])),
        ("reason", json!([["gnt:user", "text", "now"]])),
        ("reason", json!([["gnt:user", "text", -1]])),
        ("debug_level", json!(-1)),
        ("dry_run", json!("yes")),
        ("comment", json!(7)),
    ] {
        let error = parse_error(&with_field(&delay, field, value.clone()));
        let named = matches!(&error, OpJsonError::BadValue { field: named, .. } if *named == field);
        assert!(named, "{field}={value}: {error}");
    }
}

// covers: O97
#[test]
fn a_uuid_next_to_a_name_becomes_a_precondition() {
    for (document, field, node) in [
        (minimal_document("OP_INSTANCE_STARTUP"), "instance_uuid", false),
        (minimal_document("OP_NODE_REMOVE"), "node_uuid", true),
        (
            with_field(&minimal_document("OP_INSTANCE_CREATE"), "pnode", json!("node1")),
            "pnode_uuid",
            true,
        ),
    ] {
        let request = parse(&with_field(&document, field, json!(ID)));
        assert_eq!(request.common.expected.len(), 1, "{field}");
        let is_node = matches!(request.common.expected[0], Precondition::Node { .. });
        assert_eq!(is_node, node, "{field}");
        assert_eq!(request.input_fields()[field], json!(ID));
        assert_eq!(parse(&request.input_fields()), request);
        for wrong in [json!("web1"), json!(7), json!("")] {
            let error = parse_error(&with_field(&document, field, wrong));
            assert!(error.to_string().contains(field), "{error}");
        }
    }
}

// covers: O97 O66
#[test]
fn uuid_lists_must_match_name_lists_in_length() {
    let delay = json!({ "OP_ID": "OP_TEST_DELAY", "duration": 1, "on_nodes": ["n1", "n2"] });
    let request = parse(&with_field(&delay, "on_node_uuids", json!([ID, ID])));
    assert_eq!(request.common.expected.len(), 2);
    assert_eq!(request.input_fields()["on_node_uuids"], json!([ID, ID]));
    let error = parse_error(&with_field(&delay, "on_node_uuids", json!([ID])));
    assert!(error.to_string().contains("one id for each of the 2 names"), "{error}");
}

// covers: O97
#[test]
fn a_uuid_alone_selects_a_node_but_not_an_instance() {
    let OpCode::NodeRemove(op) = parse(&json!({ "OP_ID": "OP_NODE_REMOVE", "node_uuid": ID })).op
    else {
        panic!("another opcode");
    };
    assert_eq!(op.node_name.as_str(), ID);
    let error = parse_error(&json!({ "OP_ID": "OP_INSTANCE_STARTUP", "instance_uuid": ID }));
    let expected = OpJsonError::Missing { op_id: "OP_INSTANCE_STARTUP", field: "instance_name" };
    assert_eq!(error, expected);
}

// covers: O90
#[test]
fn invalid_documents_get_specific_errors() {
    for (document, text) in [
        (json!([]), "not a list"),
        (json!("OP_TEST_DELAY"), "not a string"),
        (json!({}), "the OP_ID of the opcode is missing"),
        (json!({ "OP_ID": "OP_NOSUCH" }), "OP_ID \"OP_NOSUCH\" is not supported"),
        (json!({ "OP_ID": 7 }), "is not supported"),
        (json!({ "OP_ID": "OP_TEST_DELAY" }), "OP_TEST_DELAY needs field \"duration\""),
        (json!({ "OP_ID": "OP_TEST_DELAY", "duration": -1 }), "-1 is not a number of seconds"),
        (json!({ "OP_ID": "OP_TEST_DELAY", "duration": 1e300 }), "is not a number of seconds"),
        (
            json!({ "OP_ID": "OP_GROUP_RENAME", "group_name": "default", "new_name": "rack 1" }),
            "field \"new_name\" of OP_GROUP_RENAME: \"rack 1\" is not the name of a node group",
        ),
    ] {
        let error = parse_error(&document).to_string();
        assert!(error.contains(text), "{error}");
    }
}

// covers: O31 O33 Q13
#[test]
fn hidden_parameters_are_read_and_shown_without_their_values() {
    let hidden = ["osparams_private", "osparams_secret"];
    let ops = ["OP_INSTANCE_CREATE", "OP_INSTANCE_REINSTALL"];
    for (op_id, field) in ops.into_iter().flat_map(|op_id| hidden.map(|field| (op_id, field))) {
        let document = with_field(&minimal_document(op_id), field, json!({ "key": "hunter2" }));
        let request = parse(&document);
        let shown = request.input_fields();
        assert_eq!(shown[field], json!({ "key": "<redacted>" }));
        let error = parse_error(&shown).to_string();
        assert!(error.contains(field), "{error}");
        let mut op = request.op;
        op.redact();
        assert!(!serde_json::to_string(&op).expect("encodes").contains("hunter2"));
    }
}

#[test]
fn invalid_parameters_get_the_command_line_errors() {
    let create = minimal_document("OP_INSTANCE_CREATE");
    let error =
        parse_error(&with_field(&create, "beparams", json!({ "vcpus": "two" }))).to_string();
    assert!(error.contains("'vcpus' (value two) is not a valid integer"), "{error}");
    let disk =
        parse_error(&with_field(&create, "disks", json!([{ "size": 1, "colour": 1 }]))).to_string();
    assert!(disk.contains("a disk with size, mode and name: unknown field `colour`"), "{disk}");
}
