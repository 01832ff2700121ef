//! Certificate renewal and revocation on a running link, and their effect on open connections.
//!
//! Messages and bulk transfers follow one policy: a connection stays open as long as the
//! certificates that both ends presented would still be accepted. A handshake that spans a renewal
//! is checked again when it completes, so that no connection escapes the check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_wire::Role;
use quinn::{Connection, ConnectionError};
use rustls::pki_types::{CertificateDer, UnixTime};
use uuid::Uuid;

use super::close_code::CloseCode;
use super::handshake::{certificate_info, peer_certificate};
use super::hub::Hub;
use super::link::{LinkIdentity, QuicLink};
use super::session::Session;
use super::tls::{Tls, TlsError, is_trusted};

/// The close message for a peer whose certificate is revoked.
pub(super) const REVOKED_MESSAGE: &str =
    "your certificate was revoked; an administrator can issue another one";

/// Whose certificate is no longer trusted after a renewal.
#[derive(Clone, Copy)]
enum UntrustedSide {
    /// The certificate that this end presented.
    Ours,
    /// The certificate that the peer presented.
    Theirs,
}

impl UntrustedSide {
    /// The close message for the peer.
    fn peer_message(self) -> &'static str {
        match self {
            Self::Ours => "made with a certificate that is not accepted any more",
            Self::Theirs => "your certificate is not accepted any more",
        }
    }

    /// The reason for local logs and errors.
    fn reason(self) -> &'static str {
        match self {
            Self::Ours => "it was made with a certificate of ours that is not accepted any more",
            Self::Theirs => "the other end's certificate is not accepted any more",
        }
    }
}

impl QuicLink {
    /// Switches to a new certificate and new trusted CAs. Closes every connection, including bulk
    /// transfers, on which either end presented a certificate that these CAs do not fully accept.
    /// Other connections stay open. The id must not change. If the role does, peers see that only
    /// on new connections; see [`QuicLink::close_node_sessions_with_old_certificate`].
    ///
    /// # Errors
    /// [`TlsError`] if the identity is unusable or has a different id. Nothing changes then.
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
            if let Some(untrusted) =
                find_untrusted_side(&session.connection, &session.tls, &tls, now)
            {
                let reason = untrusted.reason();
                tracing::info!(peer = %session.peer.node, reason, "connection ended by renewal");
                let message = untrusted.peer_message().as_bytes();
                session.connection.close(CloseCode::Untrusted.number(), message);
            }
        }
        for bulk in hub.transfers.all() {
            if let Some(untrusted) = find_untrusted_side(&bulk.connection, &bulk.tls, &tls, now) {
                let addr = bulk.connection.remote_address();
                let reason = untrusted.reason();
                tracing::info!(%addr, reason, "bulk transfer ended by renewal");
                bulk.abort(CloseCode::Untrusted, untrusted.peer_message(), reason);
            }
        }
        Ok(())
    }

    /// Refuses operators with revoked certificates from now on, and closes their connections, which
    /// would otherwise occupy slots. `revoked` maps each holder to the first revision at which its
    /// certificates are valid again. Nodes may connect even with a revoked certificate so that they
    /// can renew it; the inbound handler decides what they may send.
    pub fn refuse_revoked(&self, revoked: BTreeMap<Uuid, u64>) {
        let hub = self.hub();
        *hub.revoked.lock() = revoked;
        for session in hub.sessions() {
            if hub.is_revoked(&session.connection) {
                let peer = session.peer.node;
                let role = session.peer.role;
                tracing::info!(%peer, %role, "connection ended: its certificate was revoked");
                session.connection.close(CloseCode::Revoked.number(), REVOKED_MESSAGE.as_bytes());
            }
        }
        for bulk in hub.transfers.all() {
            if hub.is_revoked(&bulk.connection) {
                bulk.abort(
                    CloseCode::Revoked,
                    REVOKED_MESSAGE,
                    "the other end's certificate was revoked",
                );
            }
        }
    }

    /// Whether a peer has refused this end because its certificate is revoked, in which case
    /// reconnecting is pointless.
    #[must_use]
    pub fn is_refused_as_revoked(&self) -> bool {
        self.hub().is_refused_as_revoked.load(Ordering::Relaxed)
    }

    /// Closes the connections on which this end presented an older certificate, because peers grant
    /// only the rights of that certificate. The connections are reopened on demand.
    pub fn close_sessions_with_old_certificate(&self) {
        self.close_old_sessions(|_| true);
    }

    /// Like [`QuicLink::close_sessions_with_old_certificate`], but keeps the connections of
    /// clients. Bulk transfers continue in both cases. Pending asks to and from the other nodes end
    /// with an unknown outcome.
    pub fn close_node_sessions_with_old_certificate(&self) {
        self.close_old_sessions(|role| matches!(role, Role::Candidate | Role::Node));
    }

    fn close_old_sessions(&self, is_affected: impl Fn(Role) -> bool) {
        let hub = self.hub();
        for session in hub.all_cells().iter().filter_map(|cell| cell.session()) {
            if is_affected(session.peer.role) {
                hub.close_if_certificate_is_old(&session);
            }
        }
    }
}

