//! The reader and writer of a bulk transfer, shared by all link implementations.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until, timeout};

use super::{BulkError, Carrier, RateLimiter};
use crate::limits::BULK_STALL_TIMEOUT;

/// A link's write half. If it is dropped without [`BulkSink::finish`], the other end sees an
/// aborted transfer.
pub(crate) trait BulkSink: Send {
    /// Writes a chunk as soon as the other end has capacity for it.
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BulkError>>;

    /// Signals the end of the stream and waits until all data has arrived.
    fn finish(&mut self) -> BoxFuture<'_, Result<(), BulkError>>;
}

/// A link's read half.
pub(crate) trait BulkSource: Send {
    /// Returns the next bytes, or `None` once the other end has finished the stream.
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, BulkError>>;
}

/// A bidirectional byte stream. The futures of both halves must be polled on a tokio runtime with
/// the time driver enabled.
#[derive(Debug)]
pub struct BulkStream {
    /// The half that sends to the other end.
    pub writer: BulkWriter,
    /// The half that receives from the other end.
    pub reader: BulkReader,
    /// For the opener: what has failed and what carries the data instead, if the route is not the
    /// one that it has asked for.
    pub fallback_reason: Option<String>,
}

impl BulkStream {
    pub(crate) fn new(
        sink: impl BulkSink + 'static,
        source: impl BulkSource + 'static,
        limiter: Arc<RateLimiter>,
        carrier: Carrier,
    ) -> Self {
        let reader = BulkReader {
            source: Box::new(source),
            limiter: Arc::clone(&limiter),
            next_read: Instant::now(),
            is_finished: false,
        };
        let writer = BulkWriter { sink: Box::new(sink), limiter, carrier, is_finished: false };
        Self { writer, reader, fallback_reason: None }
    }
}

/// The sending half of a [`BulkStream`].
pub struct BulkWriter {
    sink: Box<dyn BulkSink>,
    limiter: Arc<RateLimiter>,
    carrier: Carrier,
    is_finished: bool,
}

impl std::fmt::Debug for BulkWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BulkWriter").field("is_finished", &self.is_finished).finish_non_exhaustive()
    }
}

impl BulkWriter {
    /// Sends bytes, as fast as the link's rate and the other end allow.
    ///
    /// # Errors
    /// [`BulkError::Interrupted`] if the transfer was interrupted, [`BulkError::Idle`] if the other
    /// end stops reading, [`BulkError::Finished`] after [`BulkWriter::finish`].
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), BulkError> {
        if self.is_finished {
            return Err(BulkError::Finished);
        }
        while !bytes.is_empty() {
            let chunk = bytes.split_to(bytes.len().min(self.limiter.chunk_bytes(self.carrier)));
            wait_until(self.limiter.reserve_sending(self.carrier, chunk.len())).await;
            with_stall_timeout(self.sink.write(chunk)).await?;
        }
        Ok(())
    }

    /// Ends the stream and waits until the other end has received everything. Dropping the writer
    /// instead aborts the transfer, and the other end's reader fails.
    ///
    /// # Errors
    /// [`BulkError::Interrupted`] if the transfer was interrupted, [`BulkError::Idle`] if the data
    /// does not arrive in time, [`BulkError::Finished`] on a second call.
    pub async fn finish(&mut self) -> Result<(), BulkError> {
        if std::mem::replace(&mut self.is_finished, true) {
            return Err(BulkError::Finished);
        }
        with_stall_timeout(self.sink.finish()).await
    }
}

/// The receiving half of a [`BulkStream`].
pub struct BulkReader {
    source: Box<dyn BulkSource>,
    limiter: Arc<RateLimiter>,
    /// The rate limit delays the next read, not the last one, so that a canceled read loses
    /// nothing.
    next_read: Instant,
    is_finished: bool,
}

impl std::fmt::Debug for BulkReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BulkReader").field("is_finished", &self.is_finished).finish_non_exhaustive()
    }
}

impl BulkReader {
    /// Returns the next bytes, or `None` once the other end has finished and everything is read.
    ///
    /// # Errors
    /// [`BulkError::Interrupted`] if the transfer was interrupted, [`BulkError::Idle`] if no data
    /// arrives in time.
    pub async fn read(&mut self) -> Result<Option<Bytes>, BulkError> {
        wait_until(self.next_read).await;
        with_stall_timeout(self.read_without_timeout()).await
    }

    /// Like [`BulkReader::read`], but for streams that may pause indefinitely. A lost peer still
    /// ends the stream.
    ///
    /// # Errors
    /// [`BulkError::Interrupted`] if the transfer was interrupted.
    pub async fn read_without_timeout(&mut self) -> Result<Option<Bytes>, BulkError> {
        if self.is_finished {
            return Ok(None);
        }
        wait_until(self.next_read).await;
        let read = self.source.read().await?;
        match &read {
            Some(bytes) => self.next_read = self.limiter.record_received(bytes.len()),
            None => self.is_finished = true,
        }
        Ok(read)
    }
}

async fn with_stall_timeout<T>(
    io: impl Future<Output = Result<T, BulkError>>,
) -> Result<T, BulkError> {
    const TIMEOUT_MS: u64 = Duration::as_millis(&BULK_STALL_TIMEOUT) as u64;
    timeout(BULK_STALL_TIMEOUT, io).await.unwrap_or(Err(BulkError::Idle { ms: TIMEOUT_MS }))
}

/// Unlike a timer, this does not wait for the next tick if the time has come.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}
