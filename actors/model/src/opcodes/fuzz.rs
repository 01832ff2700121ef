//! Fuzz tests: any submitted bytes are either rejected or decode to an opcode that round-trips.

use super::*;

fn assert_round_trips(request: &OpRequest) {
    let text = serde_json::to_string(request).expect("encodes");
    assert_eq!(&serde_json::from_str::<OpRequest>(&text).expect("is read again"), request);
    let bytes = gantry_wire::encode(request).expect("encodes");
    assert_eq!(&gantry_wire::decode::<OpRequest>(&bytes).expect("is read again"), request);
    // The master calls these accessors on every submitted opcode, so they must not panic.
    assert!(request.op.op_id().ends_with(request.op.summary().split('(').next().unwrap_or("?")));
    let _named = request.op.clone().referenced_names();
    assert!(request.input_fields()["OP_ID"].is_string());
}

#[test]
fn any_json_is_rejected_or_round_trips() {
    bolero::check!().for_each(|bytes: &[u8]| {
        if let Ok(request) = serde_json::from_slice::<OpRequest>(bytes) {
            assert_round_trips(&request);
        }
    });
}

#[test]
fn any_message_is_rejected_or_round_trips() {
    bolero::check!().for_each(|bytes: &[u8]| {
        if let Ok(request) = gantry_wire::decode::<OpRequest>(bytes) {
            assert_round_trips(&request);
        }
    });
}
