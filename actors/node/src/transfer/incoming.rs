//! Guests that were accepted here, and what comes for them: one bulk stream from their old node.
//!
//! The stream carries what the hypervisor of the old node writes, and the hypervisor of this node
//! reads it. Only the node that the master has named may open it, and only once. If the daemon
//! restarts, it awaits nobody any more: the migration fails, and the guest stays where it is.
//! With post-copy the stream carries both directions, and the old node may open further ones.
//! Deliberately absent: whether the guest may execute here. That is for the master to say.

use std::sync::Arc;

use gantry_hv::{Endpoint, HvError, Passage};
use gantry_link::{BulkError, BulkStream};
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use tokio::io::AsyncWriteExt;

use crate::env::NodeEnv;
use crate::tables::arrivals::{Arrival, Coming};
use crate::transfer::tunnel::{Tunnels, post_copy, tunnel};

/// The memory of a guest on its way to another node.
pub(crate) struct GuestMemory;

impl BulkKind for GuestMemory {
    const KIND: &'static str = "guest-memory";
    const ACCESS: Access = Access::Peer;
    type Header = Coming;
}

/// The memory of a guest that may begin before it is complete, and its requests for pages.
pub(crate) struct GuestPages;

impl BulkKind for GuestPages {
    const KIND: &'static str = "guest-pages";
    const ACCESS: Access = Access::Peer;
    type Header = Coming;
}

/// What the hypervisor of another node writes to one disk of a guest that is awaited, and the
/// answers.
pub(crate) struct GuestDisk;

impl BulkKind for GuestDisk {
    const KIND: &'static str = "guest-disk";
    const ACCESS: Access = Access::Peer;
    type Header = Coming;
}

/// Why what came did not reach the hypervisor.
#[derive(Debug, thiserror::Error)]
enum ReceiveError {
    #[error("the hypervisor did not accept the data")]
    Endpoint(#[from] HvError),
    #[error("the other node did not send all the data")]
    Stream(#[from] BulkError),
    #[error("the hypervisor did not accept all the data")]
    Socket(#[from] std::io::Error),
}

/// Hands on what comes for a guest, until its old node has sent everything.
pub(crate) async fn receive(env: Arc<NodeEnv>, coming: Coming, mut stream: BulkStream) {
    let instance = coming.instance;
    // Another one may have been faster.
    let Some(arrival) = env.arrivals.take(instance) else { return };
    let Some(endpoint) = &arrival.endpoint else { return };
    let received = hand_on(endpoint, &mut stream).await;
    let Err(error) = received else {
        return tracing::info!(%instance, "the memory of a guest has arrived");
    };
    tracing::warn!(%instance, error = %ErrorChain(&error), "an incoming migration failed");
    if let Some(why) = last_words(&env, &arrival, coming).await {
        // For the log of the job. If it cannot be sent, the old node knows that it failed.
        let sent = stream.writer.write(why.into_bytes().into()).await;
        if sent.is_ok() {
            let _known_anyway = stream.writer.finish().await;
        }
    }
}

/// Connects a stream of post-copy to the hypervisor.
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

/// What the hypervisor has said of a guest that has ended instead of taking its memory.
async fn last_words(env: &NodeEnv, arrival: &Arrival, coming: Coming) -> Option<String> {
    let hypervisor = env.hypervisors.get(arrival.hypervisor).ok()?;
    if !matches!(hypervisor.query(coming.instance).await, Ok(None)) {
        return None;
    }
    // Nothing is there that could execute, so this only asks.
    let moves = hypervisor.capabilities().live_migration?;
    let error = moves.resume(coming.instance, coming.epoch).await.err()?;
    Some(ErrorChain(&error).to_string())
}
