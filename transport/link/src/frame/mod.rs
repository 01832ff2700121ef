//! Length-prefixed framing on a stream.
//!
//! Each [`Frame`] is preceded by its length as four big-endian bytes, not counting the prefix.
//! [`FrameReader`] does no I/O, so tests can feed it any bytes in any split. Hellos use the codec's
//! named encoding, which every version can read. All other frames use the [`compact`] encoding of
//! the negotiated version. This module does not inspect message bodies.

mod compact;

use bytes::{Buf, BufMut, Bytes, BytesMut};
pub(crate) use compact::CompactError;
use compact::{EnvelopeReader, EnvelopeWriter, put_number, take_number, take_u8};
use gantry_wire::{Access, AskError, CodecError, Envelope};
use serde::{Deserialize, Serialize};

use crate::hello::{BulkHello, BulkReply, Hello, HelloRefused, HelloReply};
use crate::limits::FRAME_OVERHEAD_BYTES_MAX;

/// The frame size limit after the hello, which is the codec's own limit.
pub(crate) const FRAME_BYTES_MAX: usize = gantry_wire::FRAME_BYTES_MAX;

/// The frame size limit for hellos and for peers without a certificate. A joiner sends a token and
/// a certificate request, together under 2 KiB. A lower limit could cut off a later version's
/// feature list. A higher limit lets anyone who reaches the port use more memory per connection.
pub(crate) const UNAUTHENTICATED_FRAME_BYTES_MAX: usize = 64 * 1024;

/// Bytes reserved ahead of the received data. The length prefix is not trusted, so memory grows
/// only as data arrives. A lower value copies large frames more often; a higher value lets a false
/// length waste more memory.
const RESERVE_BYTES: usize = 64 * 1024;

/// The minimum growth of a frame buffer. A lower value allocates every few frames; a higher value
/// costs more memory for each lane of an idle peer.
const BUFFER_BLOCK_BYTES: usize = 8 * 1024;

const LENGTH_BYTES: usize = 4;

/// One of the message streams between two peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Small messages that others wait for: locks, jobs and consensus.
    Control,
    /// Everything else.
    User,
}

impl Lane {
    pub(crate) const ALL: [Self; 2] = [Self::Control, Self::User];

    /// Chooses the lane for a message. Messages forwarded for read-only users take the user lane,
    /// so that they cannot delay the cluster's own traffic.
    pub(crate) fn for_envelope(envelope: &Envelope, control_kinds: &[String]) -> Self {
        let is_control = control_kinds.iter().any(|kind| kind == envelope.to.kind());
        let is_trusted = envelope.origin.is_none_or(|origin| origin.may(Access::Operate));
        if is_control && is_trusted { Self::Control } else { Self::User }
    }

    pub(crate) fn index(self) -> usize {
        match self {
            Self::Control => 0,
            Self::User => 1,
        }
    }
}

/// A frame on a stream.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Frame {
    /// The dialer's first frame on the first stream.
    Hello(Hello),
    /// The reply to an accepted hello. A refusal instead closes the connection with its reason.
    HelloReply(HelloReply),
    /// The reply to a refused hello on a local connection.
    HelloRefused(HelloRefused),
    /// The dialer's only frame on a bulk connection.
    Bulk(BulkHello),
    /// The reply to a bulk hello. If the transfer is accepted, raw bytes follow.
    BulkReply(BulkReply),
    /// The dialer's first frame on every later stream, which names the stream's lane.
    Lane(Lane),
    /// A message without a reply.
    Tell(Envelope),
    /// A message whose reply carries the same id.
    Ask {
        /// Unique among the asks that one side sends on one connection.
        id: u64,
        envelope: Envelope,
    },
    /// The outcome of an ask.
    Reply {
        /// The ID of the ask.
        id: u64,
        /// The encoded reply, or the error.
        result: Result<Bytes, AskError>,
    },
    /// The last frame on a lane, sent when the process shuts down.
    Goodbye,
}

