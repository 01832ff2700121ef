//! Other credentials for a running link, and what they mean for connections made before.
//!
//! One policy for messages and bulk data: a connection goes on as long as each end would still be
//! let in with what it has shown. A connection whose handshake began before a renewal and ends
//! after it is judged when it ends, so that none slips through between the two.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use rustls::pki_types::{CertificateDer, UnixTime};
use uuid::Uuid;

use super::close_code::CloseCode;
use super::handshake::{certified_name, shown};
use super::hub::Hub;
use super::link::{LinkIdentity, QuicLink};
use super::tls::{Tls, TlsError, accepts};

/// What somebody is told whose certificate is revoked.
pub(super) const REVOKED: &str =
    "your certificate was revoked; an administrator can issue another one";

/// Why a connection made before a renewal has to end.
#[derive(Clone, Copy)]
enum Ended {
    /// What this end has shown is not believed any more.
    Ours,
    /// What the other end has shown is not.
    Theirs,
}

impl Ended {
    /// As the other end reads it.
    fn words(self) -> &'static str {
        match self {
            Self::Ours => "made with a certificate that is not accepted any more",
            Self::Theirs => "your certificate is not accepted any more",
        }
    }

    /// As this end says it.
    fn reason(self) -> &'static str {
        match self {
            Self::Ours => "it was made with a certificate of ours that is not accepted any more",
            Self::Theirs => "the other end's certificate is not accepted any more",
        }
    }
}

impl QuicLink {
    /// Uses another certificate and other authorities from now on. Connections whose peer is not
    /// accepted by them in full are closed, those of bulk transfers too, and all that were made
    /// with a certificate of this end that they do not accept; the others go on. Role and id must
    /// stay the same.
    ///
    /// # Errors
    /// When the identity cannot be used; everything stays as it was then.
    pub fn renew(&self, identity: &LinkIdentity, now_unix_s: u64) -> Result<(), TlsError> {
        let hub = self.hub();
        if identity.node_id(hub.boot) != hub.node && hub.cluster.is_some() {
            let reason = "a running link cannot become somebody else".to_owned();
            return Err(TlsError::Authorities { reason });
        }
        let tls = Arc::new(Tls::new(identity)?);
        hub.replace_tls(tls.clone());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_unix_s));
        for session in hub.all_cells().iter().filter_map(|cell| cell.session()) {
            if let Some(ended) = judge(&session.connection, &session.tls, &tls, now) {
                let reason = ended.reason();
                tracing::info!(peer = %session.peer.node, reason, "connection ended by renewal");
                let words = ended.words().as_bytes();
                session.connection.close(CloseCode::Untrusted.number(), words);
            }
        }
        for line in hub.transfers.all() {
            if let Some(ended) = judge(&line.connection, &line.tls, &tls, now) {
                let addr = line.connection.remote_address();
                let reason = ended.reason();
                tracing::info!(%addr, reason, "bulk transfer ended by renewal");
                line.end(CloseCode::Untrusted, ended.words(), reason);
            }
        }
        Ok(())
    }

    /// Refuses operators whose certificate is revoked from now on, and closes what they have open:
    /// they would take places from others. `revoked` says of each holder at which revision its
    /// certificates are good again. Nodes are let in with any certificate, to renew it; what they
    /// may send is decided by who takes it.
    pub fn refuse_revoked(&self, revoked: BTreeMap<Uuid, u64>) {
        let hub = self.hub();
        *hub.revoked.lock().unwrap_or_else(PoisonError::into_inner) = revoked;
        for session in hub.sessions() {
            if hub.is_revoked(&session.connection) {
                let peer = session.peer.node;
                let role = session.peer.role;
                tracing::info!(%peer, %role, "connection ended: its certificate was revoked");
                session.connection.close(CloseCode::Revoked.number(), REVOKED.as_bytes());
            }
        }
        for line in hub.transfers.all() {
            if hub.is_revoked(&line.connection) {
                line.end(CloseCode::Revoked, REVOKED, "the other end's certificate was revoked");
            }
        }
    }

    /// Whether somebody has refused this end because its certificate is revoked. To connect again
    /// would be of no use.
    #[must_use]
    pub fn is_refused_as_revoked(&self) -> bool {
        self.hub().is_refused_as_revoked.load(Ordering::Relaxed)
    }

    /// Closes the connections on which this end has shown an older certificate: peers grant only
    /// the rights of that one. They are opened again when they are needed.
    pub fn leave_old_certificate(&self) {
        let hub = self.hub();
        let tls = hub.tls();
        let present = tls.own_chain().first();
        for session in hub.all_cells().iter().filter_map(|cell| cell.session()) {
            if session.tls.own_chain().first() != present {
                let words = "reconnecting with a newer certificate";
                tracing::debug!(peer = %session.peer.node, words, "connection ended");
                session.connection.close(CloseCode::Untrusted.number(), words.as_bytes());
            }
        }
    }
}

impl Hub {
    /// Heeds why a connection was closed.
    pub(super) fn heed_close(&self, cause: &ConnectionError) {
        if let ConnectionError::ApplicationClosed(close) = cause
            && CloseCode::from_number(close.error_code) == Some(CloseCode::Revoked)
        {
            self.is_refused_as_revoked.store(true, Ordering::Relaxed);
        }
    }

    /// Whether an operator is at the other end whose certificate is revoked.
    pub(super) fn is_revoked(&self, connection: &Connection) -> bool {
        let Some((name, chain)) = certified_name(connection).filter(|(name, _)| !name.is_node())
        else {
            return false;
        };
        let certificate = shown(&name, &chain);
        let revoked = self.revoked.lock().unwrap_or_else(PoisonError::into_inner);
        revoked.get(&certificate.holder).is_some_and(|good_from| certificate.revision < *good_from)
    }

    /// Judges a connection whose handshake was done with `made_with`, and which the next renewal
    /// will see: whether one has gone by meanwhile that would have ended it, or a revocation. Gives
    /// the code and the words for the other end.
    pub(super) fn outdated(
        &self,
        connection: &Connection,
        made_with: &Arc<Tls>,
    ) -> Option<(CloseCode, &'static str)> {
        if self.is_revoked(connection) {
            return Some((CloseCode::Revoked, REVOKED));
        }
        let tls = self.tls();
        if Arc::ptr_eq(&tls, made_with) {
            return None;
        }
        // The clock of the handshake itself.
        let ended = judge(connection, made_with, &tls, UnixTime::now())?;
        Some((CloseCode::Untrusted, ended.words()))
    }
}

/// Whether a connection made with `made_with` has to end under `tls`.
fn judge(connection: &Connection, made_with: &Tls, tls: &Tls, now: UnixTime) -> Option<Ended> {
    let trust = tls.trust()?;
    if !accepts(trust, made_with.own_chain(), now) {
        return Some(Ended::Ours);
    }
    // A joiner shows none and is not trusted anyway.
    let chain = chain_of(connection)?;
    if accepts(trust, &chain, now) { None } else { Some(Ended::Theirs) }
}

/// What the other end has shown.
pub(super) fn chain_of(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    let chain: Box<Vec<_>> = connection.peer_identity()?.downcast().ok()?;
    Some(*chain)
}
