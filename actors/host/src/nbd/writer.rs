//! An NBD client that writes to the [server](super::serve) of another node's daemon.

use std::io::{self, Read, Write};

use super::{
    OPTION_GO, REPLY_ACK, REPLY_INFO, REPLY_MAGIC, REQUEST_MAGIC, protocol_error, read_array,
};

const WRITE: u32 = 1;

/// The length of the one piece of information that the server sends: the export's size and flags.
const INFO_BYTES: usize = 12;

/// Writes to the only export of a server.
pub struct NbdWriter<S>(S);

impl<S: Read + Write> NbdWriter<S> {
    /// Performs the handshake.
    ///
    /// # Errors
    /// An I/O error if the connection fails, or `InvalidData` for an unexpected answer.
    pub fn connect(mut stream: S) -> io::Result<Self> {
        if !read_array::<18>(&mut stream)?.starts_with(b"NBDMAGICIHAVEOPT") {
            return Err(protocol_error("an unknown greeting"));
        }
        // The client's flags, and an option with an empty name and no requests for information.
        let option = [OPTION_GO, 6].map(u32::to_be_bytes);
        stream.write_all(&[b"\0\0\0\x03IHAVEOPT", option.as_flattened(), &[0; 6]].concat())?;
        for (kind, length) in [(REPLY_INFO, INFO_BYTES), (REPLY_ACK, 0)] {
            let expected = [OPTION_GO, kind, length as u32].map(u32::to_be_bytes);
            if !read_array::<20>(&mut stream)?.ends_with(expected.as_flattened()) {
                return Err(protocol_error("an unexpected answer to an option"));
            }
            stream.read_exact(&mut [0; INFO_BYTES][..length])?;
        }
        Ok(Self(stream))
    }

    /// Writes each piece at its offset, and then waits for all replies. With more than a few
    /// hundred pieces, these could fill the connection's buffer and block the server.
    ///
    /// # Errors
    /// An I/O error if the connection or a write fails.
    pub fn write_all(&mut self, pieces: &[(u64, Vec<u8>)]) -> io::Result<()> {
        for (offset, data) in pieces {
            let length = u32::try_from(data.len()).map_err(io::Error::other)?.to_be_bytes();
            let start = [REQUEST_MAGIC, WRITE].map(u32::to_be_bytes);
            let offset = offset.to_be_bytes();
            self.0.write_all(&[start.as_flattened(), &offset, &offset, &length, data].concat())?;
        }
        let success = [REPLY_MAGIC, 0].map(u32::to_be_bytes);
        for _ in pieces {
            if !read_array::<16>(&mut self.0)?.starts_with(success.as_flattened()) {
                return Err(io::Error::other("the other node could not write; its log says why"));
            }
        }
        Ok(())
    }
}
