//! Reads from guest sockets, which are idle most of the time, without keeping a buffer.

use std::io;
use std::pin::Pin;
use std::task::{Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// The maximum number of bytes that one read returns.
pub(crate) const READ_BYTES: usize = 4096;

/// Passes the next bytes to `consume`. Returns false at the end of the stream. The buffer is not
/// part of the future, so an idle guest costs no buffer memory. Cancel-safe.
///
/// # Errors
/// The I/O error of the underlying read.
pub async fn read_chunk(
    reader: &mut (impl AsyncRead + Unpin),
    mut consume: impl FnMut(&[u8]),
) -> io::Result<bool> {
    std::future::poll_fn(|cx| {
        let mut bytes = [0; READ_BYTES];
        let mut buffer = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut *reader).poll_read(cx, &mut buffer))?;
        let has_more = !buffer.filled().is_empty();
        if has_more {
            consume(buffer.filled());
        }
        Poll::Ready(Ok(has_more))
    })
    .await
}
