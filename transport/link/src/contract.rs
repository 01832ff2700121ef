//! The [`Link`] trait and its guarantees, which the conformance suite checks.
//!
//! - Ordering: tells and asks from one node to another on the same lane arrive in the order sent.
//! - At most once: an envelope is handed to [`Inbound`] at most once.
//! - Accurate errors: `NotDelivered` means that the envelope certainly did not reach `Inbound`.
//!   Once bytes may have been sent, a lost connection or a missed deadline gives `Unknown`.
//! - Termination: every ask ends no later than a grace period after its deadline.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_wire::{AskError, BootId, Envelope, NodeId, NotDelivered, Role};
use tokio::sync::broadcast;
use tokio::time::Instant;
use uuid::Uuid;

use crate::bulk::{BulkAcceptor, BulkError, BulkOpen, BulkRate, BulkStream};
use crate::responder::Responder;

/// The other end of a connection, as identified by its certificate and its hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The ID in the peer's certificate. A joiner gets an ID for this connection only.
    pub node: NodeId,
    /// The role in the peer's certificate.
    pub role: Role,
    /// Identifies the current run of the peer's process.
    pub boot: BootId,
    /// The source address of the peer's packets.
    pub addr: SocketAddr,
    /// The protocol version negotiated in the hellos.
    pub version: u16,
    /// The optional features that both ends support.
    pub features: Features,
    /// The certificate that the peer presented.
    pub certificate: PresentedCertificate,
    /// The UID of a local process that connected through the daemon's socket. Such a peer is
    /// authenticated by the kernel instead of a certificate.
    pub local_user: Option<u32>,
}

/// Identifies a certificate for revocation checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresentedCertificate {
    /// The ID of the node or operator that the certificate was issued to.
    pub subject: Uuid,
    /// The revision of the cluster state at which the certificate was issued.
    pub revision: u64,
}

impl PresentedCertificate {
    /// Stands in for peers that need no certificate. It cannot be revoked.
    pub const NONE: Self = Self { subject: Uuid::nil(), revision: u64::MAX };
}

/// A connected peer and the traffic statistics of its connection.
#[derive(Clone, Debug)]
pub struct PeerTraffic {
    /// The connected peer.
    pub peer: Peer,
    /// `None` if the link keeps no statistics.
    pub counts: Option<TrafficCounts>,
}

/// Traffic statistics of a connection since it was established.
#[derive(Clone, Copy, Debug)]
pub struct TrafficCounts {
    /// When the connection was established.
    pub since: Instant,
    /// The smoothed round-trip time.
    pub rtt: Duration,
    /// Bytes sent, excluding UDP headers.
    pub sent_bytes: u64,
    /// Bytes received.
    pub received_bytes: u64,
    /// Outgoing packets that were lost.
    pub lost_packets: u64,
    /// The number of streams that the lanes have used. More than two means that some have failed.
    pub streams: u64,
}

/// The optional protocol features that both ends of a connection named in their hellos. Cloning is
/// cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features(Arc<BTreeSet<String>>);

impl Features {
    /// Whether both ends support `feature`.
    #[must_use]
    pub fn has(&self, feature: &str) -> bool {
        self.0.contains(feature)
    }

    /// The feature names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

impl FromIterator<String> for Features {
    fn from_iter<T: IntoIterator<Item = String>>(names: T) -> Self {
        Self(Arc::new(names.into_iter().collect()))
    }
}

/// How certain it is that a peer's actors are gone. Only [`Certainty::Fenced`] permits taking over
/// their resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// A timeout expired. The peer may be slow, paused or partitioned.
    Silent,
    /// The process has ended: it sent a goodbye, or a new boot appeared. Its guests may still run.
    Gone,
    /// The peer is provably stopped, by a confirmed power cut, its watchdog or storage fencing.
    Fenced,
}

