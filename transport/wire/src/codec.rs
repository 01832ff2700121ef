//! The message codec: MessagePack with named fields.
//!
//! Fields are named because an older or newer peer cannot read positional records, or silently
//! swaps fields of the same type. Before decoding, a validation pass that does not allocate checks
//! depth, element count and trailing bytes, so a small hostile frame cannot become a large value.

mod decoder;
mod encoder;
mod mismatch;

use std::cell::RefCell;
use std::io::{self, Write};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::encoder::Encoder;
pub use self::mismatch::Mismatch;

/// Maximum size of an encoded message. Bulk data has its own connection, so the largest real
/// message is a list of 20,000 instances (about 10 MiB with all columns). A lower limit would
/// reject such lists; a higher one lets a peer use more memory per stream.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum nesting depth. Our deepest value (job, opcode, disks, parameters) has 12 levels, and a
/// user's filter nests as deep as its parentheses. A higher limit costs stack space.
pub const DEPTH_MAX: usize = 64;

/// Maximum number of elements (scalars, keys, containers) in a message. A list of 20,000 instances
/// with 40 columns has 0.8 million. A decoded element takes at most a few hundred bytes, so this
/// bounds memory amplification. A byte string counts as one element, and is never read as a list.
pub const ELEMENTS_MAX: usize = 2_000_000;

/// Maximum number of empty maps and lists in a message. The worst amplification is one byte that
/// decodes to a record of default fields, a few hundred bytes; this limit caps it at tens of MiB.
/// It must allow a list of 20,000 instances with a few empty lists each.
pub const EMPTY_CONTAINERS_MAX: usize = 100_000;

/// Size of the encoding buffer that each thread keeps. Larger values allocate twice; a higher limit
/// costs memory in every thread that has ever encoded a large value.
const SCRATCH_BYTES_MAX: usize = 16 * 1024;

/// Initial capacity for an encoded value, enough for most messages. A lower value causes several
/// reallocations per message; a higher one wastes memory.
const INITIAL_CAPACITY_BYTES: usize = 128;

/// An error from encoding or decoding.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The message is longer than [`FRAME_BYTES_MAX`].
    #[error("{bytes} bytes exceed the frame limit of {FRAME_BYTES_MAX}")]
    TooLarge {
        /// The actual size in bytes.
        bytes: usize,
    },
    /// The value is nested deeper than [`DEPTH_MAX`].
    #[error("nested deeper than {DEPTH_MAX} levels")]
    TooDeep,
    /// More than [`ELEMENTS_MAX`] elements.
    #[error("more than {ELEMENTS_MAX} elements")]
    TooManyElements,
    /// More than [`EMPTY_CONTAINERS_MAX`] empty containers.
    #[error("more than {EMPTY_CONTAINERS_MAX} empty maps and lists")]
    TooManyEmpty,
    /// The bytes end inside a value.
    #[error("truncated after {bytes} bytes")]
    Truncated {
        /// The length of the input.
        bytes: usize,
    },
    /// Bytes follow the value.
    #[error("{bytes} bytes follow the value")]
    Trailing {
        /// The number of extra bytes.
        bytes: usize,
    },
    /// A marker that MessagePack does not define, or extension types, which we do not use.
    #[error("unexpected marker {marker:#04x}")]
    BadMarker {
        /// The marker byte.
        marker: u8,
    },
    /// Valid MessagePack, but not of the expected type.
    #[error("not a {expected}")]
    WrongType {
        /// Name of the Rust type.
        expected: &'static str,
        /// The decoder's error.
        #[source]
        source: Mismatch,
    },
    /// The value cannot be encoded.
    #[error("cannot encode")]
    Encode(#[source] rmp_serde::encode::Error),
    /// The encoded value cannot be written.
    #[error("cannot write the encoded value")]
    Write(#[source] io::Error),
}

/// Appends the encoding of `value` to `buffer`, which is drained into `writer` if there is one.
fn write_into<T: Serialize + ?Sized>(
    buffer: Vec<u8>,
    writer: Option<&mut dyn Write>,
    value: &T,
) -> Result<Vec<u8>, CodecError> {
    let mut encoder = Encoder::new(buffer, writer);
    let written = value.serialize(&mut encoder);
    encoder.finish(written)
}

fn check_size(encoded: &[u8]) -> Result<(), CodecError> {
    match encoded.len() {
        bytes if bytes > FRAME_BYTES_MAX => Err(CodecError::TooLarge { bytes }),
        _ => Ok(()),
    }
}

/// Encodes a value with named fields.
///
/// # Errors
/// [`CodecError::TooLarge`] if the result exceeds [`FRAME_BYTES_MAX`], which no peer would accept;
/// [`CodecError::Encode`] if serialization fails.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    let encoded = write_into(Vec::with_capacity(INITIAL_CAPACITY_BYTES), None, value)?;
    check_size(&encoded)?;
    Ok(encoded)
}

