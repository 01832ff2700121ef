//! Moves the data between the halves of a transfer and its TCP connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use quinn::{RecvStream, SendStream};
use tokio::io::{AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::connection::TlsSocket;
use crate::bulk::{BulkError, BulkSink, BulkSource, ReadBuffers};
use crate::quic::bulk::{Accepted, Transfer};
use crate::quic::close_code::CloseCode;
use crate::quic::transfers::{BulkConnection, aborted_by_peer};

/// How many chunks wait in each direction. With fewer, the two threads take turns; more lengthen
/// the pause of a migrating guest.
const QUEUED_CHUNKS_MAX: usize = 2;

/// How long a failure of TCP waits for its explanation over QUIC, such as an abort.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(1);

type Outcome = Result<(), BulkError>;

/// Creates the halves of a transfer, and the work that its thread does for them.
pub(super) fn connect_pumps(accepted: Accepted) -> (TcpSink, TcpSource, Pumps) {
    let Accepted { transfer, send, recv, .. } = accepted;
    let bulk = Arc::clone(&transfer.bulk);
    let (to_send, unsent) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (sent_tx, sent) = oneshot::channel();
    let (arrived, to_read) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (received_tx, received) = oneshot::channel();
    let pumps = Pumps {
        sender: Sender { bulk: Arc::clone(&bulk), control: send, chunks: unsent, outcome: sent_tx },
        receiver: Receiver { bulk, control: recv, chunks: arrived, outcome: received_tx },
    };
    let sink =
        TcpSink { chunks: to_send, outcome: sent.shared(), _transfer: Arc::clone(&transfer) };
    (sink, TcpSource { chunks: to_read, outcome: received.shared(), transfer }, pumps)
}

/// The outcome of one direction, once its pump has ended.
async fn await_outcome(outcome: &Shared<oneshot::Receiver<Outcome>>) -> Outcome {
    let reason = || "its thread has failed".to_owned();
    outcome.clone().await.unwrap_or_else(|_| Err(BulkError::Interrupted { reason: reason() }))
}

enum Chunk {
    Data(Bytes),
    End,
}

pub(super) struct TcpSink {
    chunks: mpsc::Sender<Chunk>,
    outcome: Shared<oneshot::Receiver<Outcome>>,
    _transfer: Arc<Transfer>,
}

impl BulkSink for TcpSink {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Outcome> {
        async move {
            match self.chunks.send(Chunk::Data(chunk)).await {
                Ok(()) => Ok(()),
                Err(_) => await_outcome(&self.outcome).await.and(Err(BulkError::Finished)),
            }
        }
        .boxed()
    }

    fn finish(&mut self) -> BoxFuture<'_, Outcome> {
        async move {
            let _has_failed = self.chunks.send(Chunk::End).await;
            await_outcome(&self.outcome).await
        }
        .boxed()
    }
}

pub(super) struct TcpSource {
    chunks: mpsc::Receiver<Bytes>,
    outcome: Shared<oneshot::Receiver<Outcome>>,
    transfer: Arc<Transfer>,
}

impl BulkSource for TcpSource {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, BulkError>> {
        async move {
            let chunk = self.chunks.recv().await;
            if chunk.is_none() {
                await_outcome(&self.outcome).await?;
                self.transfer.mark_read();
            }
            Ok(chunk)
        }
        .boxed()
    }
}

/// Both directions of a transfer.
pub(super) struct Pumps {
    sender: Sender,
    receiver: Receiver,
}

impl Pumps {
    /// Runs until both directions have ended.
    pub(super) async fn run(self, socket: TlsSocket) {
        let (mut input, mut output) = tokio::io::split(socket);
        tokio::join!(self.sender.run(&mut output), self.receiver.run(&mut input));
    }
}

/// The error for a failure of TCP, unless `explanation` soon gives the real cause.
async fn explain(error: io::Error, explanation: impl Future<Output = BulkError>) -> BulkError {
    timeout(EXPLANATION_TIMEOUT, explanation).await.unwrap_or_else(|_| tcp_error(&error))
}

