//! Fuzz tests: any input is either rejected or yields a valid filter that round-trips.

use super::*;

fn assert_round_trips(filter: &Filter) {
    assert_eq!(filter.check_limits(), Ok(()));
    let text = serde_json::to_string(filter).expect("encodes");
    assert_eq!(&serde_json::from_str::<Filter>(&text).expect("is read again"), filter);
    let bytes = gantry_wire::encode(filter).expect("encodes");
    assert_eq!(&gantry_wire::decode::<Filter>(&bytes).expect("is read again"), filter);
}

#[test]
fn any_json_is_rejected_or_round_trips() {
    bolero::check!().for_each(|bytes: &[u8]| {
        if let Ok(filter) = serde_json::from_slice::<Filter>(bytes) {
            assert_round_trips(&filter);
        }
    });
}

#[test]
fn any_message_is_rejected_or_round_trips() {
    bolero::check!().for_each(|bytes: &[u8]| {
        if let Ok(filter) = gantry_wire::decode::<Filter>(bytes) {
            assert_round_trips(&filter);
        }
    });
}