/// Like [`encode`], but with a single allocation of the exact size. Use it for frequent messages.
///
/// # Errors
/// As [`encode`].
pub fn encode_bytes<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, CodecError> {
    // Take the buffer rather than borrow it, because serializing a value may encode another one.
    write_into(SCRATCH.take(), None, value).and_then(copy_from_scratch)
}

thread_local! {
    /// An empty buffer for [`encode_bytes`].
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

fn copy_from_scratch(mut buffer: Vec<u8>) -> Result<Bytes, CodecError> {
    check_size(&buffer)?;
    let encoded = Bytes::copy_from_slice(&buffer);
    if buffer.capacity() <= SCRATCH_BYTES_MAX {
        buffer.clear();
        SCRATCH.set(buffer);
    }
    Ok(encoded)
}

/// Encodes a value of any size piece by piece, for example to hash it.
///
/// # Errors
/// [`CodecError::Encode`] or [`CodecError::Write`] if serialization or `writer` fails.
pub fn encode_to<T: Serialize + ?Sized>(
    value: &T,
    writer: &mut dyn Write,
) -> Result<(), CodecError> {
    write_into(Vec::new(), Some(writer), value).map(drop)
}

/// Decodes one value that fills `bytes` exactly.
///
/// # Errors
/// [`CodecError::WrongType`] if the value is not a `T`; another [`CodecError`] if the input is
/// malformed, exceeds a limit or has trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    check_size(bytes)?;
    check_structure(bytes)?;
    decoder::from_slice(bytes)
        .map_err(|source| CodecError::WrongType { expected: std::any::type_name::<T>(), source })
}

/// Checks the structure and the limits of one value without decoding it.
fn check_structure(bytes: &[u8]) -> Result<(), CodecError> {
    let mut scanner = Scanner { bytes, position: 0 };
    // Elements still to read at each open level. A fixed array avoids allocating.
    let mut remaining = [0_u64; DEPTH_MAX];
    let mut depth = 0;
    let mut n_elements = 0_usize;
    let mut n_empty = 0_usize;
    loop {
        n_elements += 1;
        if n_elements > ELEMENTS_MAX {
            return Err(CodecError::TooManyElements);
        }
        let (n_children, is_container) = scanner.skip_element()?;
        if n_children == 0 && is_container {
            n_empty += 1;
            if n_empty > EMPTY_CONTAINERS_MAX {
                return Err(CodecError::TooManyEmpty);
            }
        }
        if n_children > 0 {
            if depth == DEPTH_MAX {
                return Err(CodecError::TooDeep);
            }
            remaining[depth] = n_children;
            depth += 1;
        } else {
            while depth > 0 {
                remaining[depth - 1] -= 1;
                if remaining[depth - 1] > 0 {
                    break;
                }
                depth -= 1;
            }
        }
        if depth == 0 {
            break;
        }
    }
    match bytes.len() - scanner.position {
        0 => Ok(()),
        rest => Err(CodecError::Trailing { bytes: rest }),
    }
}

