//! A guest's serial console, shared by any number of readers.
//!
//! The hypervisor holds the only connection to the guest and feeds a [`ConsoleHub`]. Each
//! [`Console`] reads from the hub's output buffer and writes to its input queue. The hub spawns no
//! task, so it also works in simulations.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;

/// Size of the output buffer for late or slow readers. A smaller one loses the start of a failed
/// boot; a larger one costs memory for every guest.
pub const CONSOLE_BUFFER_BYTES: usize = 64 * 1024;

/// Limit of queued input for a guest that is not reading. A pasted screen fits; beyond that, the
/// writer waits.
const INPUT_BYTES_MAX: usize = 16 * 1024;

/// Handles console input for a guest that has no process to send it to.
pub(crate) type InputHandler = Arc<dyn Fn(&[u8]) + Send + Sync>;

#[derive(Default)]
struct Shared {
    output: VecDeque<u8>,
    /// Total number of bytes ever written, which is the stream offset of the end of `output`.
    output_end: u64,
    input: VecDeque<u8>,
    closed: bool,
    wakers: Vec<Waker>,
}

impl Shared {
    fn take_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.wakers)
    }
}

/// The hypervisor's side of a console.
#[derive(Default)]
pub struct ConsoleHub {
    shared: Mutex<Shared>,
    input_ready: Notify,
    handler: Option<InputHandler>,
}

impl std::fmt::Debug for ConsoleHub {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleHub").finish_non_exhaustive()
    }
}

impl ConsoleHub {
    /// Creates an empty console.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// A console whose input is handled at once instead of queued.
    pub(crate) fn with_handler(handler: InputHandler) -> Arc<Self> {
        Arc::new(Self { handler: Some(handler), ..Self::default() })
    }

    /// Appends the guest's output and wakes the readers.
    pub fn push_output(&self, bytes: &[u8]) {
        let waiting = self.with_shared(|shared| {
            shared.output.extend(bytes);
            shared.output_end += bytes.len() as u64;
            let excess = shared.output.len().saturating_sub(CONSOLE_BUFFER_BYTES);
            shared.output.drain(..excess);
            shared.take_wakers()
        });
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Returns a copy of the buffered output.
    pub(crate) fn buffered_output(&self) -> Vec<u8> {
        self.with_shared(|shared| shared.output.iter().copied().collect())
    }

    /// Marks the guest as gone. Readers see end of file after the buffered output.
    pub fn close(&self) {
        let waiting = self.with_shared(|shared| {
            shared.closed = true;
            shared.take_wakers()
        });
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Waits for input and takes all of it. Cancel-safe.
    pub async fn take_input(&self) -> Vec<u8> {
        loop {
            let notified = self.input_ready.notified();
            let (input, waiting) = self.with_shared(|shared| {
                let input: Vec<u8> = shared.input.drain(..).collect();
                let waiting = if input.is_empty() { Vec::new() } else { shared.take_wakers() };
                (input, waiting)
            });
            waiting.into_iter().for_each(Waker::wake);
            if !input.is_empty() {
                return input;
            }
            notified.await;
        }
    }

    /// Opens a stream that starts reading at the oldest buffered byte.
    #[must_use]
    pub fn open(self: &Arc<Self>) -> Console {
        Console { hub: Arc::clone(self), next: 0 }
    }

    fn with_shared<R>(&self, f: impl FnOnce(&mut Shared) -> R) -> R {
        f(&mut self.shared.lock())
    }
}

/// One client of a console. A reader that is too slow skips output that has left the buffer.
#[derive(Debug)]
pub struct Console {
    hub: Arc<ConsoleHub>,
    next: u64,
}

impl AsyncRead for Console {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut next = self.next;
        let poll = self.hub.with_shared(|shared| {
            let oldest = shared.output_end - shared.output.len() as u64;
            next = next.max(oldest);
            // The difference is at most the buffer size, so the cast is lossless.
            let start = (next - oldest) as usize;
            let (front, back) = shared.output.as_slices();
            let rest =
                if start < front.len() { &front[start..] } else { &back[start - front.len()..] };
            let n_bytes = rest.len().min(buffer.remaining());
            if n_bytes == 0 && !shared.closed {
                shared.wakers.push(cx.waker().clone());
                return Poll::Pending;
            }
            buffer.put_slice(&rest[..n_bytes]);
            next += n_bytes as u64;
            Poll::Ready(Ok(()))
        });
        self.next = next;
        poll
    }
}

impl AsyncWrite for Console {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let gone = || io::Error::new(io::ErrorKind::BrokenPipe, "the guest is gone");
        if let Some(handler) = &self.hub.handler {
            if self.hub.with_shared(|shared| shared.closed) {
                return Poll::Ready(Err(gone()));
            }
            handler(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        let poll = self.hub.with_shared(|shared| {
            if shared.closed {
                return Poll::Ready(Err(gone()));
            }
            let n_bytes = bytes.len().min(INPUT_BYTES_MAX.saturating_sub(shared.input.len()));
            if n_bytes == 0 && !bytes.is_empty() {
                shared.wakers.push(cx.waker().clone());
                return Poll::Pending;
            }
            shared.input.extend(&bytes[..n_bytes]);
            Poll::Ready(Ok(n_bytes))
        });
        if poll.is_ready() {
            self.hub.input_ready.notify_one();
        }
        poll
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn late_readers_see_earlier_output_and_the_end() {
        let hub = ConsoleHub::new();
        hub.push_output(b"one ");
        let mut early = hub.open();
        hub.push_output(b"two");
        let mut late = hub.open();
        hub.close();
        for console in [&mut early, &mut late] {
            let mut text = String::new();
            console.read_to_string(&mut text).await.expect("reads");
            assert_eq!(text, "one two");
        }
    }

    #[tokio::test]
    async fn a_waiting_reader_is_woken() {
        let hub = ConsoleHub::new();
        let mut console = hub.open();
        let read = async {
            let mut byte = [0];
            console.read_exact(&mut byte).await.expect("reads");
            byte[0]
        };
        let (byte, ()) = tokio::join!(biased; read, async { hub.push_output(b"x") });
        assert_eq!(byte, b'x');
    }

    #[tokio::test]
    async fn a_slow_reader_skips_and_memory_stays_bounded() {
        let hub = ConsoleHub::new();
        let mut console = hub.open();
        hub.push_output(b"lost");
        hub.push_output(&vec![b'x'; CONSOLE_BUFFER_BYTES]);
        hub.close();
        let mut bytes = Vec::new();
        console.read_to_end(&mut bytes).await.expect("reads");
        assert_eq!(bytes, vec![b'x'; CONSOLE_BUFFER_BYTES]);
    }

    #[tokio::test]
    async fn input_waits_for_the_guest_and_is_bounded() {
        let hub = ConsoleHub::new();
        let mut console = hub.open();
        let text = vec![b'k'; INPUT_BYTES_MAX + 1];
        let mut taken = 0;
        let (written, ()) = tokio::join!(biased; console.write_all(&text), async {
            while taken < text.len() {
                let piece = hub.take_input().await;
                assert!(piece.len() <= INPUT_BYTES_MAX);
                taken += piece.len();
            }
        });
        written.expect("all taken");
        assert_eq!(taken, text.len());
    }

    #[tokio::test]
    async fn nothing_can_be_written_to_a_guest_that_is_gone() {
        let hub = ConsoleHub::new();
        let mut console = hub.open();
        hub.close();
        let error = console.write_all(b"x").await.expect_err("gone");
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
