//! A registry of a link's bulk connections, so that shutdown and credential changes can close them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quinn::{ConnectionError, ReadError, StoppedError, VarInt};

use super::close_code::CloseCode;
use super::tls::Tls;
use crate::bulk::BulkError;

/// The connection of one transfer, shared by the registry and the transfer's stream halves.
pub(super) struct BulkConnection {
    pub(super) connection: quinn::Connection,
    /// The TLS settings that the handshake used.
    pub(super) tls: Arc<Tls>,
    /// Set if the link, rather than the transfer itself, closed the connection.
    abort_reason: OnceLock<String>,
}

impl BulkConnection {
    pub(super) fn new(connection: quinn::Connection, tls: Arc<Tls>) -> Arc<Self> {
        Arc::new(Self { connection, tls, abort_reason: OnceLock::new() })
    }

    /// Aborts the transfer. The peer receives `message`; local readers and writers get `reason`.
    pub(super) fn abort(&self, code: CloseCode, message: &str, reason: &str) {
        self.abort_reason.get_or_init(|| reason.to_owned());
        self.connection.close(code.number(), message.as_bytes());
    }

    /// Converts the loss of the connection into the error for the reader or writer.
    pub(super) fn lost_error(&self, cause: &ConnectionError) -> BulkError {
        match (cause, self.abort_reason.get()) {
            (ConnectionError::ApplicationClosed(close), _)
                if CloseCode::from_number(close.error_code) == Some(CloseCode::BulkAborted) =>
            {
                aborted_by_peer()
            }
            (ConnectionError::LocallyClosed, Some(reason)) => {
                BulkError::Interrupted { reason: reason.clone() }
            }
            (other, _) => BulkError::Interrupted { reason: other.to_string() },
        }
    }

    /// Converts the failure of a read from the transfer's stream.
    pub(super) fn read_error(&self, error: ReadError) -> BulkError {
        match error {
            ReadError::Reset(_) => aborted_by_peer(),
            ReadError::ConnectionLost(cause) => self.lost_error(&cause),
            other => BulkError::Interrupted { reason: other.to_string() },
        }
    }

    /// Tells from the end of the transfer's sending stream whether all data has arrived.
    pub(super) fn check_delivered(
        &self,
        stopped: Result<Option<VarInt>, StoppedError>,
    ) -> Result<(), BulkError> {
        let is_done = |code| CloseCode::from_number(code) == Some(CloseCode::BulkDone);
        match stopped {
            Ok(code) if code.is_none_or(is_done) => Ok(()),
            Ok(_) => Err(aborted_by_peer()),
            // The peer read everything and closed before its acknowledgement was sent.
            Err(StoppedError::ConnectionLost(ConnectionError::ApplicationClosed(close)))
                if is_done(close.error_code) =>
            {
                Ok(())
            }
            Err(StoppedError::ConnectionLost(cause)) => Err(self.lost_error(&cause)),
            Err(other) => Err(BulkError::Interrupted { reason: other.to_string() }),
        }
    }
}

pub(super) fn aborted_by_peer() -> BulkError {
    BulkError::Interrupted { reason: "the other end aborted it".to_owned() }
}

/// The connections of all running transfers.
#[derive(Default)]
pub(super) struct Transfers(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    last_id: u64,
    connections: BTreeMap<u64, Arc<BulkConnection>>,
}

impl Transfers {
    /// Registers a connection and returns the id with which to unregister it.
    pub(super) fn register(&self, connection: Arc<BulkConnection>) -> u64 {
        let mut registry = self.0.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        registry.connections.insert(id, connection);
        id
    }

    pub(super) fn unregister(&self, id: u64) {
        let mut registry = self.0.lock();
        drop(registry.connections.remove(&id));
    }

    pub(super) fn all(&self) -> Vec<Arc<BulkConnection>> {
        let registry = self.0.lock();
        registry.connections.values().cloned().collect()
    }

    /// Aborts all transfers. Their readers and writers get an error with `reason`.
    pub(super) fn close(&self, reason: &str) {
        for connection in self.all() {
            connection.abort(CloseCode::BulkAborted, reason, reason);
        }
    }
}
