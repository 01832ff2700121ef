//! Bulk transfers: byte streams separate from messages, so that a disk image never delays a lock.
//!
//! Each transfer has its own connection and therefore its own flow control. The opener sends a kind
//! and a header. The receiver has one [`BulkAcceptor`] per kind, which decides which roles may open
//! it. The data takes the [`BulkRoute`] that the opener asks for, and can be limited to a
//! [`BulkRate`].
//!
//! This layer does not interpret the bytes or resume transfers. To resume, open a new transfer and
//! put the offset in its header.

mod buffers;
mod rate;
mod stream;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub use buffers::ReadBuffers;
use bytes::Bytes;
use gantry_wire::{Access, ErrorChain, WireName};
use parking_lot::RwLock;
pub use rate::{BulkRate, BulkRateError};
pub(crate) use rate::{Carrier, RateLimiter};
pub use stream::{BulkReader, BulkStream, BulkWriter};
pub(crate) use stream::{BulkSink, BulkSource};

use crate::contract::Peer;
use crate::limits::BULK_HEADER_BYTES_MAX;

/// The feature name by which peers advertise bulk transfers in their hellos.
pub const BULK_FEATURE: &str = "bulk-1";

/// A request to open a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BulkOpen {
    /// Selects the acceptor.
    pub kind: WireName,
    /// Encoded data for the acceptor.
    pub header: Bytes,
    /// What carries the data.
    pub route: BulkRoute,
}

impl BulkOpen {
    /// Creates a request whose data takes the default route.
    #[must_use]
    pub fn new(kind: impl Into<WireName>, header: impl Into<Bytes>) -> Self {
        Self { kind: kind.into(), header: header.into(), route: BulkRoute::default() }
    }
}

/// What carries the data of a transfer. QUIC opens and supervises it in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BulkRoute {
    /// The transfer's QUIC connection. It opens sooner, and suits a few bytes.
    Quic,
    /// TLS over TCP, to the receiver's address and port for messages. Between nodes only.
    #[default]
    Tcp,
    /// TLS over TCP to another address of the receiver. If that fails, like [`Self::Tcp`].
    TcpAt(IpAddr),
}

/// The reason why a receiver refuses a transfer.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum BulkRefusal {
    /// The receiver has no acceptor for this kind.
    #[error("it does not accept bulk data of kind {kind}")]
    UnknownKind {
        /// The requested kind.
        kind: String,
    },
    /// The opener's role may not open this kind.
    #[error("role {role} may not open bulk data of kind {kind}")]
    Forbidden {
        /// The role in the opener's certificate.
        role: String,
        /// The requested kind.
        kind: String,
    },
    /// The receiver has reached its limit of open transfers.
    #[error("it has {open} transfers open, which is its limit")]
    Busy {
        /// The number of open transfers.
        open: usize,
    },
    /// The acceptor declined this transfer.
    #[error("{reason}")]
    Declined {
        /// The acceptor's explanation.
        reason: String,
    },
}

impl BulkRefusal {
    /// Declines a transfer because of `error`. The opener receives its message and its causes.
    #[must_use]
    pub fn declined(error: &dyn std::error::Error) -> Self {
        Self::Declined { reason: ErrorChain(error).to_string() }
    }
}

/// The reason why a transfer could not be opened or ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BulkError {
    /// The receiver was not reached; nothing was opened.
    #[error("cannot reach node {node} for bulk data: {reason}")]
    Unreachable {
        /// The destination node.
        node: String,
        /// The link's error message.
        reason: String,
    },
    /// The receiver was reached and refused.
    #[error("node {node} refused bulk data")]
    Refused {
        /// The destination node.
        node: String,
        /// The receiver's reason.
        #[source]
        reason: BulkRefusal,
    },
    /// The header exceeds the size limit.
    #[error("header of {bytes} bytes exceeds the limit of {BULK_HEADER_BYTES_MAX}")]
    HeaderTooLarge {
        /// The size of the header.
        bytes: usize,
    },
    /// The connection was lost, or the other end aborted the transfer. The most recently written
    /// data may or may not have arrived.
    #[error("the transfer was interrupted: {reason}")]
    Interrupted {
        /// The cause of the interruption.
        reason: String,
    },
    /// No data was transferred for too long.
    #[error("no data was transferred for {ms} ms")]
    Idle {
        /// The timeout in milliseconds.
        ms: u64,
    },
    /// The stream has already been finished.
    #[error("the stream is finished")]
    Finished,
}

/// Accepts transfers of one kind.
pub trait BulkAcceptor: Send + Sync + 'static {
    /// The access that the opener needs. It is checked before [`BulkAcceptor::accept`] is called.
    fn access(&self) -> Access;

    /// Decides whether to accept a transfer with this header. Runs on the network thread before the
    /// stream exists, so it must not block.
    ///
    /// # Errors
    /// The refusal that the opener gets, usually [`BulkRefusal::declined`].
    fn check(&self, from: &Peer, header: &Bytes) -> Result<(), BulkRefusal>;

    /// Receives a transfer that passed the check. Runs on the network thread, so it must hand the
    /// stream off and return.
    fn accept(&self, from: &Peer, header: Bytes, stream: BulkStream);
}

/// The acceptors of one link, by kind.
#[derive(Clone, Default)]
pub(crate) struct Acceptors(Arc<RwLock<BTreeMap<String, Arc<dyn BulkAcceptor>>>>);

impl Acceptors {
    pub(crate) fn set(&self, kind: &str, acceptor: Arc<dyn BulkAcceptor>) {
        let mut acceptors = self.0.write();
        acceptors.insert(kind.to_owned(), acceptor);
    }

    /// Returns the acceptor for a transfer. This is the only place that checks the opener's access.
    pub(crate) fn admit(
        &self,
        from: &Peer,
        open: &BulkOpen,
    ) -> Result<Arc<dyn BulkAcceptor>, BulkRefusal> {
        let acceptors = self.0.read();
        let kind = || open.kind.to_string();
        let acceptor = acceptors
            .get(open.kind.as_str())
            .ok_or_else(|| BulkRefusal::UnknownKind { kind: kind() })?;
        if !from.role.may(acceptor.access()) {
            return Err(BulkRefusal::Forbidden { role: from.role.to_string(), kind: kind() });
        }
        acceptor.check(from, &open.header)?;
        Ok(acceptor.clone())
    }
}

/// Checks the size of a transfer's header.
pub(crate) fn check_header(open: &BulkOpen) -> Result<(), BulkError> {
    match open.header.len() {
        bytes if bytes > BULK_HEADER_BYTES_MAX => Err(BulkError::HeaderTooLarge { bytes }),
        _ => Ok(()),
    }
}