struct Scanner<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl Scanner<'_> {
    /// Skips one marker and its payload. Returns the number of child elements and whether the
    /// element is a container.
    fn skip_element(&mut self) -> Result<(u64, bool), CodecError> {
        let Some(&marker) = self.bytes.get(self.position) else {
            return Err(CodecError::Truncated { bytes: self.bytes.len() });
        };
        self.position += 1;
        let (skip, children) = match marker {
            0x00..=0x7f | 0xe0..=0xff | 0xc0 | 0xc2 | 0xc3 => (0, 0),
            0x80..=0x8f => (0, 2 * u64::from(marker & 0x0f)),
            0x90..=0x9f => (0, u64::from(marker & 0x0f)),
            0xa0..=0xbf => (u64::from(marker & 0x1f), 0),
            0xc4 | 0xd9 => (self.read_number(1)?, 0),
            0xc5 | 0xda => (self.read_number(2)?, 0),
            0xc6 | 0xdb => (self.read_number(4)?, 0),
            0xcc | 0xd0 => (1, 0),
            0xcd | 0xd1 => (2, 0),
            0xca | 0xce | 0xd2 => (4, 0),
            0xcb | 0xcf | 0xd3 => (8, 0),
            0xdc => (0, self.read_number(2)?),
            0xdd => (0, self.read_number(4)?),
            0xde => (0, 2 * self.read_number(2)?),
            0xdf => (0, 2 * self.read_number(4)?),
            _ => return Err(CodecError::BadMarker { marker }),
        };
        self.skip(skip)?;
        Ok((children, matches!(marker, 0x80..=0x9f | 0xdc..=0xdf)))
    }

    fn read_number(&mut self, n_bytes: usize) -> Result<u64, CodecError> {
        let start = self.position;
        self.skip(n_bytes as u64)?;
        Ok(self.bytes[start..self.position]
            .iter()
            .fold(0, |value, byte| value << 8 | u64::from(*byte)))
    }

    fn skip(&mut self, n_bytes: u64) -> Result<(), CodecError> {
        let left = (self.bytes.len() - self.position) as u64;
        if n_bytes > left {
            return Err(CodecError::Truncated { bytes: self.bytes.len() });
        }
        self.position += n_bytes as usize;
        Ok(())
    }
}

