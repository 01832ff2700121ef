//! Receives the memory of an incoming guest through a bulk stream from its source node.
//!
//! The stream carries the source hypervisor's output to this node's hypervisor. Only the node that
//! the master has named may open it, and only once. A restarted daemon expects no migrations, so
//! the migration fails and the guest stays where it is. With post-copy the stream is bidirectional,
//! and the source node may open further streams.
//!
//! The master, not this module, decides whether the guest may run here.

use std::sync::Arc;

use gantry_hv::{Endpoint, HvError, Passage};
use gantry_link::{BulkError, BulkStream};
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use tokio::io::AsyncWriteExt;

use crate::env::NodeEnv;
use crate::tables::arrivals::{Arrival, Coming};
use crate::transfer::tunnel::{Tunnels, post_copy, tunnel};

/// The bulk stream for the memory of a migrating guest.
pub(crate) struct GuestMemory;

impl BulkKind for GuestMemory {
    const KIND: &'static str = "guest-memory";
    const ACCESS: Access = Access::Peer;
    type Header = Coming;
}

/// The bulk stream for post-copy: memory in one direction, and page requests in the other.
pub(crate) struct GuestPages;

impl BulkKind for GuestPages {
    const KIND: &'static str = "guest-pages";
    const ACCESS: Access = Access::Peer;
    type Header = Coming;
}

/// The bulk stream for the source hypervisor's writes to one disk of an incoming guest, and the
/// replies.
pub(crate) struct GuestDisk;

impl BulkKind for GuestDisk {
    const KIND: &'static str = "guest-disk";
    const ACCESS: Access = Access::Peer;
    type Header = Coming;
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
pub(crate) async fn receive(env: Arc<NodeEnv>, coming: Coming, mut stream: BulkStream) {
    let instance = coming.instance;
    // Another stream may have claimed the migration first.
    let Some(arrival) = env.arrivals.take(instance) else { return };
    let Some(endpoint) = &arrival.endpoint else { return };
    let received = hand_on(endpoint, &mut stream).await;
    let Err(error) = received else {
        return tracing::info!(%instance, "the memory of a guest has arrived");
    };
    tracing::warn!(%instance, error = %ErrorChain(&error), "an incoming migration failed");
    if let Some(why) = last_words(&env, &arrival, coming).await {
        // The reason is for the job log. Without it, the source node still notices the failure.
        let sent = stream.writer.write(why.into_bytes().into()).await;
        if sent.is_ok() {
            let _known_anyway = stream.writer.finish().await;
        }
    }
}

/// Connects a post-copy stream to the hypervisor.
pub(crate) fn receive_pages(env: &NodeEnv, coming: Coming, stream: BulkStream) {
    let Some(arrival) = env.arrivals.take(coming.instance) else { return };
    let hypervisors = env.hypervisors.clone();
    Tunnels::of(env).keep_open(async move {
        let socket = match &arrival.endpoint {
            Some(endpoint) => endpoint.open().await?,
            None => {
                let hypervisor = hypervisors.get(arrival.hypervisor)?;
                post_copy(&*hypervisor)?.reconnect(coming.instance, coming.epoch).await?
            }
        };
        tunnel(socket, stream).await
    });
}

async fn hand_on(endpoint: &Endpoint, stream: &mut BulkStream) -> Result<(), ReceiveError> {
    let mut socket = endpoint.open().await?;
    while let Some(bytes) = stream.reader.read().await? {
        socket.write_all(&bytes).await?;
    }
    Ok(socket.shutdown().await?)
}

/// Returns the hypervisor's error message for a guest that exited instead of accepting its memory.
async fn last_words(env: &NodeEnv, arrival: &Arrival, coming: Coming) -> Option<String> {
    let hypervisor = env.hypervisors.get(arrival.hypervisor).ok()?;
    if !matches!(hypervisor.query(coming.instance).await, Ok(None)) {
        return None;
    }
    // There is no guest that could run, so `resume` only fetches the error.
    let moves = hypervisor.capabilities().live_migration?;
    let error = moves.resume(coming.instance, coming.epoch).await.err()?;
    Some(ErrorChain(&error).to_string())
}
