//! An NBD client that reads data and block status.
//!
//! The server is a QEMU that its guest may have compromised, so every length is checked. The
//! constants are from `doc/proto.md` of the NBD project.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// The socket's read and write timeout. A lower value fails backups while storage recovers.
const IO_TIMEOUT: Duration = Duration::from_secs(300);

/// The longest reply other than disk data. QEMU sends at most 1 MiB of extents.
const REPLY_BYTES_MAX: usize = 2 << 20;

/// How many bytes one block status request covers.
const STATUS_BYTES: u64 = 1 << 30;

/// How many reads are sent before their replies. QEMU works on 16 at a time, and all must fit into
/// the socket's buffer.
const READS_IN_FLIGHT_MAX: usize = 64;

const OPTION_GO: u32 = 7;
const OPTION_STRUCTURED: u32 = 8;
const OPTION_CONTEXT: u32 = 10;
const REPLY_ACK: u32 = 1;
const READ: u16 = 0;
const BLOCK_STATUS: u16 = 7;
const DO_NOT_FRAGMENT: u16 = 1 << 2;
const CHUNK_NONE: u16 = 0;
const CHUNK_DATA: u16 = 1;
const CHUNK_STATUS: u16 = 5;

/// Reads a disk from an NBD export of QEMU.
pub struct NbdClient<S = UnixStream> {
    stream: S,
    length: u64,
    has_bitmap: bool,
    piece_bytes: Option<u64>,
    /// The ranges below `known_until` that have to be read.
    parts: VecDeque<Range<u64>>,
    known_until: u64,
}

/// The start of a chunk of a structured reply.
#[derive(PartialEq, Eq)]
struct ChunkHeader {
    kind: u16,
    /// The bytes that follow.
    length: usize,
    /// Whether the chunk ends its reply.
    is_last: bool,
}

/// `command` is the flags and the type. The offset also serves as the cookie.
fn encode_request(command: [u16; 2], part: Range<u64>) -> io::Result<Vec<u8>> {
    let length = u32::try_from(part.end - part.start).map_err(io::Error::other)?;
    let command = command.map(u16::to_be_bytes);
    let offset = part.start.to_be_bytes();
    let magic = 0x2560_9513_u32.to_be_bytes();
    Ok([&magic, command.as_flattened(), &offset, &offset, &length.to_be_bytes()].concat())
}

fn protocol_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the hypervisor has broken the NBD protocol")
}

fn server_error(text: &[u8]) -> io::Error {
    let text: String = String::from_utf8_lossy(text).chars().take(200).collect();
    io::Error::other(format!("the hypervisor says: {}", text.replace(char::is_control, " ")))
}

fn length_prefixed(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
}

impl NbdClient {
    /// Connects to `export`. [`Self::next_part`] yields the ranges that are set in the dirty
    /// `bitmap`, if one is given.
    ///
    /// # Errors
    /// An I/O error if the connection fails, or if the server violates the protocol or does not
    /// offer the export or the bitmap.
    pub fn connect(socket: &Path, export: &str, bitmap: Option<&str>) -> io::Result<Self> {
        Self::negotiate(UnixStream::connect(socket)?, export, bitmap)
    }

    /// Like [`Self::connect`], on a socket that is already connected to the server.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub fn negotiate(stream: UnixStream, export: &str, bitmap: Option<&str>) -> io::Result<Self> {
        stream
            .set_read_timeout(Some(IO_TIMEOUT))
            .and(stream.set_write_timeout(Some(IO_TIMEOUT)))?;
        let mut source = Self::from_stream(stream, 0, bitmap.is_some());
        if source.read_array::<18>()?[..16] != *b"NBDMAGICIHAVEOPT" {
            return Err(protocol_error());
        }
        // Client flags: fixed newstyle handshake, without the trailing zeros.
        source.stream.write_all(&3_u32.to_be_bytes())?;
        source.negotiate_option(OPTION_STRUCTURED, &[])?;
        let context =
            bitmap.map_or("base:allocation".into(), |name| format!("qemu:dirty-bitmap:{name}"));
        let query =
            [length_prefixed(export), 1_u32.to_be_bytes().to_vec(), length_prefixed(&context)]
                .concat();
        if source.negotiate_option(OPTION_CONTEXT, &query)?.len() != 1 {
            return Err(io::Error::other(format!("the hypervisor does not offer {context}")));
        }
        let infos =
            source.negotiate_option(OPTION_GO, &[length_prefixed(export), vec![0, 0]].concat())?;
        let length = infos.iter().find_map(|info| info.strip_prefix(&[0, 0])?.first_chunk());
        source.length = u64::from_be_bytes(*length.ok_or_else(protocol_error)?);
        Ok(source)
    }
}

