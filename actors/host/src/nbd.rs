//! A minimal NBD server, sufficient for QEMU on a private socket, and a [client](NbdClient).
//!
//! Each connection serves one unnamed export. Extensions are rejected, which every client must
//! tolerate. The constants come from the protocol specification (`doc/proto.md` in the nbd
//! project).

mod client;
mod writer;

use std::io::{self, ErrorKind, Read, Write};

pub use client::NbdClient;
pub use writer::NbdWriter;

/// Maximum payload of a request or reply. QEMU never asks for more, and the limit bounds the memory
/// that a hostile client can make us allocate.
const DATA_BYTES_MAX: u32 = 32 * 1024 * 1024;

/// Maximum length of an option. The longest valid one has a 4096-byte name and a few numbers.
const OPTION_BYTES_MAX: u32 = 8192;

const OPTION_GO: u32 = 7;
const REPLY_ACK: u32 = 1;
const REPLY_INFO: u32 = 3;
const REPLY_UNSUPPORTED: u32 = (1 << 31) + 1;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;

const HAS_FLAGS: u16 = 1;
const IS_READ_ONLY: u16 = 1 << 1;
const SEND_FLUSH: u16 = 1 << 2;
const SEND_WRITE_ZEROES: u16 = 1 << 6;

/// The disk that a client sees. Offsets and lengths are in bytes.
pub trait Export {
    /// The size of the disk.
    fn length(&self) -> u64;

    /// Whether the client may write.
    fn is_writable(&self) -> bool;

    /// Fills `bytes` with the data at `offset`.
    ///
    /// # Errors
    /// Any error is sent to the client as an NBD error code.
    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;

    /// Writes `bytes` at `offset`.
    ///
    /// # Errors
    /// Any error is sent to the client as an NBD error code.
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes a range read as zeros.
    ///
    /// # Errors
    /// Any error is sent to the client as an NBD error code.
    fn zero(&self, offset: u64, length: u64) -> io::Result<()>;
}

/// Serves one client until it disconnects, and calls `on_request` for every request.
///
/// # Errors
/// `InvalidData` if the client violates the protocol, or the connection's I/O error. Errors of the
/// export only go to the client, so the export must record them if the caller needs them.
pub fn serve(
    mut client: impl Read + Write,
    export: &dyn Export,
    on_request: impl Fn(),
) -> io::Result<()> {
    if !negotiate(&mut client, export)? {
        return Ok(());
    }
    let mut data = Vec::new();
    while let Some(request) = Request::read(&mut client)? {
        on_request();
        let is_known = match request.kind {
            RequestKind::Disconnect => return Ok(()),
            RequestKind::Read | RequestKind::Write if request.length > DATA_BYTES_MAX => {
                return Err(protocol_error("a request that is too large"));
            }
            kind => kind != RequestKind::Other,
        };
        data.resize(if request.has_data() { request.length as usize } else { 0 }, 0);
        if request.kind == RequestKind::Write {
            client.read_exact(&mut data)?;
        }
        let end = request.offset.checked_add(request.length.into());
        let error = match end {
            Some(end) if is_known && end <= export.length() => {
                perform(export, &request, &mut data).map_or_else(|error| error_code(&error), |()| 0)
            }
            _ => NBD_EINVAL,
        };
        client.write_all(&REPLY_MAGIC.to_be_bytes())?;
        client.write_all(&error.to_be_bytes())?;
        client.write_all(&request.cookie)?;
        if request.kind == RequestKind::Read && error == 0 {
            client.write_all(&data)?;
        }
    }
    Ok(())
}