/// A change in a peer's connection state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// A hello was exchanged with this peer.
    Up(Peer),
    /// The connection to this boot of the peer ended. The event is repeated if the certainty rises:
    /// a silent boot is gone once a newer boot sends a hello.
    Down {
        /// The peer's node ID.
        node: NodeId,
        /// The boot whose connection ended.
        boot: BootId,
        /// How certain it is that this boot is gone.
        certainty: Certainty,
        /// A human-readable cause.
        reason: String,
    },
}

/// The receiving side, implemented by the runtime.
pub trait Inbound: Send + Sync + 'static {
    /// Delivers a one-way message.
    ///
    /// # Errors
    /// [`NotDelivered`] if no mailbox accepted the message, which then had no effect.
    fn tell(&self, from: &Peer, envelope: Envelope) -> Result<(), NotDelivered>;

    /// Delivers a message that expects a reply through `responder`, now or later. The link enforces
    /// the deadline: after it, the message may no longer start and the reply is no longer awaited.
    fn ask(&self, from: &Peer, envelope: Envelope, responder: Responder);
}

/// The sending side.
pub trait Link: Send + Sync + 'static {
    /// The ID of this node.
    fn this_node(&self) -> NodeId;

    /// The ID of this run of the process.
    fn boot(&self) -> BootId;

    /// Registers a peer's addresses, replacing any earlier ones. The link connects on first use and
    /// reconnects when the connection is lost.
    fn add_peer(&self, node: NodeId, addrs: Vec<SocketAddr>);

    /// Removes a peer and closes its connections. The peer is notified, but because this is no
    /// proof of death, it sees [`Certainty::Silent`].
    fn remove_peer(&self, node: NodeId);

    /// Names the nodes whose handshakes never wait behind those of other peers, replacing any
    /// earlier set. This has no effect on a link that does not queue handshakes.
    fn set_preferred_peers(&self, _nodes: BTreeSet<NodeId>) {}

    /// Queues a one-way message.
    ///
    /// # Errors
    /// [`NotDelivered`] if the peer is unknown, the message is too large, the send queue is full or
    /// the link is closed.
    fn tell(&self, to: NodeId, envelope: Envelope) -> Result<(), NotDelivered>;

    /// Sends a message and waits for the encoded reply until the envelope's deadline. If the
    /// message was sent, a short grace period follows in which the receiver can report the timeout.
    ///
    /// This call queues the message, not the first poll, and dropping the future does not cancel
    /// it. The future must be polled on a tokio runtime with the time driver enabled.
    fn ask(&self, to: NodeId, envelope: Envelope) -> BoxFuture<'static, Result<Bytes, AskError>>;

    /// Subscribes to future peer events. A lagging receiver misses the oldest events and must then
    /// call [`Link::peers`].
    fn events(&self) -> broadcast::Receiver<PeerEvent>;

    /// The peers that are connected now.
    fn peers(&self) -> Vec<Peer>;

    /// Whether a peer is connected now.
    fn is_connected(&self, to: NodeId) -> bool {
        self.peers().iter().any(|peer| peer.node == to)
    }

    /// The connected peers with their traffic statistics. Used for diagnostics only.
    fn traffic(&self) -> Vec<PeerTraffic>;

    /// Opens a bulk transfer to a peer on a separate connection.
    fn open_bulk(
        &self,
        to: NodeId,
        open: BulkOpen,
    ) -> BoxFuture<'static, Result<BulkStream, BulkError>>;

    /// Registers the acceptor for bulk transfers of `kind`, replacing any earlier one.
    fn accept_bulk(&self, kind: &str, acceptor: Arc<dyn BulkAcceptor>);

    /// Limits the total rate of this link's bulk transfers, in each direction. `None` removes the
    /// limit. It also applies to open transfers.
    fn set_bulk_rate(&self, rate: Option<BulkRate>);

    /// Sends a goodbye to all peers and waits at most `grace` for it to be sent.
    fn close(&self, grace: Duration) -> BoxFuture<'static, ()>;
}