impl<S: Read + Write> NbdClient<S> {
    fn from_stream(stream: S, length: u64, has_bitmap: bool) -> Self {
        Self {
            stream,
            length,
            has_bitmap,
            piece_bytes: None,
            parts: VecDeque::new(),
            known_until: 0,
        }
    }

    /// Keeps each read within an aligned block of `piece_bytes`, for servers that otherwise answer
    /// incorrectly. Such a server is not asked for holes, so they are read too.
    #[must_use]
    pub fn with_aligned_reads(self, piece_bytes: Option<u64>) -> Self {
        Self { piece_bytes, ..self }
    }

    /// Sends all requests at once. The replies may come in any order.
    fn read_pieces(&mut self, mut pending: BTreeMap<u64, &mut [u8]>) -> io::Result<()> {
        let mut requests = Vec::new();
        for (&offset, bytes) in &pending {
            let piece = offset..offset + bytes.len() as u64;
            requests.extend(encode_request([DO_NOT_FRAGMENT, READ], piece)?);
        }
        self.stream.write_all(&requests)?;
        let mut n_unfinished = pending.len();
        while n_unfinished > 0 {
            let ChunkHeader { kind, length, is_last } = self.read_chunk_header()?;
            if kind == CHUNK_DATA {
                let offset = u64::from_be_bytes(self.read_array()?);
                let bytes = pending.remove(&offset).filter(|bytes| length == 8 + bytes.len());
                self.stream.read_exact(bytes.ok_or_else(protocol_error)?)?;
            } else if (kind, length, is_last) != (CHUNK_NONE, 0, true) {
                return Err(protocol_error());
            }
            n_unfinished -= usize::from(is_last);
        }
        if pending.is_empty() { Ok(()) } else { Err(protocol_error()) }
    }

    fn read_array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }

    fn read_payload(&mut self, length: usize) -> io::Result<Vec<u8>> {
        if length > REPLY_BYTES_MAX {
            return Err(protocol_error());
        }
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }

    /// Negotiates an option and returns the replies that precede the acknowledgement.
    fn negotiate_option(&mut self, option: u32, data: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let header = [option, data.len() as u32].map(u32::to_be_bytes);
        self.stream.write_all(&[b"IHAVEOPT", header.as_flattened(), data].concat())?;
        let mut replies = Vec::new();
        while replies.len() < 8 {
            let header = self.read_array::<20>()?;
            let [kind, length] =
                [3, 4].map(|index| u32::from_be_bytes(header.as_chunks().0[index]));
            match (kind, self.read_payload(length as usize)?) {
                (REPLY_ACK, _) => return Ok(replies),
                (0x8000_0000.., text) => return Err(server_error(&text)),
                (_, reply) => replies.push(reply),
            }
        }
        Err(protocol_error())
    }

    fn read_chunk_header(&mut self) -> io::Result<ChunkHeader> {
        let header = self.read_array::<20>()?;
        let [magic, flags_and_kind, length] =
            [0, 1, 4].map(|index| u32::from_be_bytes(header.as_chunks().0[index]));
        let length = length as usize;
        match flags_and_kind as u16 {
            _ if magic != 0x668e_33ef => Err(protocol_error()),
            0x8000.. => Err(server_error(self.read_payload(length)?.get(6..).unwrap_or_default())),
            kind => Ok(ChunkHeader { kind, length, is_last: (flags_and_kind >> 16) & 1 == 1 }),
        }
    }

    /// Returns the payload of a reply that has one chunk of block status.
    fn read_status_reply(&mut self) -> io::Result<Vec<u8>> {
        let header = self.read_chunk_header()?;
        if header.kind != CHUNK_STATUS {
            return Err(protocol_error());
        }
        let payload = self.read_payload(header.length)?;
        let end = ChunkHeader { kind: CHUNK_NONE, length: 0, is_last: true };
        if header.is_last || self.read_chunk_header()? == end {
            Ok(payload)
        } else {
            Err(protocol_error())
        }
    }

    fn query_block_status(&mut self, from: u64) -> io::Result<()> {
        let end = self.length.min(from.saturating_add(STATUS_BYTES));
        self.stream.write_all(&encode_request([0, BLOCK_STATUS], from..end)?)?;
        let payload = self.read_status_reply()?;
        let mut at = from;
        for extent in payload.get(4..).unwrap_or_default().as_chunks::<8>().0 {
            let [length, flags] =
                [0, 1].map(|index| u32::from_be_bytes(extent.as_chunks().0[index]));
            let part = at..end.min(at.saturating_add(length.into()));
            at = part.end;
            // For a bitmap, bit 0 means dirty. For `base:allocation`, bit 1 means zeros.
            let is_wanted = if self.has_bitmap { flags & 1 != 0 } else { flags & 2 == 0 };
            if is_wanted && !part.is_empty() {
                self.parts.push_back(part);
            }
        }
        self.known_until = at;
        if at == from { Err(protocol_error()) } else { Ok(()) }
    }
}

