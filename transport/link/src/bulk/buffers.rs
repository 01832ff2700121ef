//! Reads from a socket in large pieces, into memory that is reused.

use std::collections::VecDeque;
use std::io;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::limits::BULK_CHUNK_BYTES;

/// How many buffers are kept for reuse. Fewer are all still in use when the next one is needed;
/// more cost memory for each transfer.
const BUFFERS_MAX: usize = 6;

/// A buffer with less room than this is not read into.
const ROOM_BYTES_MIN: usize = BULK_CHUNK_BYTES / 4;

/// The buffers of one socket. Each is reused when all of its bytes have been dropped, because
/// touching new memory costs as much as decrypting into it.
#[derive(Debug, Default)]
pub struct ReadBuffers(VecDeque<BytesMut>);

impl ReadBuffers {
    /// Waits for data, and returns as much as has arrived, up to about one chunk of a transfer. The
    /// result is empty at the end of `source`. Dropping the future loses no data.
    ///
    /// # Errors
    /// The error of `source`.
    pub async fn read(&mut self, source: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
        let buffer = self.buffer_with_room();
        let mut n_read = source.read_buf(buffer).await?;
        while n_read > 0 && buffer.len() < buffer.capacity() {
            n_read = source.read_buf(buffer).now_or_never().transpose()?.unwrap_or(0);
        }
        Ok(buffer.split().freeze())
    }

    fn buffer_with_room(&mut self) -> &mut BytesMut {
        let is_unused = |buffer: &mut BytesMut| buffer.try_reclaim(BULK_CHUNK_BYTES);
        let has_room =
            |buffer: &mut BytesMut| is_unused(buffer) || buffer.capacity() >= ROOM_BYTES_MIN;
        let buffer = self.0.pop_back_if(has_room).or_else(|| self.0.pop_front_if(is_unused));
        if self.0.len() == BUFFERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back_mut(buffer.unwrap_or_else(|| BytesMut::with_capacity(BULK_CHUNK_BYTES)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bytes_that_are_kept_are_not_overwritten() {
        let data: Vec<u8> = (0..=250).cycle().take(20 * BULK_CHUNK_BYTES + 7).collect();
        let mut source = data.as_slice();
        let mut buffers = ReadBuffers::default();
        let mut pieces = Vec::new();
        while pieces.last() != Some(&Bytes::new()) {
            pieces.push(buffers.read(&mut source).await.expect("reads"));
        }
        assert!(pieces.concat() == data);
        assert!(buffers.0.len() <= BUFFERS_MAX);
    }

    #[tokio::test]
    async fn memory_is_reused_when_its_bytes_are_dropped() {
        let mut source = tokio::io::repeat(1);
        let mut buffers = ReadBuffers::default();
        let first = buffers.read(&mut source).await.expect("reads").as_ptr();
        assert_eq!(buffers.read(&mut source).await.expect("reads").as_ptr(), first);
        assert_eq!(buffers.0.len(), 1);
    }
}
