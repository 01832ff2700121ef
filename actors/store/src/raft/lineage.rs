//! Recovery generation checks on Raft messages.
//!
//! [`Stamped`] wraps the transport: it adds this log's generation to every request and checks the
//! generation of every reply. [`admit`] checks incoming requests. The member with the older
//! generation stops, because the cluster was recovered without it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::ids::NodeUuid;
use tokio::sync::watch;

use super::refusal::Refusal;
use super::stopper::{Halt, Stopper};
use crate::config::{RaftTransport, TransportError};
use crate::disk::lineage_file::LineageFile;
use crate::forms::{RaftReply, RaftRequest};

/// A transport that sends and checks the recovery generation.
pub(crate) struct Stamped {
    pub(crate) inner: Arc<dyn RaftTransport>,
    pub(crate) lineage: Arc<LineageFile>,
    /// Set to the node that replied with a newer generation.
    pub(crate) outdated: Arc<watch::Sender<Option<NodeUuid>>>,
}

impl RaftTransport for Stamped {
    fn send(
        &self,
        to: NodeUuid,
        mut request: RaftRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        request.lineage = self.lineage.lineage();
        let sending = self.inner.send(to, request, timeout);
        let generation_file = self.lineage.clone();
        let outdated = self.outdated.clone();
        Box::pin(async move {
            let reply = sending.await?;
            if reply.lineage > generation_file.lineage() {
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
        stopper.stop(Halt::Outdated { by }).await;
    }
}

/// Refuses a request from another generation, except that an empty log adopts a newer one.
pub(crate) async fn admit(stopper: &Stopper, from: NodeUuid, theirs: u64) -> Result<(), Refusal> {
    let generation_file = &stopper.lineage;
    let ours = generation_file.lineage();
    if theirs == ours {
        return Ok(());
    }
    if theirs < ours {
        return Err(Refusal::OlderLineage);
    }
    if stopper.log.is_initialised() {
        stopper.stop(Halt::Outdated { by: from }).await;
        return Err(Refusal::Halted(Halt::Outdated { by: from }));
    }
    let file = generation_file.clone();
    let saved = stopper.node.blocking(move || file.take(theirs)).await;
    saved.map_err(Refusal::Blocking)?.map_err(Refusal::LineageNotSaved)
}