/// A framing error. It closes the stream and affects nothing else.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    /// The length prefix exceeds the limit.
    #[error("frame of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The length from the prefix.
        bytes: usize,
        /// The limit of this stream.
        bytes_max: usize,
    },
    /// The codec cannot decode the frame.
    #[error("bytes are not a frame")]
    Undecodable(#[source] CodecError),
    /// The frame is not valid in this version's compact encoding.
    #[error("bytes are not a frame of this version")]
    Malformed(#[source] CompactError),
    /// The stream ended inside a frame.
    #[error("stream ended {bytes} bytes into a frame")]
    Truncated {
        /// The bytes received of the frame, including its length prefix.
        bytes: usize,
    },
    /// The frame is well-formed but not allowed at this point.
    #[error("unexpected {frame} frame")]
    Unexpected {
        /// The kind of the frame.
        frame: &'static str,
    },
    /// An earlier frame was invalid, so the start of the next frame is unknown.
    #[error("stream is out of step since an earlier bad frame")]
    OutOfSync,
}

/// The handshake frames, whose encoding never changes.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Greeting {
    Hello(Hello),
    HelloReply(HelloReply),
    HelloRefused(HelloRefused),
    Bulk(BulkHello),
    BulkReply(BulkReply),
}

/// The first byte of an encoded [`Greeting`], a map with one entry. No other frame starts with it.
const GREETING_MARKER: u8 = 0x81;

const KIND_LANE: u8 = 1;
const KIND_TELL: u8 = 2;
const KIND_ASK: u8 = 3;
const KIND_REPLY: u8 = 4;
const KIND_FAILURE: u8 = 5;
const KIND_GOODBYE: u8 = 6;

/// Reserves space for a frame. Buffers grow in blocks, so that small frames share an allocation.
fn reserve_capacity(out: &mut BytesMut, bytes: usize) {
    if out.capacity() - out.len() < bytes {
        out.reserve(bytes.max(BUFFER_BLOCK_BYTES).max(out.len()));
    }
}