impl Hub {
    /// Closes a session on which this end presented another certificate than its current one.
    pub(super) fn close_if_certificate_is_old(&self, session: &Session) {
        if session.tls.own_chain().first() != self.tls().own_chain().first() {
            let reason = "reconnecting with a newer certificate";
            tracing::debug!(peer = %session.peer.node, reason, "connection ended");
            session.connection.close(CloseCode::Untrusted.number(), reason.as_bytes());
        }
    }

    /// Remembers if a peer closed a connection because our certificate is revoked.
    pub(super) fn record_close(&self, cause: &ConnectionError) {
        if let ConnectionError::ApplicationClosed(close) = cause
            && CloseCode::from_number(close.error_code) == Some(CloseCode::Revoked)
        {
            self.is_refused_as_revoked.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the peer is an operator with a revoked certificate.
    pub(super) fn is_revoked(&self, connection: &Connection) -> bool {
        let Some((name, chain)) = peer_certificate(connection).filter(|(name, _)| !name.is_node())
        else {
            return false;
        };
        let certificate = certificate_info(&name, &chain);
        let revoked = self.revoked.lock();
        revoked
            .get(&certificate.subject)
            .is_some_and(|valid_from| certificate.revision < *valid_from)
    }

    /// Checks whether a renewal or revocation during the handshake has invalidated a connection,
    /// and returns the close code and message if so. Call this after registering the connection, so
    /// that later renewals see it. `handshake_tls` holds the settings that the handshake used.
    pub(super) fn recheck_credentials(
        &self,
        connection: &Connection,
        handshake_tls: &Arc<Tls>,
    ) -> Option<(CloseCode, &'static str)> {
        if self.is_revoked(connection) {
            return Some((CloseCode::Revoked, REVOKED_MESSAGE));
        }
        let tls = self.tls();
        if Arc::ptr_eq(&tls, handshake_tls) {
            return None;
        }
        // Use the system clock, as the TLS handshake does.
        let untrusted = find_untrusted_side(connection, handshake_tls, &tls, UnixTime::now())?;
        Some((CloseCode::Untrusted, untrusted.peer_message()))
    }
}

/// Checks a connection made with `handshake_tls` against `tls`. Returns `None` if it may stay open.
fn find_untrusted_side(
    connection: &Connection,
    handshake_tls: &Tls,
    tls: &Tls,
    now: UnixTime,
) -> Option<UntrustedSide> {
    let trust = tls.trust()?;
    if !is_trusted(trust, handshake_tls.own_chain(), now) {
        return Some(UntrustedSide::Ours);
    }
    // A joiner presents no certificate and is not trusted anyway.
    let chain = peer_cert_chain(connection)?;
    if is_trusted(trust, &chain, now) { None } else { Some(UntrustedSide::Theirs) }
}

/// The certificate chain that the peer presented.
pub(super) fn peer_cert_chain(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    let chain: Box<Vec<_>> = connection.peer_identity()?.downcast().ok()?;
    Some(*chain)
}
