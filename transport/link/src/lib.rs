//! Message links: QUIC with mutual TLS between nodes, a simulated link with the same semantics, and
//! a local link for commands that run on a node's own machine.
//!
//! A link carries [`Envelope`](gantry_wire::Envelope)s between authenticated processes. It handles
//! connections, the hello exchange, framing, bulk streams, identities (keys and certificates) and
//! peer liveness. It knows nothing about message types or opcodes: the [`Inbound`] handler that the
//! runtime provides interprets the envelopes.
//!

#![warn(missing_docs)]
#![doc = include_str!("guide.md")]

mod ask;
mod bulk;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod contract;
mod deadline_timer;
mod frame;
mod hello;
pub mod identity;
mod limits;
pub mod local;
mod log_throttle;
pub mod quic;
mod responder;
pub mod sim;

pub use bulk::{
    BULK_FEATURE, BulkAcceptor, BulkError, BulkOpen, BulkRate, BulkRateError, BulkReader,
    BulkRefusal, BulkRoute, BulkStream, BulkWriter, ReadBuffers,
};
pub use contract::{
    Certainty, Features, Inbound, Link, Peer, PeerEvent, PeerTraffic, PresentedCertificate,
    TrafficCounts,
};
pub use hello::protocol_version;
pub use log_throttle::LogThrottle;
pub use responder::Responder;

/// The cryptography of all connections between nodes.
#[must_use]
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but aws-lc slows the build")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
