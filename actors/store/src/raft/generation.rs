//! Recovery generation checks on Raft messages.
//!
//! [`GenerationTransport`] wraps the transport: it adds this log's generation to every request and
//! checks the generation of every reply. [`check_request`] checks incoming requests. The member
//! with the older generation stops, because the cluster was recovered without it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::ids::NodeUuid;
use tokio::sync::watch;

use super::request_error::RequestError;
use super::stopper::{HaltReason, Stopper};
use crate::config::{RaftTransport, TransportError};
use crate::disk::generation_file::GenerationFile;
use crate::formats::{RaftReply, RaftRequest};

/// A transport that sends and checks the recovery generation.
pub(crate) struct GenerationTransport {
    pub(crate) inner: Arc<dyn RaftTransport>,
    pub(crate) generation: Arc<GenerationFile>,
    /// Set to the node that replied with a newer generation.
    pub(crate) outdated: Arc<watch::Sender<Option<NodeUuid>>>,
}

impl RaftTransport for GenerationTransport {
    fn send(
        &self,
        to: NodeUuid,
        mut request: RaftRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        request.generation = self.generation.current();
        let sending = self.inner.send(to, request, timeout);
        let generation_file = self.generation.clone();
        let outdated = self.outdated.clone();
        Box::pin(async move {
            let reply = sending.await?;
            if reply.generation > generation_file.current() {
                outdated.send_replace(Some(to));
            }
            Ok(reply)
        })
    }
}

/// Stops this member once a peer reports that the cluster was recovered without it.
pub(crate) async fn stop_when_outdated(
    mut outdated: watch::Receiver<Option<NodeUuid>>,
    stopper: Arc<Stopper>,
) {
    let by = match outdated.wait_for(Option::is_some).await {
        Ok(by) => *by,
        Err(_) => return,
    };
    if let Some(by) = by {
        stopper.stop(HaltReason::Outdated { by }).await;
    }
}

/// Refuses a request from another generation, except that an empty log adopts a newer one.
pub(crate) async fn check_request(
    stopper: &Stopper,
    from: NodeUuid,
    theirs: u64,
) -> Result<(), RequestError> {
    let generation_file = &stopper.generation;
    let ours = generation_file.current();
    if theirs == ours {
        return Ok(());
    }
    if theirs < ours {
        return Err(RequestError::OlderGeneration);
    }
    if stopper.log.is_initialised() {
        stopper.stop(HaltReason::Outdated { by: from }).await;
        return Err(RequestError::Halted(HaltReason::Outdated { by: from }));
    }
    let file = generation_file.clone();
    let saved = stopper.context.run_blocking(move || file.raise_to(theirs)).await;
    saved.map_err(RequestError::Blocking)?.map_err(RequestError::GenerationNotSaved)
}
