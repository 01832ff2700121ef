//! Property tests for decoding opcodes from arbitrary JSON, which any client can submit.
//!
//! Decoding must never panic, and a decoded opcode must survive a round trip. The inputs are
//! arbitrary documents, and documents with real field names but arbitrary values. `PROPTEST_CASES`
//! sets their number.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Map, Value, json};

use super::{OpCode, OpRequest};

/// The field names of all opcodes, plus an unknown one.
static FIELDS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let requests = OpCode::minimal_documents().into_iter();
    let documents =
        requests.map(|op| OpRequest::from_ganeti(&op).expect("an opcode").input_fields());
    let names =
        documents.flat_map(|op| op.as_object().expect("an object").clone()).map(|(name, _)| name);
    names.chain(["unheard_of".to_owned()]).collect::<BTreeSet<_>>().into_iter().collect()
});

/// Values that some field accepts, and near misses.
fn likely_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        4 => select(vec![
            json!("web1"), json!("node1.example"), json!("file"), json!("hard"), json!("soft"),
            json!("instance"), json!("cluster"), json!("node"), json!("nodegroup"), json!(""),
            json!("00000000-0000-4000-8000-000000000001"), json!("../x"), json!([]), json!({}),
            json!(["a", "owner:b"]), json!({"os-image": "/a"}), json!({"maxmem": 128}),
            json!({"kvm": {"acpi": false}}), json!([{"size": 1, "mode": "rw", "name": null}]),
        ]),
        2 => any::<bool>().prop_map(Value::from),
        2 => any::<i64>().prop_map(Value::from),
        1 => Just(Value::Null),
        1 => any::<f64>().prop_map(|number| json!(number)),
        1 => any_value(),
    ]
}

fn any_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<String>().prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map(any::<String>(), inner, 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect::<Map<_, _>>())),
        ]
    })
}

fn opcode_like() -> impl Strategy<Value = Value> {
    let op_ids: Vec<&str> = OpCode::ALL.iter().map(|(op_id, _)| *op_id).collect();
    let fields =
        prop::collection::btree_map(select(FIELDS.clone()), likely_value(), 0..FIELDS.len());
    (select(op_ids), fields).prop_map(|(op_id, fields)| json!({ op_id: fields }))
}

/// A valid opcode with at most one field changed, so that decoding often succeeds.
fn mutated_opcode() -> impl Strategy<Value = Value> {
    let near = [
        json!({"OP_CLUSTER_DESTROY": {}}),
        json!({"OP_CLUSTER_RENEW_CRYPTO": {}}),
        json!({"OP_NODE_REMOVE": {"node_name": "node1"}}),
        json!({"OP_INSTANCE_STARTUP":
            {"instance_name": "web1", "no_remember": false, "startup_paused": false}}),
        json!({"OP_INSTANCE_REINSTALL": {"instance_name": "web1"}}),
        json!({"OP_TAGS_SET": {"kind": "instance", "name": "web1", "tags": ["a"]}}),
        json!({"OP_TAGS_DEL": {"kind": "cluster", "name": null, "tags": []}}),
        json!({"OP_TEST_DELAY": {"duration": 1, "on_master": true, "on_nodes": [], "repeat": 0,
            "no_locks": true}}),
    ];
    (select(near.to_vec()), select(FIELDS.clone()), likely_value(), any::<bool>()).prop_map(
        |(mut op, field, value, change)| {
            let fields = op.as_object_mut().and_then(|op| op.values_mut().next());
            if let Some(Value::Object(fields)) = fields.filter(|_| change) {
                fields.insert(field.to_owned(), value);
            }
            op
        },
    )
}

/// Decodes `document` and returns whether it is an opcode. An opcode must survive a round trip
/// through both encodings, and its accessors must work.
fn check(document: &Value) -> Result<bool, TestCaseError> {
    let decoded =
        catch_unwind(AssertUnwindSafe(|| serde_json::from_value::<OpCode>(document.clone())));
    let Ok(decoded) = decoded else {
        return Err(TestCaseError::fail(format!("a panic while reading {document}")));
    };
    let Ok(mut op) = decoded else { return Ok(false) };
    let json = serde_json::to_value(&op).map_err(|error| TestCaseError::fail(error.to_string()))?;
    let round_tripped: OpCode = serde_json::from_value(json).map_err(|error| {
        TestCaseError::fail(format!("{document} was read, and is not any more: {error}"))
    })?;
    prop_assert_eq!(&round_tripped, &op);
    let bytes = gantry_wire::encode(&op).map_err(|error| TestCaseError::fail(error.to_string()))?;
    let round_tripped: OpCode =
        gantry_wire::decode(&bytes).map_err(|error| TestCaseError::fail(error.to_string()))?;
    prop_assert_eq!(&round_tripped, &op);
    prop_assert!(op.summary().starts_with(op.op_id().trim_start_matches("OP_")));
    let _names = op.referenced_names();
    prop_assert!(OpRequest::from(op).input_fields()["OP_ID"].is_string());
    Ok(true)
}

proptest! {
    // covers: O90
    #[test]
    fn opcode_with_arbitrary_fields_is_decoded_or_rejected(document in opcode_like()) {
        check(&document)?;
    }

    #[test]
    fn mutated_opcode_is_decoded_or_rejected(document in mutated_opcode()) {
        check(&document)?;
    }

    #[test]
    fn arbitrary_json_is_decoded_or_rejected(document in any_value()) {
        check(&document)?;
    }
}

/// Checks that some generated documents decode. Otherwise the properties could hold vacuously.
#[test]
fn many_mutated_opcodes_are_valid() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut n_read = 0;
    for _ in 0..200 {
        let tree = mutated_opcode().new_tree(&mut runner).expect("a document");
        let document = proptest::strategy::ValueTree::current(&tree);
        n_read += usize::from(check(&document).expect("the property holds"));
    }
    assert!(n_read > 50, "{n_read}");
}