/// Appends a frame whose content `put` writes. Removes it again if it is too large or `put` fails.
fn append(
    out: &mut BytesMut,
    put: impl FnOnce(&mut BytesMut) -> Result<(), CodecError>,
) -> Result<(), CodecError> {
    let start = out.len();
    out.put_u32(0);
    let appended = put(out).and_then(|()| {
        let bytes = out.len() - start - LENGTH_BYTES;
        match u32::try_from(bytes) {
            Ok(length) if bytes <= FRAME_BYTES_MAX => Ok(length),
            _ => Err(CodecError::TooLarge { bytes }),
        }
    });
    match appended {
        Ok(length) => {
            out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

fn append_greeting(greeting: &Greeting, out: &mut BytesMut) -> Result<(), CodecError> {
    let encoded = gantry_wire::encode(greeting)?;
    append(out, |out| {
        out.put_slice(&encoded);
        Ok(())
    })
}

/// Appends the outcome of an ask. This needs no [`FrameWriter`], so any thread may call it.
pub(crate) fn append_reply(
    id: u64,
    result: &Result<Bytes, AskError>,
    out: &mut BytesMut,
) -> Result<(), CodecError> {
    append(out, |out| {
        let kind;
        let encoded;
        let content: &[u8] = match result {
            Ok(body) => {
                kind = KIND_REPLY;
                body
            }
            Err(error) => {
                kind = KIND_FAILURE;
                encoded = gantry_wire::encode(error)?;
                &encoded
            }
        };
        if content.len() > FRAME_BYTES_MAX {
            return Err(CodecError::TooLarge { bytes: content.len() });
        }
        reserve_capacity(out, content.len() + REPLY_OVERHEAD_BYTES_MAX);
        out.put_u8(kind);
        put_number(id, out);
        out.put_slice(content);
        Ok(())
    })
}

/// Like [`append_reply`], but limits the pending replies to `bytes_max` bytes, so that a peer that
/// asks without reading cannot fill our memory. A reply that cannot be sent becomes `Unknown`.
pub(crate) fn append_reply_bounded(
    id: u64,
    result: Result<Bytes, AskError>,
    bytes_max: usize,
    out: &mut BytesMut,
) {
    let bytes = result.as_ref().map_or(0, Bytes::len);
    let result = if out.len() + bytes > bytes_max {
        Err(AskError::Unknown("its reply was dropped: the asker does not read".to_owned()))
    } else {
        result
    };
    if let Err(error) = append_reply(id, &result, out) {
        let text = format!("its reply of {bytes} bytes cannot be sent: {error}");
        let fallback = Err(AskError::Unknown(text));
        append_reply(id, &fallback, out).expect("a short text can be encoded");
    }
}

/// The maximum size of a reply's kind and ID.
const REPLY_OVERHEAD_BYTES_MAX: usize = 11;

/// Encodes the frames of one stream.
#[derive(Debug)]
pub(crate) struct FrameWriter {
    envelopes: EnvelopeWriter,
}

impl FrameWriter {
    pub(crate) fn new() -> Self {
        Self { envelopes: EnvelopeWriter::new() }
    }

    /// Appends the frame with its length prefix.
    pub(crate) fn append(&mut self, frame: &Frame, out: &mut BytesMut) -> Result<(), CodecError> {
        match frame {
            Frame::Reply { id, result } => append_reply(*id, result, out),
            Frame::Tell(envelope) => self.append_envelope(None, envelope, out),
            Frame::Ask { id, envelope } => self.append_envelope(Some(*id), envelope, out),
            Frame::Lane(lane) => append(out, |out| {
                out.put_slice(&[KIND_LANE, lane.index() as u8]);
                Ok(())
            }),
            Frame::Goodbye => append(out, |out| {
                out.put_u8(KIND_GOODBYE);
                Ok(())
            }),
            Frame::Hello(hello) => append_greeting(&Greeting::Hello(hello.clone()), out),
            Frame::HelloReply(reply) => append_greeting(&Greeting::HelloReply(reply.clone()), out),
            Frame::HelloRefused(refusal) => {
                append_greeting(&Greeting::HelloRefused(refusal.clone()), out)
            }
            Frame::Bulk(hello) => append_greeting(&Greeting::Bulk(hello.clone()), out),
            Frame::BulkReply(reply) => append_greeting(&Greeting::BulkReply(reply.clone()), out),
        }
    }

    /// Appends an ask if there is an `id`, and a tell otherwise.
    pub(crate) fn append_envelope(
        &mut self,
        id: Option<u64>,
        envelope: &Envelope,
        out: &mut BytesMut,
    ) -> Result<(), CodecError> {
        // Check the size first. Otherwise a string could take a slot that the peer never learns of.
        let bytes = envelope.body.len() + FRAME_OVERHEAD_BYTES_MAX;
        if bytes > FRAME_BYTES_MAX {
            return Err(CodecError::TooLarge { bytes });
        }
        reserve_capacity(out, bytes + LENGTH_BYTES);
        append(out, |out| {
            match id {
                None => out.put_u8(KIND_TELL),
                Some(id) => {
                    out.put_u8(KIND_ASK);
                    put_number(id, out);
                }
            }
            self.envelopes.put(envelope, out);
            Ok(())
        })
    }
}

impl Frame {
    /// Encodes the frame with its length prefix, as the first frame of a stream.
    pub(crate) fn to_bytes(&self) -> Result<Bytes, CodecError> {
        let mut out = BytesMut::new();
        FrameWriter::new().append(self, &mut out)?;
        Ok(out.freeze())
    }

    /// The name of the frame's kind, for error messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Hello(_) => "hello",
            Self::HelloReply(_) => "hello-reply",
            Self::HelloRefused(_) => "hello-refused",
            Self::Bulk(_) => "bulk",
            Self::BulkReply(_) => "bulk-reply",
            Self::Lane(_) => "lane",
            Self::Tell(_) => "tell",
            Self::Ask { .. } => "ask",
            Self::Reply { .. } => "reply",
            Self::Goodbye => "goodbye",
        }
    }
}

/// Decodes frames incrementally.
#[derive(Debug)]
pub(crate) struct FrameReader {
    buffer: BytesMut,
    bytes_max: usize,
    out_of_sync: bool,
    envelopes: EnvelopeReader,
}

impl FrameReader {
    /// Creates a reader that rejects frames larger than `bytes_max`.
    pub(crate) fn new(bytes_max: usize) -> Self {
        let envelopes = EnvelopeReader::default();
        Self { buffer: BytesMut::new(), bytes_max, out_of_sync: false, envelopes }
    }

    /// Buffers the next bytes of the stream.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        if !self.out_of_sync {
            reserve_capacity(&mut self.buffer, bytes.len());
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// Returns the next frame, or `None` if more bytes are needed.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if self.out_of_sync {
            return Err(FrameError::OutOfSync);
        }
        let read = self.read_frame();
        if read.is_err() {
            self.out_of_sync = true;
            self.buffer = BytesMut::new();
        }
        read
    }

    /// The number of buffered bytes of an incomplete frame.
    pub(crate) fn n_buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the bytes after the last frame, for streams that continue with raw data.
    pub(crate) fn into_rest(self) -> Bytes {
        self.buffer.freeze()
    }

    /// Checks that the stream ended on a frame boundary.
    pub(crate) fn finish(&self) -> Result<(), FrameError> {
        match self.buffer.len() {
            0 => Ok(()),
            bytes => Err(FrameError::Truncated { bytes }),
        }
    }

    fn read_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let bytes = u32::from_be_bytes(*length) as usize;
        if bytes > self.bytes_max {
            return Err(FrameError::TooLarge { bytes, bytes_max: self.bytes_max });
        }
        let total = LENGTH_BYTES + bytes;
        if self.buffer.len() < total {
            self.buffer.reserve((total - self.buffer.len()).min(RESERVE_BYTES));
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        let frame = self.buffer.split_to(bytes).freeze();
        self.decode(frame).map(Some)
    }

    fn decode(&mut self, mut frame: Bytes) -> Result<Frame, FrameError> {
        if frame.first() == Some(&GREETING_MARKER) {
            return match gantry_wire::decode(&frame).map_err(FrameError::Undecodable)? {
                Greeting::Hello(hello) => Ok(Frame::Hello(hello)),
                Greeting::HelloReply(reply) => Ok(Frame::HelloReply(reply)),
                Greeting::HelloRefused(refused) => Ok(Frame::HelloRefused(refused)),
                Greeting::Bulk(hello) => Ok(Frame::Bulk(hello)),
                Greeting::BulkReply(reply) => Ok(Frame::BulkReply(reply)),
            };
        }
        self.decode_compact(&mut frame).map_err(|error| match error {
            DecodeError::Compact(error) => FrameError::Malformed(error),
            DecodeError::Codec(error) => FrameError::Undecodable(error),
        })
    }

    fn decode_compact(&mut self, frame: &mut Bytes) -> Result<Frame, DecodeError> {
        match take_u8(frame, "kind")? {
            KIND_LANE => {
                let number = usize::from(take_u8(frame, "lane")?);
                let lane = Lane::ALL.get(number).ok_or(CompactError::OutOfRange("lane"))?;
                expect_end(frame).map(|()| Frame::Lane(*lane))
            }
            KIND_TELL => Ok(Frame::Tell(self.envelopes.take(std::mem::take(frame))?)),
            KIND_ASK => {
                let id = take_number(frame, "id")?;
                Ok(Frame::Ask { id, envelope: self.envelopes.take(std::mem::take(frame))? })
            }
            KIND_REPLY => {
                let id = take_number(frame, "id")?;
                Ok(Frame::Reply { id, result: Ok(std::mem::take(frame)) })
            }
            KIND_FAILURE => {
                let id = take_number(frame, "id")?;
                let error = gantry_wire::decode(frame).map_err(DecodeError::Codec)?;
                Ok(Frame::Reply { id, result: Err(error) })
            }
            KIND_GOODBYE => expect_end(frame).map(|()| Frame::Goodbye),
            _ => Err(CompactError::Unknown("kind").into()),
        }
    }
}

