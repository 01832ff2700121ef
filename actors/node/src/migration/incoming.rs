//! Receives the memory of an incoming guest through a bulk stream from its source node.
//!
//! The stream carries the source hypervisor's output to this node's hypervisor. Only the node that
//! the master has named may open it, and only once. The hypervisor actor runs it. A restarted
//! daemon or actor expects no migrations, so the migration fails and the guest stays where it is.
//! With post-copy the stream is bidirectional, and the source node may open further streams.
//!
//! This module never resumes the guest.

use std::io::IoSlice;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use gantry_hv::{Endpoint, HvError, Hypervisor, MigrationChannel};
use gantry_link::{BulkError, BulkReader, BulkStream, BulkWriter};
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use super::replies::{PIECE_BYTES_MAX, encode_piece};
use super::tunnel::{log_failure, require_post_copy, run_tunnel};
use crate::hypervisor::{HypervisorHandle, IncomingGuest};

/// How many chunks of a stream are passed to the hypervisor in one write. A chunk is often a single
/// packet, so a lower value costs more system calls; a higher one holds more packets in memory.
const BATCH_CHUNKS_MAX: usize = 128;

/// The interval at which a hypervisor that has closed its socket is asked whether the guest has
/// exited. It also closes it after a success, and a lower value would then delay the resume.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often it is asked. With a lower value, the reason of a slow exit is missing from the job's
/// log; the source node does not wait for a higher one.
const EXIT_POLLS_MAX: u32 = 30;

/// How long a failed migration may take to send its reason, which covers all these polls.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);

/// The bulk stream for the memory of a migrating guest.
pub(crate) struct GuestMemory;

impl BulkKind for GuestMemory {
    const KIND: &'static str = "guest-memory";
    const ACCESS: Access = Access::Peer;
    type Header = IncomingGuest;
}

/// The bulk stream for post-copy: memory in one direction, and page requests in the other.
pub(crate) struct GuestPages;

impl BulkKind for GuestPages {
    const KIND: &'static str = "guest-pages";
    const ACCESS: Access = Access::Peer;
    type Header = IncomingGuest;
}

/// The bulk stream for the source hypervisor's writes to one disk of an incoming guest, and the
/// replies.
pub(crate) struct GuestDisk;

impl BulkKind for GuestDisk {
    const KIND: &'static str = "guest-disk";
    const ACCESS: Access = Access::Peer;
    type Header = IncomingGuest;
}

