//! A registry of a link's bulk connections, so that shutdown and credential changes can close them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::close_code::CloseCode;
use super::tls::Tls;

/// The connection of one transfer, shared by the registry and the transfer's stream halves.
pub(super) struct Line {
    pub(super) connection: quinn::Connection,
    /// The TLS settings that the handshake used.
    pub(super) tls: Arc<Tls>,
    /// Set if the link, rather than the transfer itself, closed the connection.
    ended: OnceLock<String>,
}

impl Line {
    pub(super) fn new(connection: quinn::Connection, tls: Arc<Tls>) -> Arc<Self> {
        Arc::new(Self { connection, tls, ended: OnceLock::new() })
    }

    /// Aborts the transfer. The peer receives `message`; local readers and writers get `reason`.
    pub(super) fn end(&self, code: CloseCode, message: &str, reason: &str) {
        self.ended.get_or_init(|| reason.to_owned());
        self.connection.close(code.number(), message.as_bytes());
    }

    /// The reason passed to [`Line::end`], if it was called.
    pub(super) fn ended(&self) -> Option<&str> {
        self.ended.get().map(String::as_str)
    }
}

/// The connections of all running transfers.
#[derive(Default)]
pub(super) struct Transfers(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    last: u64,
    lines: BTreeMap<u64, Arc<Line>>,
}

impl Transfers {
    /// Registers a connection and returns the id with which to unregister it.
    pub(super) fn keep(&self, connection: Arc<Line>) -> u64 {
        let mut registry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        registry.last += 1;
        let id = registry.last;
        registry.lines.insert(id, connection);
        id
    }

    pub(super) fn forget(&self, id: u64) {
        let mut registry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        drop(registry.lines.remove(&id));
    }

    pub(super) fn all(&self) -> Vec<Arc<Line>> {
        let registry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        registry.lines.values().cloned().collect()
    }

    /// Aborts all transfers. Their readers and writers get an error with `reason`.
    pub(super) fn close(&self, reason: &str) {
        for connection in self.all() {
            connection.end(CloseCode::BulkGivenUp, reason, reason);
        }
    }
}