impl<S: Read + Write> NbdClient<S> {
    /// The length of the export in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the first range that ends after `from` and is dirty or, without a bitmap, may
    /// contain data. `from` must not decrease.
    ///
    /// # Errors
    /// An I/O error if the connection or the server fails.
    pub fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>> {
        if self.piece_bytes.is_some() && !self.has_bitmap {
            return Ok(Some(from..self.length).filter(|rest| !rest.is_empty()));
        }
        loop {
            match self.parts.front() {
                Some(part) if part.end > from => return Ok(Some(part.clone())),
                Some(_) => drop(self.parts.pop_front()),
                None if self.known_until.max(from) >= self.length => return Ok(None),
                None => self.query_block_status(self.known_until.max(from))?,
            }
        }
    }

    /// Fills `bytes` with the data at `offset`.
    ///
    /// # Errors
    /// An I/O error if the connection or the server fails.
    pub fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_scattered(vec![(offset, bytes)])
    }

    /// Fills each buffer with the data at its offset, with several reads in flight. The ranges must
    /// not overlap.
    ///
    /// # Errors
    /// An I/O error if the connection or the server fails.
    pub fn read_scattered(&mut self, buffers: Vec<(u64, &mut [u8])>) -> io::Result<()> {
        let mut batch = BTreeMap::new();
        for (mut offset, mut bytes) in buffers {
            while !bytes.is_empty() {
                let limit = self.piece_bytes.map_or(u64::MAX, |unit| unit - offset % unit);
                let length = limit.min(bytes.len() as u64);
                let (piece, rest) = bytes.split_at_mut(length as usize);
                batch.insert(offset, piece);
                if batch.len() == READS_IN_FLIGHT_MAX {
                    self.read_pieces(std::mem::take(&mut batch))?;
                }
                offset += length;
                bytes = rest;
            }
        }
        self.read_pieces(batch)
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    struct ScriptedStream<'a>(&'a [u8]);

    impl Read for ScriptedStream<'_> {
        fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
            Read::read(&mut self.0, bytes)
        }
    }

    impl Write for ScriptedStream<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A chunk whose bytes all have the value of their number.
    fn data_chunk((offset, length): (u64, u8)) -> Vec<u8> {
        let head = [0x668e_33ef, 0x1_0001, 0, 0, 8 + u32::from(length)].map(u32::to_be_bytes);
        [head.as_flattened(), &offset.to_be_bytes(), &vec![length; length.into()]].concat()
    }

    /// Reads the bytes 3 to 9 in pieces of four.
    fn read_with_reply(reply: &[u8]) -> io::Result<[u8; 7]> {
        let mut bytes = [0; 7];
        let mut source =
            NbdClient::from_stream(ScriptedStream(reply), 16, true).with_aligned_reads(Some(4));
        source.read(3, &mut bytes).map(|()| bytes)
    }

    #[test]
    fn the_pieces_of_a_read_may_arrive_in_any_order() {
        let reply = [(8, 2), (3, 1), (4, 4)].map(data_chunk).concat();
        assert_eq!(read_with_reply(&reply).expect("read"), [1, 4, 4, 4, 4, 2, 2]);
    }

    #[test]
    fn a_read_fails_unless_each_piece_arrives_once() {
        let empty = [0x668e_33ef, 0x1_0000, 0, 0, 0].map(u32::to_be_bytes).concat();
        for last in [data_chunk((4, 4)), data_chunk((8, 1)), empty] {
            let reply = [data_chunk((3, 1)), data_chunk((4, 4)), last].concat();
            assert!(read_with_reply(&reply).is_err());
        }
    }

    #[test]
    fn a_server_that_needs_pieces_is_not_asked_for_holes() {
        let mut source =
            NbdClient::from_stream(ScriptedStream(&[]), 16, false).with_aligned_reads(Some(4));
        assert_eq!(source.next_part(4).expect("no request"), Some(4..16));
    }

    #[test]
    fn any_status_stays_inside_the_disk() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let head = [0x668e_33ef, 0x1_0005, 0, 0, bytes.len() as u32].map(u32::to_be_bytes);
            let reply = [head.as_flattened(), bytes].concat();
            let part = NbdClient::from_stream(ScriptedStream(&reply), 1 << 28, true).next_part(0);
            assert!(
                part.ok().flatten().is_none_or(|range| !range.is_empty() && range.end <= 1 << 28)
            );
        });
    }
}