/// Why incoming data did not reach the hypervisor.
#[derive(Debug, thiserror::Error)]
enum ReceiveError {
    #[error("the hypervisor did not accept the data")]
    Endpoint(#[from] HvError),
    #[error("the other node did not send all the data")]
    Stream(#[from] BulkError),
    #[error("the hypervisor did not accept all the data")]
    Socket(#[from] std::io::Error),
}

/// Forwards a guest's memory to the hypervisor until the source node has sent everything.
pub(crate) fn receive(handle: &HypervisorHandle, guest: IncomingGuest, stream: BulkStream) {
    handle.receive_guest(guest, move |hypervisor, migration| async move {
        if let Some(endpoint) = &migration.endpoint {
            receive_memory(&*hypervisor, endpoint, guest, stream).await;
        }
    });
}

async fn receive_memory(
    hypervisor: &dyn Hypervisor,
    endpoint: &Endpoint,
    guest: IncomingGuest,
    stream: BulkStream,
) {
    let instance = guest.instance;
    match relay(hypervisor, endpoint, guest, stream).await {
        Ok(()) => tracing::info!(%instance, "the memory of a guest has arrived"),
        Err(error) => {
            tracing::warn!(%instance, error = %ErrorChain(&error), "an incoming migration failed");
        }
    }
}

/// Passes the memory to the hypervisor, and its replies to the source node.
async fn relay(
    hypervisor: &dyn Hypervisor,
    endpoint: &Endpoint,
    guest: IncomingGuest,
    stream: BulkStream,
) -> Result<(), ReceiveError> {
    let BulkStream { writer, reader } = stream;
    let (output, input) = match endpoint.open().await {
        Ok(socket) => socket.into_split(),
        Err(error) => {
            drop(reader);
            let _best_effort = end_replies(hypervisor, guest, writer).await;
            return Err(error.into());
        }
    };
    let mut memory = pin!(forward_to_hypervisor(reader, input));
    let mut replies = pin!(send_replies(hypervisor, guest, output, writer));
    tokio::select! {
        biased;
        received = &mut memory => {
            if received.is_err() {
                // The reason is for the job log. Without it, the source still notices the failure.
                let _best_effort = tokio::time::timeout(REASON_TIMEOUT, replies).await;
            }
            received
        }
        // If the stream has failed, the other direction reports it.
        _ = &mut replies => memory.await,
    }
}

async fn send_replies(
    hypervisor: &dyn Hypervisor,
    guest: IncomingGuest,
    mut output: OwnedReadHalf,
    mut writer: BulkWriter,
) -> Result<(), BulkError> {
    let mut piece = [0; PIECE_BYTES_MAX];
    // A hypervisor that exits with unread memory resets the socket, which also ends its output.
    while let Ok(n_bytes @ 1..) = output.read(&mut piece).await {
        writer.write(encode_piece(&piece[..n_bytes]).into()).await?;
    }
    end_replies(hypervisor, guest, writer).await
}

/// Tells the source node that the hypervisor has closed its socket, and why if it has failed.
async fn end_replies(
    hypervisor: &dyn Hypervisor,
    guest: IncomingGuest,
    mut writer: BulkWriter,
) -> Result<(), BulkError> {
    writer.write(encode_piece(&[]).into()).await?;
    for _ in 0..EXIT_POLLS_MAX {
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        if let Some(reason) = fetch_exit_reason(hypervisor, guest).await {
            writer.write(reason.into_bytes().into()).await?;
            break;
        }
    }
    writer.finish().await
}

/// Connects a post-copy stream to the hypervisor.
pub(crate) fn receive_pages(handle: &HypervisorHandle, guest: IncomingGuest, stream: BulkStream) {
    handle.receive_guest(guest, move |hypervisor, migration| {
        log_failure(async move {
            let socket = match &migration.endpoint {
                Some(endpoint) => endpoint.open().await?,
                None => {
                    require_post_copy(&*hypervisor)?.reconnect(guest.instance, guest.epoch).await?
                }
            };
            run_tunnel(socket, stream).await
        })
    });
}

/// Writes everything that has arrived at once, but never waits for more.
async fn forward_to_hypervisor(
    reader: BulkReader,
    mut socket: OwnedWriteHalf,
) -> Result<(), ReceiveError> {
    let chunks = futures_util::stream::try_unfold(reader, |mut reader| async move {
        let chunk = reader.read().await?;
        Ok::<_, BulkError>(chunk.map(|bytes| (bytes, reader)))
    });
    let mut batches = pin!(chunks.ready_chunks(BATCH_CHUNKS_MAX));
    while let Some(batch) = batches.next().await {
        let batch: Vec<Bytes> = batch.into_iter().collect::<Result<_, _>>()?;
        write_chunks(&mut socket, &batch).await?;
    }
    Ok(socket.shutdown().await?)
}

/// Writes all chunks, without first copying them into one buffer.
async fn write_chunks(socket: &mut OwnedWriteHalf, chunks: &[Bytes]) -> std::io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
    let mut remaining = slices.as_mut_slice();
    while !remaining.is_empty() {
        let n_written = socket.write_vectored(remaining).await?;
        IoSlice::advance_slices(&mut remaining, n_written);
    }
    Ok(())
}

/// Returns the hypervisor's error message for a guest that exited instead of accepting its memory.
async fn fetch_exit_reason(hypervisor: &dyn Hypervisor, guest: IncomingGuest) -> Option<String> {
    if !matches!(hypervisor.query(guest.instance).await, Ok(None)) {
        return None;
    }
    // There is no guest that could run, so `resume` only fetches the error.
    let live_migration = hypervisor.capabilities().live_migration?;
    let error = live_migration.resume(guest.instance, guest.epoch).await.err()?;
    Some(ErrorChain(&error).to_string())
}
