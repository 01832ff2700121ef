//! Every form that serde can derive survives the codec, and forms that it never writes are refused.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ErrorChain, decode, encode};

/// Also checks that the bytes are those that rmp-serde writes without our adapters.
#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    let bytes = encode(&value).expect("encodes");
    assert_eq!(bytes, rmp_serde::to_vec_named(&value).expect("encodes"), "{value:?}");
    assert_eq!(decode::<T>(&bytes).expect("decodes"), value);
}

#[track_caller]
fn assert_refused<T: DeserializeOwned + Debug>(written: impl Serialize, reason: &str) {
    let error = decode::<T>(&encode(&written).expect("encodes")).expect_err("another form");
    let text = ErrorChain(&error).to_string();
    assert!(text.contains(reason), "{text}");
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Point {
    x: u8,
    y: Option<i8>,
}

const POINT: Point = Point { x: 1, y: Some(-2) };

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Figure {
    Empty,
    Dot(Point),
    Line(Point, Point),
    Circle { center: Point, radius: f32 },
}

#[test]
fn integers_round_trip_at_their_limits() {
    assert_round_trip((u8::MAX, u16::MAX, u32::MAX, u64::MAX, u128::MAX, 0_u128));
    assert_round_trip((i8::MIN, i16::MIN, i32::MIN, i64::MIN, i128::MIN, i64::MAX));
}

#[test]
fn all_kinds_of_structs_round_trip() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Unit;
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Newtype(Point);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Pair(u8, String);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct NoFields {}
    assert_round_trip((Unit, Some(Unit), Newtype(POINT), Pair(3, "x".into()), NoFields {}));
}

#[test]
fn all_kinds_of_variants_round_trip() {
    let circle = Figure::Circle { center: POINT, radius: 0.1 };
    assert_round_trip([Figure::Empty, Figure::Dot(POINT), Figure::Line(POINT, POINT), circle]);
}

#[test]
fn types_with_a_compact_form_round_trip() {
    let address: SocketAddr = "[2001:db8::1]:1811".parse().expect("an address");
    let ip = IpAddr::from([192, 0, 2, 1]);
    assert_round_trip((address, ip, Uuid::from_u128(7), Duration::from_millis(1_500), 2..5));
}

#[test]
fn keys_of_any_type_round_trip() {
    assert_round_trip(BTreeMap::from([((1_u8, "a".to_owned()), POINT)]));
    assert_round_trip(BTreeMap::from([(Uuid::from_u128(7), BTreeMap::from([(Some(-1), ())]))]));
}

#[test]
fn enums_with_another_representation_round_trip() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u8),
        Figure(Figure),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Internal {
        Empty,
        Dot { at: Point },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind", content = "content")]
    enum Adjacent {
        Empty,
        Dot { at: Point },
    }
    assert_round_trip([Untagged::Number(1), Untagged::Figure(Figure::Dot(POINT))]);
    assert_round_trip([Internal::Empty, Internal::Dot { at: POINT }]);
    assert_round_trip([Adjacent::Empty, Adjacent::Dot { at: POINT }]);
}

#[test]
fn flattened_fields_round_trip() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        name: String,
        #[serde(flatten)]
        point: Point,
        #[serde(flatten)]
        rest: BTreeMap<u32, bool>,
    }
    let flat = || Flat { name: "a".into(), point: POINT, rest: BTreeMap::from([(7, true)]) };
    assert_round_trip(vec![flat(), flat()]);
}

#[test]
fn lists_of_unknown_length_nest_and_are_streamed() {
    /// The multiples of 3 below a number, each with the same list for a tenth of itself.
    struct Multiples(u32);
    impl Serialize for Multiples {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let multiples = (1..self.0).filter(|n| n % 3 == 0);
            serializer.collect_seq(multiples.map(|n| (n, Self(n / 10))))
        }
    }
    let value = (Multiples(1_000), "between", Multiples(0), Multiples(1_000));
    let expected = rmp_serde::to_vec_named(&value).expect("encodes");
    assert!(expected.len() > 2 * super::SCRATCH_BYTES_MAX);
    let mut streamed = Vec::new();
    crate::encode_to(&value, &mut streamed).expect("written");
    assert_eq!(streamed, expected);
    assert_eq!(encode(&value).expect("encodes"), expected);
}

#[test]
fn an_unknown_field_is_skipped_with_all_that_it_contains() {
    #[derive(Serialize)]
    struct Newer {
        added: Vec<Figure>,
        x: u8,
    }
    let bytes = encode(&Newer { added: vec![Figure::Line(POINT, POINT)], x: 9 }).expect("encodes");
    assert_eq!(decode::<Point>(&bytes).expect("decodes"), Point { x: 9, y: None });
}

#[test]
fn a_struct_needs_the_names_of_its_fields() {
    assert_refused::<Point>((1, 2), "invalid type: sequence, expected struct Point");
    assert_refused::<Point>(BTreeMap::from([(0, 1), (1, 2)]), "expected a borrowed string");
}

#[test]
fn a_byte_string_is_not_a_list() {
    assert_refused::<Vec<u64>>(Bytes::from_static(b"abc"), "expected a sequence");
}

#[test]
fn elements_beyond_the_type_are_refused() {
    assert_refused::<(u8, u8)>((1, 2, 3), "incorrect length");
    assert_refused::<Figure>(
        BTreeMap::from([("Dot", POINT), ("Empty", POINT)]),
        "incorrect length",
    );
}

#[test]
fn a_variant_needs_its_name_and_its_content() {
    assert_refused::<Figure>(BTreeMap::<u8, u8>::new(), "invalid length 0");
    assert_refused::<Figure>(0, "expected enum Figure");
    assert_refused::<Figure>("Dot", "variant `Dot` has no content");
    assert_refused::<Figure>(BTreeMap::from([("Empty", 1)]), "expected unit");
}

#[test]
fn a_number_that_does_not_fit_is_refused() {
    assert_refused::<Vec<Point>>([BTreeMap::from([("x", 256)])], "integer `256`, expected u8");
}

#[test]
fn an_error_quotes_only_the_beginning_of_a_long_value() {
    #[track_caller]
    fn assert_short<T: DeserializeOwned + Debug>(written: impl Serialize) {
        let error = decode::<T>(&encode(&written).expect("encodes")).expect_err("another form");
        let text = ErrorChain(&error).to_string();
        assert!(text.len() < 5000 && text.ends_with("..."), "{} bytes", text.len());
    }
    let long = "ä".repeat(100_000);
    assert_short::<u8>(&long);
    assert_short::<Figure>(&long);
    assert_short::<Vec<Vec<Point>>>([[&long]]);
}
