//! The trait for the transports that carry a client's messages.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_wire::{Access, AskError, Envelope};

/// A connection to a cluster. It makes one attempt per call and never retries.
pub trait Transport: Send + Sync + 'static {
    /// Sends an envelope and waits for the encoded reply, at most until the envelope's deadline.
    /// `access` is the message's access level, which determines the nodes that it may be sent to.
    fn ask(
        &self,
        envelope: Envelope,
        access: Access,
    ) -> BoxFuture<'static, Result<Bytes, AskError>>;

    /// A human-readable description of the peer, such as its address.
    fn describe(&self) -> String;

    /// Closes the connection, waiting at most `grace` for the peer to be notified.
    fn close(&self, grace: Duration) -> BoxFuture<'static, ()>;
}
