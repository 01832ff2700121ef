//! Reading from the sockets of guests, which are silent most of the time.

use std::io;
use std::pin::Pin;
use std::task::{Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// Bytes read at once.
pub(crate) const READ_BYTES: usize = 4096;

/// Passes the next bytes to `take`; false at the end of the stream. The buffer is not part of the
/// future, so a waiting guest does not cost its memory. Cancel-safe.
///
/// # Errors
/// When the stream cannot be read.
pub async fn read_quietly(
    from: &mut (impl AsyncRead + Unpin),
    mut take: impl FnMut(&[u8]),
) -> io::Result<bool> {
    std::future::poll_fn(|cx| {
        let mut bytes = [0; READ_BYTES];
        let mut buffer = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut *from).poll_read(cx, &mut buffer))?;
        let has_more = !buffer.filled().is_empty();
        if has_more {
            take(buffer.filled());
        }
        Poll::Ready(Ok(has_more))
    })
    .await
}
