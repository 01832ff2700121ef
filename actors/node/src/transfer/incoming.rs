//! Guests that were accepted here, and what comes for them: one bulk stream from their old node.
//!
//! The stream carries what the hypervisor of the old node writes, and the hypervisor of this node
//! reads it. Only the node that the master has named may open it, and only once. If the daemon
//! restarts, it awaits nobody any more: the migration fails, and the guest stays where it is.
//! With post-copy the stream carries both directions, and the old node may open further ones.
//! Deliberately absent: whether the guest may execute here. That is for the master to say.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use gantry_hv::{Endpoint, HvError, Passage};
use gantry_link::{BulkError, BulkStream, Peer};
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch};
use gantry_model::params::HypervisorKind;
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;

use crate::calls::ChecksumRequest;
use crate::env::NodeEnv;
use crate::transfer::tunnel::{Tunnels, post_copy, tunnel};

/// The memory of a guest on its way to another node.
pub(crate) struct GuestMemory;

/// Which guest comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coming {
    pub(crate) instance: InstanceUuid,
    /// Under which it was accepted.
    pub(crate) epoch: RunEpoch,
}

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

/// A guest that is awaited.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) epoch: RunEpoch,
    /// The node that sends it.
    pub(crate) from: NodeUuid,
    pub(crate) hypervisor: HypervisorKind,
    /// `None` if the guest executes already, and only lacks memory.
    pub(crate) endpoint: Option<Endpoint>,
    /// If its disks come too.
    pub(crate) disks: Option<IncomingDisks>,
}

/// The copies of the disks of a guest that is awaited.
#[derive(Clone, Debug)]
pub(crate) struct IncomingDisks {
    /// Where they are written.
    pub(crate) endpoint: Endpoint,
    /// Where they are read back.
    pub(crate) devices: BTreeMap<DiskUuid, PathBuf>,
}

/// What a peer wants to send or read, although this node does not expect it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotExpected {
    #[error("instance {0} is not expected from that node")]
    Instance(InstanceUuid),
    #[error("instance {0} is expected without disks")]
    AnyDisk(InstanceUuid),
    #[error("disk {0} is not expected from that node")]
    Disk(DiskUuid),
}

/// At most one per guest.
#[derive(Default)]
pub(crate) struct Arrivals(Mutex<BTreeMap<InstanceUuid, Arrival>>);

impl Arrivals {
    pub(crate) fn expect(&self, instance: InstanceUuid, arrival: Arrival) {
        self.with(|awaited| awaited.insert(instance, arrival));
    }

    /// The guest is gone, or nobody is to send it any more.
    pub(crate) fn forget(&self, instance: InstanceUuid) {
        self.with(|awaited| awaited.remove(&instance));
    }

    /// Whether this peer may send this guest.
    pub(crate) fn check(&self, from: &Peer, coming: &Coming) -> Result<(), NotExpected> {
        self.with(|awaited| match awaited.get(&coming.instance) {
            Some(arrival) if arrival.epoch == coming.epoch && from.node == arrival.from.into() => {
                Ok(())
            }
            _ => Err(NotExpected::Instance(coming.instance)),
        })
    }

    /// The disks of this guest, if this peer may write them.
    pub(crate) fn disks(&self, from: &Peer, coming: &Coming) -> Result<IncomingDisks, NotExpected> {
        self.check(from, coming)?;
        let found = self.with(|awaited| awaited.get(&coming.instance)?.disks.clone());
        found.ok_or(NotExpected::AnyDisk(coming.instance))
    }

    /// The device whose checksums this peer may ask for.
    pub(crate) fn device(
        &self,
        from: &Peer,
        request: &ChecksumRequest,
    ) -> Result<PathBuf, NotExpected> {
        let device = self.disks(from, &request.coming)?.devices.remove(&request.disk);
        device.ok_or(NotExpected::Disk(request.disk))
    }

    /// An endpoint takes only one stream.
    fn take(&self, instance: InstanceUuid) -> Option<Arrival> {
        self.with(|awaited| match awaited.get(&instance)? {
            again @ Arrival { endpoint: None, .. } => Some(again.clone()),
            _ => awaited.remove(&instance),
        })
    }

    fn with<T>(&self, f: impl FnOnce(&mut BTreeMap<InstanceUuid, Arrival>) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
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

#[cfg(test)]
mod tests {
    use gantry_link::{Features, ShownCertificate};
    use gantry_wire::{BootId, Role};
    use uuid::Uuid;

    use super::*;

    fn peer(node: NodeUuid) -> Peer {
        Peer {
            node: node.into(),
            role: Role::Node,
            boot: BootId(Uuid::nil()),
            addr: ([127, 0, 0, 1], 1811).into(),
            version: 1,
            features: Features::default(),
            certificate: ShownCertificate::NONE,
            local_user: None,
        }
    }

    #[test]
    fn a_guest_comes_only_from_the_node_and_in_the_epoch_that_were_named() {
        let [from, other] = [1, 2].map(|n| NodeUuid(Uuid::from_u128(n)));
        let (instance, epoch) = (InstanceUuid(Uuid::from_u128(3)), RunEpoch(2));
        let (hypervisor, endpoint) = (HypervisorKind::Fake, Some(Endpoint::SharedWorld));
        let arrivals = Arrivals::default();
        let coming = Coming { instance, epoch };
        arrivals.check(&peer(from), &coming).expect_err("it is not awaited yet");
        arrivals.expect(instance, Arrival { epoch, from, hypervisor, endpoint, disks: None });
        arrivals.check(&peer(from), &coming).expect("it is awaited");
        arrivals.disks(&peer(from), &coming).expect_err("its disks are not");
        arrivals.check(&peer(other), &coming).expect_err("from another node");
        let older = Coming { epoch: RunEpoch(1), ..coming };
        arrivals.check(&peer(from), &older).expect_err("an older start");
        arrivals.forget(instance);
        arrivals.check(&peer(from), &coming).expect_err("it is not awaited any more");
    }
}
