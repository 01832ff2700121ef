//! A registry of a link's bulk connections, so that shutdown and credential changes can close them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::close_code::CloseCode;
use super::tls::Tls;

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

    /// The reason passed to [`BulkConnection::abort`], if it was called.
    pub(super) fn abort_reason(&self) -> Option<&str> {
        self.abort_reason.get().map(String::as_str)
    }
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
