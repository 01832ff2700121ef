//! Receives the memory of an incoming guest through bulk streams from its source node.
//!
//! The streams carry the source hypervisor's output to this node's hypervisor. Only the node that
//! the master has named may open them, and only once. The hypervisor actor runs them. A restarted
//! daemon or actor expects no migrations, so the migration fails and the guest stays where it is.
//! With post-copy the stream is bidirectional, and the source node may open further streams.
//!
//! This module never resumes the guest.

use std::io::IoSlice;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use gantry_hv::{Endpoint, HvError, Hypervisor, MigrationChannel, MigrationSockets};
use gantry_link::{BulkError, BulkReader, BulkStream, BulkWriter};
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::SndBuf;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use super::replies::{PIECE_BYTES_MAX, encode_piece};
use super::tunnel::{log_failure, require_post_copy, run_tunnel};
use crate::hypervisor::{HypervisorHandle, IncomingGuest};

/// How many chunks of a stream are passed to the hypervisor in one write. A chunk of QUIC is a
/// single packet, so a lower value costs more system calls; a higher one holds more packets in
/// memory.
const BATCH_CHUNKS_MAX: usize = 128;

/// How much a socket to the hypervisor holds. With less, the two processes wake each other more
/// often; more lengthens the pause of the guest.
const SOCKET_BUFFER_BYTES: usize = 1 << 20;

/// The interval at which a hypervisor that has closed its socket is asked whether the guest has
/// exited. It also closes it after a success, and a lower value would then delay the resume.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often it is asked. With a lower value, the reason of a slow exit is missing from the job's
/// log; the source node does not wait for a higher one.
const EXIT_POLLS_MAX: u32 = 30;

/// How long a failed migration may take to send its reason, which covers all these polls.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);

/// The header of a bulk stream for the memory of a migrating guest.
#[derive(Serialize, Deserialize)]
pub(crate) struct GuestMemory {
    pub(crate) guest: IncomingGuest,
    /// 0 for the main stream, which alone carries replies.
    pub(crate) index: u8,
}

impl BulkKind for GuestMemory {
    const KIND: &'static str = "guest-memory";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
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
pub(crate) fn receive(handle: &HypervisorHandle, guest: IncomingGuest, streams: Vec<BulkStream>) {
    handle.receive_guest(guest, move |hypervisor, migration| async move {
        if let Some(endpoint) = &migration.endpoint {
            receive_memory(&*hypervisor, endpoint, guest, streams).await;
        }
    });
}

async fn receive_memory(
    hypervisor: &dyn Hypervisor,
    endpoint: &Endpoint,
    guest: IncomingGuest,
    streams: Vec<BulkStream>,
) {
    let instance = guest.instance;
    match relay(hypervisor, endpoint, guest, streams).await {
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
    streams: Vec<BulkStream>,
) -> Result<(), ReceiveError> {
    let mut streams = streams.into_iter();
    let Some(BulkStream { writer, reader, .. }) = streams.next() else { return Ok(()) };
    let MigrationSockets { main, channels } = match connect(endpoint, streams.len()).await {
        Ok(sockets) => sockets,
        Err(error) => {
            drop((reader, streams));
            let _best_effort = end_replies(hypervisor, guest, writer).await;
            return Err(error.into());
        }
    };
    let (output, input) = main.into_split();
    let inputs = channels.into_iter().map(|socket| socket.into_split().1);
    let pairs =
        [(reader, input)].into_iter().chain(streams.map(|stream| stream.reader).zip(inputs));
    let forwarding = pairs.map(|(reader, input)| forward_to_hypervisor(reader, input));
    // If one stream fails, all sockets close, so that the hypervisor waits for none of them.
    let mut memory = pin!(async { try_join_all(forwarding).await.map(drop) });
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

/// Some hypervisors take the first connection for the main one, so they are made in order.
async fn connect(endpoint: &Endpoint, n_channels: usize) -> Result<MigrationSockets, HvError> {
    let open = async || {
        let socket = endpoint.open().await?;
        // The kernel may grant less, which only costs wake-ups.
        let _granted = setsockopt(&socket, SndBuf, &SOCKET_BUFFER_BYTES);
        Ok::<_, HvError>(socket)
    };
    let mut sockets = MigrationSockets { main: open().await?, channels: Vec::new() };
    for _ in 0..n_channels {
        sockets.channels.push(open().await?);
    }
    Ok(sockets)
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

/// Writes what has arrived at once, but never waits for more. A stream may be idle for long while
/// the others carry the memory; the source node notices if all of them are.
async fn forward_to_hypervisor(
    mut reader: BulkReader,
    mut socket: OwnedWriteHalf,
) -> Result<(), ReceiveError> {
    while let Some(first) = reader.read_without_timeout().await? {
        let mut n_bytes = first.len();
        let mut batch = vec![first];
        while n_bytes < SOCKET_BUFFER_BYTES / 2
            && batch.len() < BATCH_CHUNKS_MAX
            && let Some(next) = reader.read_without_timeout().now_or_never().transpose()?.flatten()
        {
            n_bytes += next.len();
            batch.push(next);
        }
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
