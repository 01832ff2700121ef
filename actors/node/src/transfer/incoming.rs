//! Receives the memory of an incoming guest through a bulk stream from its source node.
//!
//! The stream carries the source hypervisor's output to this node's hypervisor. Only the node that
//! the master has named may open it, and only once. The hypervisor actor runs it. A restarted
//! daemon or actor expects no migrations, so the migration fails and the guest stays where it is.
//! With post-copy the stream is bidirectional, and the source node may open further streams.
//!
//! The master, not this module, decides whether the guest may run here.

use futures_util::StreamExt as _;
use gantry_hv::{Endpoint, HvError, Hypervisor, MigrationChannel};
use gantry_link::{BulkError, BulkReader, BulkStream};
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use tokio::io::AsyncWriteExt;

use crate::actors::hypervisor::{HypervisorHandle, IncomingGuest};
use crate::transfer::tunnel::{log_failure, require_post_copy, run_tunnel};

/// How many chunks of a stream are passed to the hypervisor in one write. A chunk is often a single
/// packet, so a lower value costs more system calls; a higher one needs a larger buffer.
const BATCH_CHUNKS_MAX: usize = 128;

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
    mut stream: BulkStream,
) {
    let instance = guest.instance;
    let received = forward_to_hypervisor(endpoint, stream.reader).await;
    let Err(error) = received else {
        return tracing::info!(%instance, "the memory of a guest has arrived");
    };
    tracing::warn!(%instance, error = %ErrorChain(&error), "an incoming migration failed");
    if let Some(reason) = fetch_exit_reason(hypervisor, guest).await {
        // The reason is for the job log. Without it, the source node still notices the failure.
        let sent = stream.writer.write(reason.into_bytes().into()).await;
        if sent.is_ok() {
            let _best_effort = stream.writer.finish().await;
        }
    }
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
    endpoint: &Endpoint,
    reader: BulkReader,
) -> Result<(), ReceiveError> {
    let mut socket = endpoint.open().await?;
    let chunks = futures_util::stream::try_unfold(reader, |mut reader| async move {
        let chunk = reader.read().await?;
        Ok::<_, BulkError>(chunk.map(|bytes| (bytes, reader)))
    });
    let mut batches = std::pin::pin!(chunks.ready_chunks(BATCH_CHUNKS_MAX));
    let mut buffer = Vec::new();
    while let Some(batch) = batches.next().await {
        buffer.clear();
        for chunk in batch {
            buffer.extend_from_slice(&chunk?);
        }
        socket.write_all(&buffer).await?;
    }
    Ok(socket.shutdown().await?)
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
