//! Fuzz tests: no input makes the decoder panic or expands into a much larger value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::*;

/// A message that contains every kind of field that real messages use.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Message {
    flag: bool,
    number: i64,
    text: String,
    bytes: Bytes,
    list: Vec<Message>,
    map: BTreeMap<String, Message>,
    choice: Option<Choice>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Choice {
    Unit,
    Number(u32),
    Record { inner: Box<Message> },
}

impl Message {
    /// The number of records in this message, including itself.
    fn n_records(&self) -> usize {
        let inner = match &self.choice {
            Some(Choice::Record { inner }) => inner.n_records(),
            _ => 0,
        };
        let listed: usize = self.list.iter().chain(self.map.values()).map(Self::n_records).sum();
        1 + inner + listed
    }
}

#[test]
fn any_bytes_are_rejected_or_round_trip() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let Ok(message) = decode::<Message>(bytes) else { return };
        // Each record takes at least one byte, for its field count.
        assert!(message.n_records() <= bytes.len());
        let encoded = encode(&message).expect("what was read can be written");
        match decode::<Message>(&encoded) {
            Ok(decoded) => assert_eq!(decoded, message),
            // Omitted fields are now written explicitly, which can add a level of nesting.
            Err(error) => assert!(matches!(error, CodecError::TooDeep), "{error}"),
        }
    });
}

#[test]
fn rmp_serde_alone_reads_the_same_value() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let Ok(message) = decode::<Message>(bytes) else { return };
        assert_eq!(rmp_serde::from_slice::<Message>(bytes).ok(), Some(message));
    });
}

#[test]
fn any_bytes_are_refused_or_a_value_within_the_limits() {
    bolero::check!().for_each(|bytes: &[u8]| {
        // Input that fails the check could overflow the decoder's stack.
        if check_structure(bytes).is_ok() {
            let read = decoder::from_slice::<serde::de::IgnoredAny>(bytes);
            assert!(read.is_ok(), "the check accepted what the decoder rejects: {read:?}");
        }
    });
}