#[cfg(test)]
mod forms;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn streaming_encoder_writes_the_same_bytes() {
        let value: Vec<String> = (0..5_000).map(|n| format!("element {n}")).collect();
        let mut pieces = Vec::new();
        encode_to(&value, &mut pieces).expect("written");
        assert!(pieces.len() > 2 * SCRATCH_BYTES_MAX);
        assert_eq!(pieces, encode(&value).expect("encodes"));
    }

    #[test]
    fn streaming_encoder_holds_only_a_part_of_a_large_value() {
        struct LongestWrite(usize);
        impl Write for LongestWrite {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0 = self.0.max(bytes.len());
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let value: BTreeMap<u32, u32> = (0..100_000).map(|n| (n, n)).collect();
        let mut longest = LongestWrite(0);
        encode_to(&value, &mut longest).expect("written");
        assert!((1..2 * SCRATCH_BYTES_MAX).contains(&longest.0), "{}", longest.0);
    }

    #[test]
    fn a_writer_that_fails_is_an_error() {
        let mut full = [0_u8; 2];
        let written = encode_to("more than two bytes", &mut full.as_mut_slice());
        assert!(matches!(written, Err(CodecError::Write(_))), "{written:?}");
    }

    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    enum Shape {
        Nothing,
        One(Option<u8>),
        Two(i64, char),
        Named { bytes: Bytes, list: Vec<(f32, f64, bool)>, unit: () },
    }

    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Blank;

    #[test]
    fn every_kind_of_value_round_trips() {
        let named = Shape::Named {
            bytes: Bytes::from_static(b"\xff\x00"),
            list: vec![(0.5, -1e300, true), (f32::MIN, f64::MAX, false)],
            unit: (),
        };
        let two = |n| Shape::Two(n, 'ß');
        let shapes = vec![Shape::Nothing, Shape::One(None), Shape::One(Some(200)), named];
        let numbers =
            [i64::MIN, i64::from(i32::MIN), -32_768, -129, -33, -1, 127, 65_536, i64::MAX];
        let long = "x".repeat(70_000);
        let value = (shapes, numbers.map(two), Blank, long, vec![7_u16; 70_000], u64::MAX);
        let bytes = encode(&value).expect("encodes");
        let decoded: (Vec<Shape>, [Shape; 9], Blank, String, Vec<u16>, u64) =
            decode(&bytes).expect("decodes");
        assert_eq!(decoded, value);
    }

    #[test]
    fn type_mismatch_names_the_expected_type() {
        let text = |error: CodecError| crate::ErrorChain(&error).to_string();
        let wrong = text(decode::<Vec<u8>>(&encode("text").expect("encodes")).expect_err("a text"));
        assert!(wrong.contains("invalid type: string \"text\", expected a sequence"), "{wrong}");
        let unknown = encode(&"Unknown").expect("encodes");
        assert!(text(decode::<Shape>(&unknown).expect_err("unknown")).contains("unknown variant"));
        let lacking = encode(&"One").expect("encodes");
        assert!(text(decode::<Shape>(&lacking).expect_err("lacking")).contains("Shape"));
    }

    #[test]
    fn a_five_byte_claim_of_four_billion_elements_is_refused() {
        for marker in [0xdd, 0xdf, 0xdb, 0xc6] {
            let bytes = [marker, 0xff, 0xff, 0xff, 0xff];
            assert!(matches!(decode::<Vec<u8>>(&bytes), Err(CodecError::Truncated { .. })));
        }
    }

    #[test]
    fn a_megabyte_of_empty_maps_is_walked_without_building_anything() {
        let n: u32 = 2_500_000;
        let mut bytes = vec![0xdd];
        bytes.extend(n.to_be_bytes());
        bytes.resize(5 + n as usize, 0x80);
        assert!(matches!(decode::<Vec<BTreeMap<u8, u8>>>(&bytes), Err(CodecError::TooManyEmpty)));
    }

    #[test]
    fn too_many_elements_are_refused() {
        let n: u32 = 2_500_000;
        let mut bytes = vec![0xdd];
        bytes.extend(n.to_be_bytes());
        bytes.resize(5 + n as usize, 0x07);
        assert!(matches!(decode::<Vec<u8>>(&bytes), Err(CodecError::TooManyElements)));
    }

    #[test]
    fn a_small_frame_cannot_become_a_large_value() {
        #[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        struct Record {
            numbers: [u64; 32],
        }
        // A mebibyte of records of 256 bytes, each written as one byte.
        let n: u32 = 1024 * 1024;
        let mut bytes = vec![0xdd];
        bytes.extend(n.to_be_bytes());
        bytes.resize(5 + n as usize, 0x80);
        assert!(matches!(decode::<Vec<Record>>(&bytes), Err(CodecError::TooManyEmpty)));
    }

    #[test]
    fn nesting_beyond_the_limit_is_refused() {
        let mut bytes = vec![0x91; DEPTH_MAX + 1];
        bytes.push(0xc0);
        assert!(matches!(decode::<Vec<u8>>(&bytes), Err(CodecError::TooDeep)));
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(&7_u8).expect("encodes");
        bytes.push(0);
        assert!(matches!(decode::<u8>(&bytes), Err(CodecError::Trailing { bytes: 1 })));
    }

    #[test]
    fn extension_types_are_refused() {
        assert!(matches!(decode::<u8>(&[0xd4, 1, 0]), Err(CodecError::BadMarker { marker: 0xd4 })));
    }

    proptest! {
        #[test]
        fn any_value_round_trips(value: (u64, String, Vec<Option<i32>>, BTreeMap<String, bool>)) {
            let bytes = encode(&value).expect("encodes");
            let decoded: (u64, String, Vec<Option<i32>>, BTreeMap<String, bool>) =
                decode(&bytes).expect("decodes");
            prop_assert_eq!(&encode_bytes(&value).expect("encodes"), &bytes);
            prop_assert_eq!(decoded, value);
        }

        #[test]
        fn any_bytes_give_a_value_or_an_error(bytes: Vec<u8>) {
            let _ignored = decode::<BTreeMap<String, Vec<u64>>>(&bytes);
        }
    }
}