/// An error in the content of a frame.
enum DecodeError {
    Compact(CompactError),
    Codec(CodecError),
}

impl From<CompactError> for DecodeError {
    fn from(error: CompactError) -> Self {
        Self::Compact(error)
    }
}

fn expect_end(frame: &Bytes) -> Result<(), DecodeError> {
    match frame.len() {
        0 => Ok(()),
        bytes => Err(DecodeError::Codec(CodecError::Trailing { bytes })),
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests {
    use gantry_wire::{ActorPath, NotDelivered};
    use proptest::prelude::*;

    use super::*;

    fn envelope(body: Vec<u8>) -> Envelope {
        let to = ActorPath::new("/cluster").expect("valid");
        Envelope::new(to, "ping".into(), body.into(), 1000)
    }

    fn frames() -> impl Strategy<Value = Frame> {
        let body = proptest::collection::vec(any::<u8>(), 0..300);
        prop_oneof![
            Just(Frame::Goodbye),
            Just(Frame::Lane(Lane::User)),
            body.clone().prop_map(|body| Frame::Tell(envelope(body))),
            (any::<u64>(), body.clone())
                .prop_map(|(id, body)| Frame::Ask { id, envelope: envelope(body) }),
            (any::<u64>(), body)
                .prop_map(|(id, body)| Frame::Reply { id, result: Ok(body.into()) }),
            any::<u64>().prop_map(|id| Frame::Reply {
                id,
                result: Err(NotDelivered::NoSuchActor("/x".to_owned()).into())
            }),
        ]
    }

    /// Nodes of different releases exchange frames, so these bytes only change with the protocol's
    /// version.
    #[test]
    fn frames_have_the_bytes_of_release_0_1() {
        let uuid = uuid::Uuid::from_u128(7);
        let ask =
            Envelope { request: Some(gantry_wire::RequestId(uuid)), hops: 1, ..envelope(vec![1]) };
        let frames = [
            Frame::Lane(Lane::User),
            Frame::Tell(envelope(vec![2, 3])),
            Frame::Ask { id: 300, envelope: ask },
            Frame::Reply { id: 300, result: Ok(vec![4].into()) },
            Frame::Reply { id: 1, result: Err(NotDelivered::NoSuchActor("/x".into()).into()) },
            Frame::Goodbye,
        ];
        let mut bytes = BytesMut::new();
        let mut writer = FrameWriter::new();
        for frame in &frames {
            writer.append(frame, &mut bytes).expect("encodes");
        }
        let released = include_str!("../../../../tests/samples/0.1.0/frames.hex");
        assert_eq!(gantry_wire::hex(&bytes), released.trim());
    }

    #[test]
    fn oversized_length_is_rejected_immediately() {
        let mut reader = FrameReader::new(100);
        reader.extend(&101_u32.to_be_bytes());
        let result = reader.next_frame();
        assert!(matches!(result, Err(FrameError::TooLarge { bytes: 101, bytes_max: 100 })));
    }

    #[test]
    fn length_prefix_alone_reserves_little_memory() {
        let mut reader = FrameReader::new(FRAME_BYTES_MAX);
        reader.extend(&u32::try_from(FRAME_BYTES_MAX).expect("fits").to_be_bytes());
        assert!(matches!(reader.next_frame(), Ok(None)));
        assert!(reader.buffer.capacity() <= 2 * RESERVE_BYTES, "{}", reader.buffer.capacity());
    }

    #[test]
    fn reader_stays_failed_after_invalid_frame() {
        let mut reader = FrameReader::new(100);
        reader.extend(&[0, 0, 0, 1, 0xc1]);
        assert!(matches!(reader.next_frame(), Err(FrameError::Malformed(_))));
        reader.extend(&Frame::Goodbye.to_bytes().expect("encodes"));
        assert!(matches!(reader.next_frame(), Err(FrameError::OutOfSync)));
    }

    #[test]
    fn truncated_frame_is_reported() {
        let mut reader = FrameReader::new(100);
        reader.extend(&[0, 0, 0]);
        assert!(matches!(reader.next_frame(), Ok(None)));
        assert!(matches!(reader.finish(), Err(FrameError::Truncated { bytes: 3 })));
    }

    proptest! {
        #[test]
        fn frames_round_trip_with_any_split(
            sent in proptest::collection::vec(frames(), 0..8),
            cuts in proptest::collection::vec(1_usize..200, 1..40),
        ) {
            let mut bytes = BytesMut::new();
            let mut writer = FrameWriter::new();
            for frame in &sent {
                writer.append(frame, &mut bytes).expect("encodes");
            }
            let mut reader = FrameReader::new(FRAME_BYTES_MAX);
            let mut received = Vec::new();
            let mut cuts = cuts.into_iter().cycle();
            while !bytes.is_empty() {
                let n = cuts.next().unwrap_or(1).min(bytes.len());
                reader.extend(&bytes.split_to(n));
                while let Some(frame) = reader.next_frame().expect("no error") {
                    received.push(frame);
                }
            }
            prop_assert_eq!(received, sent);
            prop_assert!(reader.finish().is_ok());
        }

        #[test]
        fn any_bytes_give_frames_or_an_error(pieces: Vec<Vec<u8>>) {
            let mut reader = FrameReader::new(1000);
            for piece in pieces {
                reader.extend(&piece);
                while let Ok(Some(_)) = reader.next_frame() {}
            }
        }

        #[test]
        fn complete_frame_decodes_or_gives_decode_error(body: Vec<u8>) {
            let mut reader = FrameReader::new(FRAME_BYTES_MAX);
            reader.extend(&u32::try_from(body.len()).expect("small").to_be_bytes());
            reader.extend(&body);
            let read = reader.next_frame();
            let is_decode_error = |error: &FrameError| {
                matches!(error, FrameError::Undecodable(_) | FrameError::Malformed(_))
            };
            let is_frame = read.as_ref().is_ok_and(Option::is_some);
            prop_assert!(is_frame || read.as_ref().is_err_and(is_decode_error), "{read:?}");
        }
    }
}