fn tcp_error(error: &io::Error) -> BulkError {
    BulkError::Interrupted { reason: format!("TCP failed: {error}") }
}

struct Sender {
    bulk: Arc<BulkConnection>,
    control: SendStream,
    chunks: mpsc::Receiver<Chunk>,
    /// Closed when the writer is dropped.
    outcome: oneshot::Sender<Outcome>,
}

impl Sender {
    async fn run(self, output: &mut WriteHalf<TlsSocket>) {
        let Self { bulk, mut control, mut chunks, mut outcome } = self;
        let stopped = control.stopped().map(|stopped| bulk.check_delivered(stopped)).shared();
        let stopped_early = stopped.clone().map(|end| end.err().unwrap_or_else(aborted_by_peer));
        let stopped_early = stopped_early.shared();
        let send = async {
            let written = tokio::select! {
                biased;
                error = stopped_early.clone() => return Err(error),
                written = write_chunks(&mut chunks, output) => written,
            };
            if let Err(error) = written {
                return Err(explain(error, stopped_early).await);
            }
            // The peer may acknowledge and close its socket before the shutdown has returned.
            tokio::select! {
                biased;
                delivered = stopped.clone() => delivered,
                Err(error) = output.shutdown() => {
                    let delivered = timeout(EXPLANATION_TIMEOUT, stopped).await;
                    delivered.unwrap_or_else(|_| Err(tcp_error(&error)))
                }
            }
        };
        let sent = tokio::select! {
            biased;
            () = outcome.closed() => Err(BulkError::Finished),
            sent = send => sent,
        };
        if sent.is_err() {
            drop(control.reset(CloseCode::BulkAborted.number()));
        }
        drop(outcome.send(sent));
    }
}

/// Writes all chunks up to the end. Never returns if the writer is dropped before.
async fn write_chunks(
    chunks: &mut mpsc::Receiver<Chunk>,
    output: &mut WriteHalf<TlsSocket>,
) -> io::Result<()> {
    loop {
        match chunks.recv().await {
            Some(Chunk::Data(bytes)) => output.write_all(&bytes).await?,
            Some(Chunk::End) => return Ok(()),
            None => std::future::pending().await,
        }
        output.flush().await?;
    }
}

struct Receiver {
    bulk: Arc<BulkConnection>,
    control: RecvStream,
    chunks: mpsc::Sender<Bytes>,
    /// Closed when the reader is dropped.
    outcome: oneshot::Sender<Outcome>,
}

impl Receiver {
    async fn run(self, input: &mut ReadHalf<TlsSocket>) {
        let Self { bulk, mut control, chunks, mut outcome } = self;
        let receive = async {
            let mut aborted = std::pin::pin!(async {
                match control.read_chunk(1, true).await {
                    Ok(_) => aborted_by_peer(),
                    Err(error) => bulk.read_error(error),
                }
            });
            tokio::select! {
                biased;
                read = read_chunks(input, &chunks) => match read {
                    Ok(()) => Ok(()),
                    Err(error) => Err(explain(error, aborted).await),
                },
                error = &mut aborted => Err(error),
            }
        };
        let received = tokio::select! {
            biased;
            () = outcome.closed() => Err(BulkError::Finished),
            received = receive => received,
        };
        let code = if received.is_ok() { CloseCode::BulkDone } else { CloseCode::BulkAborted };
        drop(control.stop(code.number()));
        drop(outcome.send(received));
    }
}

/// Passes on everything up to TLS's `close_notify`. A connection that ends without it is an error.
async fn read_chunks(
    input: &mut ReadHalf<TlsSocket>,
    chunks: &mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let mut buffers = ReadBuffers::default();
    loop {
        let chunk = buffers.read(input).await?;
        if chunk.is_empty() {
            return Ok(());
        }
        chunks.send(chunk).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
    }
}
