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
    pub(super) fn end(&self, code: CloseCode, words: &str, reason: &str) {
        self.ended.get_or_init(|| reason.to_owned());
        self.connection.close(code.number(), words.as_bytes());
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
    pub(super) fn keep(&self, line: Arc<Line>) -> u64 {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.last += 1;
        let id = kept.last;
        kept.lines.insert(id, line);
        id
    }

    pub(super) fn forget(&self, id: u64) {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        drop(kept.lines.remove(&id));
    }

    pub(super) fn all(&self) -> Vec<Arc<Line>> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.lines.values().cloned().collect()
    }

    /// Aborts all transfers. Their readers and writers get an error with `reason`.
    pub(super) fn close(&self, reason: &str) {
        self.all().iter().for_each(|line| line.end(CloseCode::BulkGivenUp, reason, reason));
    }
}