fn protocol_error(what: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

const NBD_EPERM: u32 = 1;
const NBD_EIO: u32 = 5;
const NBD_EINVAL: u32 = 22;
const NBD_ENOSPC: u32 = 28;

fn error_code(error: &io::Error) -> u32 {
    match error.kind() {
        ErrorKind::PermissionDenied => NBD_EPERM,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => NBD_ENOSPC,
        _ => NBD_EIO,
    }
}

fn perform(export: &dyn Export, request: &Request, data: &mut [u8]) -> io::Result<()> {
    match request.kind {
        RequestKind::Read => export.read(request.offset, data),
        RequestKind::Write | RequestKind::Zero if !export.is_writable() => {
            Err(ErrorKind::PermissionDenied.into())
        }
        RequestKind::Write => export.write(request.offset, data),
        RequestKind::Zero => export.zero(request.offset, request.length.into()),
        // The caller that copies the image flushes the disk at the end.
        RequestKind::Flush | RequestKind::Disconnect | RequestKind::Other => Ok(()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    Write,
    Disconnect,
    Flush,
    Zero,
    Other,
}

struct Request {
    kind: RequestKind,
    cookie: [u8; 8],
    offset: u64,
    length: u32,
}

impl Request {
    /// Reads the next request; `None` if the client has disconnected.
    fn read(client: &mut impl Read) -> io::Result<Option<Self>> {
        let Some(magic) = read_u32_or_eof(client)? else { return Ok(None) };
        if magic != REQUEST_MAGIC {
            return Err(protocol_error("something other than a request"));
        }
        let [_, _, kind_high, kind_low] = read_array(client)?;
        let kind = match u16::from_be_bytes([kind_high, kind_low]) {
            0 => RequestKind::Read,
            1 => RequestKind::Write,
            2 => RequestKind::Disconnect,
            3 => RequestKind::Flush,
            6 => RequestKind::Zero,
            _ => RequestKind::Other,
        };
        let cookie = read_array(client)?;
        let offset = u64::from_be_bytes(read_array(client)?);
        let length = u32::from_be_bytes(read_array(client)?);
        Ok(Some(Self { kind, cookie, offset, length }))
    }

    fn has_data(&self) -> bool {
        matches!(self.kind, RequestKind::Read | RequestKind::Write)
    }
}

fn read_array<const N: usize>(client: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    client.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_u32_or_eof(client: &mut impl Read) -> io::Result<Option<u32>> {
    match read_array(client) {
        Ok(bytes) => Ok(Some(u32::from_be_bytes(bytes))),
        Err(error) if is_disconnect(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the error means that the client has disconnected. This includes a reset, which occurs
/// when the client is killed with unread data in its socket.
fn is_disconnect(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
    )
}

/// Performs the handshake. Returns false if the client disconnects before it is complete.
fn negotiate(client: &mut (impl Read + Write), export: &dyn Export) -> io::Result<bool> {
    /// Announces the fixed newstyle handshake, with the flag `NBD_FLAG_NO_ZEROES`.
    const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x03";
    client.write_all(GREETING)?;
    if read_u32_or_eof(client)?.is_none() {
        return Ok(false);
    }
    loop {
        let Some(magic) = read_u32_or_eof(client)? else { return Ok(false) };
        if magic != u32::from_be_bytes(*b"IHAV") || read_array(client)? != *b"EOPT" {
            return Err(protocol_error("something other than an option"));
        }
        let option = u32::from_be_bytes(read_array(client)?);
        let length = u32::from_be_bytes(read_array(client)?);
        if length > OPTION_BYTES_MAX {
            return Err(protocol_error("an option that is too long"));
        }
        // Discard the payload: there is only one export, and any name selects it.
        client.read_exact(&mut vec![0; length as usize])?;
        if option == OPTION_GO {
            send_option_reply(client, option, REPLY_INFO, &export_info(export))?;
            send_option_reply(client, option, REPLY_ACK, &[])?;
            return Ok(true);
        }
        send_option_reply(client, option, REPLY_UNSUPPORTED, &[])?;
    }
}

fn export_info(export: &dyn Export) -> Vec<u8> {
    let flags = if export.is_writable() {
        HAS_FLAGS | SEND_FLUSH | SEND_WRITE_ZEROES
    } else {
        HAS_FLAGS | IS_READ_ONLY
    };
    let info_export = 0_u16.to_be_bytes();
    [&info_export[..], &export.length().to_be_bytes(), &flags.to_be_bytes()].concat()
}

fn send_option_reply(
    client: &mut impl Write,
    option: u32,
    kind: u32,
    data: &[u8],
) -> io::Result<()> {
    const MAGIC: u64 = 0x0003_e889_0455_65a9;
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
    client.write_all(&MAGIC.to_be_bytes())?;
    for number in [option, kind, length] {
        client.write_all(&number.to_be_bytes())?;
    }
    client.write_all(data)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A scripted client: the bytes that it sends, and the bytes that it has received.
    struct ScriptedClient<'a>(&'a [u8], Vec<u8>);

    impl Read for ScriptedClient<'_> {
        fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
            self.0.read(bytes)
        }
    }

    impl Write for ScriptedClient<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.1.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct MemoryExport(RefCell<Vec<u8>>, bool);

    impl Export for MemoryExport {
        fn length(&self) -> u64 {
            self.0.borrow().len() as u64
        }

        fn is_writable(&self) -> bool {
            self.1
        }

        fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
            bytes.copy_from_slice(&self.0.borrow()[offset as usize..][..bytes.len()]);
            Ok(())
        }

        fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            self.0.borrow_mut()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        }

        fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
            self.0.borrow_mut()[offset as usize..][..length as usize].fill(0);
            Ok(())
        }
    }

    const GO: &[u8] = b"\0\0\0\x03IHAVEOPT\0\0\0\x07\0\0\0\0";

    fn request(kind: u16, offset: u64, length: u32) -> Vec<u8> {
        let head = [&REQUEST_MAGIC.to_be_bytes()[..], &[0, 0], &kind.to_be_bytes()].concat();
        [&head[..], b"a cookie", &offset.to_be_bytes(), &length.to_be_bytes()].concat()
    }

    /// Serves a disk that contains `12345678` to a client that sends `sent` after the handshake.
    /// Returns the result, the final disk content, and the bytes that the client received.
    fn serve_to(sent: &[u8], is_writable: bool) -> (io::Result<()>, Vec<u8>, Vec<u8>) {
        let export = MemoryExport(RefCell::new(b"12345678".to_vec()), is_writable);
        let sent = [GO, sent].concat();
        let mut script = ScriptedClient(&sent, Vec::new());
        let served = serve(&mut script, &export, || ());
        (served, export.0.into_inner(), script.1)
    }

    fn simple_reply(error: u8, data: &[u8]) -> Vec<u8> {
        [&REPLY_MAGIC.to_be_bytes()[..], &[0, 0, 0, error], b"a cookie", data].concat()
    }

    #[test]
    fn ranges_are_read_written_and_zeroed() {
        let sent = [request(1, 2, 2), b"ab".to_vec(), request(6, 4, 2), request(0, 1, 6)].concat();
        let (served, disk, received) = serve_to(&sent, true);
        served.expect("the client left");
        assert_eq!(disk, b"12ab\0\x0078");
        let answers =
            [simple_reply(0, b""), simple_reply(0, b""), simple_reply(0, b"2ab\0\x007")].concat();
        assert!(received.ends_with(&answers));
    }

    #[test]
    fn read_only_export_rejects_writes() {
        let sent = [request(1, 0, 1), b"x".to_vec(), request(6, 0, 1)].concat();
        let (served, disk, received) = serve_to(&sent, false);
        served.expect("the client left");
        assert_eq!(disk, b"12345678");
        assert!(received.ends_with(&[simple_reply(1, b""), simple_reply(1, b"")].concat()));
    }

    #[test]
    fn request_beyond_the_end_is_rejected() {
        for (offset, length) in [(7, 2), (u64::MAX, 1), (0, 9)] {
            let (served, _, received) = serve_to(&request(0, offset, length), true);
            served.expect("the client left");
            assert!(received.ends_with(&simple_reply(22, b"")), "{offset} {length}");
        }
    }

    #[test]
    fn protocol_violation_ends_the_connection() {
        for sent in [b"nonsense".to_vec(), request(0, 0, u32::MAX)] {
            serve_to(&sent, true).0.expect_err("broken");
        }
    }
}
