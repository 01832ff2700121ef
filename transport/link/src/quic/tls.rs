//! TLS configuration: TLS 1.3, mutual authentication against the cluster's CA, and URI names.
//!
//! Certificates contain no DNS names. The dialer passes the expected node to its own verifier as
//! the server name: `<node id>.gantry`, or `any.gantry` if any node will do. Session resumption and
//! early data are disabled, because both skip verifying a certificate that may have been replaced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gantry_wire::{NodeId, Role};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::CipherSuite;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore,
    SignatureScheme,
};

use super::link::LinkIdentity;
use crate::identity::{
    ClusterUuid, Fingerprint, PeerName, Trust, parse_valid_from, read_peer_name,
};

const ALPN: &[u8] = b"gantry/1";
const ANY_SERVER: &str = "any.gantry";
const SERVER_SUFFIX: &str = ".gantry";

/// Why TLS could not be set up from an identity.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// rustls rejected the configuration, for example because the key and certificate do not match.
    #[error("cannot set up TLS")]
    Rustls(#[source] rustls::Error),
    /// The trusted CAs are missing or unusable.
    #[error("cannot use the cluster's CAs: {reason}")]
    Authorities {
        /// A description of the problem.
        reason: String,
    },
    /// The crypto provider lacks the cipher suite that QUIC requires.
    #[error("no cipher suite fit for QUIC")]
    CipherSuite,
}

/// The peer's certificate names an identity that is not acceptable on this connection.
#[derive(Debug, thiserror::Error)]
enum WrongPeer {
    #[error("certificate belongs to cluster {found}, this is cluster {expected}")]
    Cluster { found: ClusterUuid, expected: ClusterUuid },
    #[error("certificate has role {}, a server must be a node or candidate", .0.role)]
    NotANode(PeerName),
    #[error("certificate belongs to node {found}, expected node {expected}")]
    Node { found: NodeId, expected: NodeId },
    #[error("certificate has no gantry name")]
    Name(#[source] crate::identity::IdentityError),
    #[error("no CA with fingerprint {0} in the server's chain")]
    Authority(Fingerprint),
}

impl From<WrongPeer> for rustls::Error {
    fn from(wrong: WrongPeer) -> Self {
        Self::Other(OtherError(Arc::new(wrong)))
    }
}

/// The client and server TLS configurations for one identity.
pub(super) struct Tls {
    pub(super) client: Arc<QuicClientConfig>,
    /// Only nodes accept connections.
    pub(super) server: Option<Arc<QuicServerConfig>>,
    /// The configurations for the TCP connections of bulk transfers.
    pub(super) tcp_client: Arc<rustls::ClientConfig>,
    pub(super) tcp_server: Option<Arc<rustls::ServerConfig>>,
    /// The chain that this end presents. Empty for a joiner.
    own_chain: Vec<CertificateDer<'static>>,
    trust: Option<Trust>,
}

impl Tls {
    pub(super) fn new(identity: &LinkIdentity) -> Result<Self, TlsError> {
        let provider = Arc::new(crate::crypto_provider());
        let (own_chain, trust) = match identity {
            LinkIdentity::Certified { credentials, trust } => {
                (credentials.chain().to_vec(), Some(trust.clone()))
            }
            LinkIdentity::Joiner { .. } => (Vec::new(), None),
        };
        // The client's order decides. AES-128 needs a quarter less CPU time than AES-256.
        let mut tcp_provider = CryptoProvider::clone(&provider);
        tcp_provider
            .cipher_suites
            .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        let tcp_client = build_client_config(identity, &Arc::new(tcp_provider))?;
        let tcp_server = build_server_config(identity, &provider)?;
        let client = QuicClientConfig::try_from(build_client_config(identity, &provider)?);
        let server = tcp_server.clone().map(QuicServerConfig::try_from).transpose();
        Ok(Self {
            client: Arc::new(client.map_err(|_| TlsError::CipherSuite)?),
            server: server.map_err(|_| TlsError::CipherSuite)?.map(Arc::new),
            tcp_client,
            tcp_server,
            own_chain,
            trust,
        })
    }

    pub(super) fn own_chain(&self) -> &[CertificateDer<'static>] {
        &self.own_chain
    }

    /// The trusted CAs. `None` for a joiner, which trusts only the CA in its token.
    pub(super) fn trust(&self) -> Option<&Trust> {
        self.trust.as_ref()
    }

    /// The effective role of an admitted peer: the role in its certificate, or the renewal-only
    /// role if only a retiring CA vouches for it.
    pub(super) fn effective_role(
        &self,
        name: &PeerName,
        chain: &[CertificateDer<'static>],
    ) -> Role {
        let Some(trust) = self.trust.as_ref().filter(|trust| trust.retiring.is_some()) else {
            return name.role;
        };
        // Use the system clock, as the TLS handshake does.
        if is_trusted(trust, chain, UnixTime::now()) { name.role } else { Role::RenewalOnly }
    }
}

/// Whether `chain` is valid under the current CAs of `trust`, not counting a retiring one.
pub(super) fn is_trusted(trust: &Trust, chain: &[CertificateDer<'static>], now: UnixTime) -> bool {
    let Some(chain) = chain.split_first() else { return false };
    let Ok(roots) = build_root_store(&trust.authorities) else { return false };
    let provider = Arc::new(crate::crypto_provider());
    verify_chain(&roots, &provider, Side::Client, chain, now).is_ok()
}

/// Builds the server name that tells our verifier which node to expect.
pub(super) fn server_name(expected: Option<NodeId>) -> String {
    match expected {
        Some(node) => format!("{node}{SERVER_SUFFIX}"),
        None => ANY_SERVER.to_owned(),
    }
}

fn build_client_config(
    identity: &LinkIdentity,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    let builder = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::Rustls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PeerVerifier::new(identity, provider)?));
    let mut config = match identity {
        LinkIdentity::Certified { credentials, .. } => builder
            .with_client_auth_cert(credentials.chain().to_vec(), credentials.key().into())
            .map_err(TlsError::Rustls)?,
        LinkIdentity::Joiner { .. } => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(Arc::new(config))
}

fn build_server_config(
    identity: &LinkIdentity,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<rustls::ServerConfig>>, TlsError> {
    let LinkIdentity::Certified { credentials, .. } = identity else { return Ok(None) };
    if !credentials.name().is_node() {
        return Ok(None);
    }
    let mut config = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::Rustls)?
        .with_client_cert_verifier(Arc::new(PeerVerifier::new(identity, provider)?))
        .with_single_cert(credentials.chain().to_vec(), credentials.key().into())
        .map_err(TlsError::Rustls)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Some(Arc::new(config)))
}

fn build_root_store(
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots
            .add(authority.clone())
            .map_err(|error| TlsError::Authorities { reason: error.to_string() })?;
    }
    if roots.is_empty() {
        Err(TlsError::Authorities { reason: "there is none".to_owned() })
    } else {
        Ok(Arc::new(roots))
    }
}

/// The TLS side that presents a certificate. The certificate must be valid for that usage.
#[derive(Clone, Copy, Debug)]
enum Side {
    Server,
    Client,
}

/// A leaf certificate and its intermediates.
type Chain<'a, 'b> = (&'a CertificateDer<'b>, &'a [CertificateDer<'b>]);

/// The time at which to validate a chain: `now`, or the chain's start of validity if that is in the
/// future. In that case a clock is or was wrong, and rejecting the chain would leave the cluster
/// without connections until that date.
fn validation_time(chain: Chain<'_, '_>, now: UnixTime) -> UnixTime {
    let (leaf, intermediates) = chain;
    let starts = std::iter::once(leaf).chain(intermediates).filter_map(|der| parse_valid_from(der));
    let latest = starts.map(Duration::from_secs).max().unwrap_or_default();
    UnixTime::since_unix_epoch(latest.max(Duration::from_secs(now.as_secs())))
}

/// Verifies that a chain leads to one of `roots` and is currently valid for `side`.
fn verify_chain(
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    side: Side,
    chain: Chain<'_, '_>,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let now = validation_time(chain, now);
    let (leaf, intermediates) = chain;
    match side {
        Side::Server => {
            let algorithms = provider.signature_verification_algorithms.all;
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, algorithms)
        }
        Side::Client => {
            let verifier =
                WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
                    .build()
                    .map_err(|error| rustls::Error::General(error.to_string()))?;
            verifier.verify_client_cert(leaf, intermediates, now).map(|_| ())
        }
    }
}

/// The trust anchor: the cluster's CAs, or the CA fingerprint from a join token.
#[derive(Debug)]
enum TrustAnchor {
    Authorities {
        cluster: ClusterUuid,
        roots: Arc<RootCertStore>,
        /// A retiring CA, which is trusted only for these nodes and only when they are the client.
        retiring: Option<(Arc<RootCertStore>, BTreeSet<NodeId>)>,
    },
    Fingerprint(Fingerprint),
}

/// Verifies the peer's cluster, role, node id (if one is expected) and chain. A client without a
/// certificate is a joiner.
#[derive(Debug)]
struct PeerVerifier {
    anchor: TrustAnchor,
    provider: Arc<CryptoProvider>,
}

impl PeerVerifier {
    fn new(identity: &LinkIdentity, provider: &Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let anchor = match identity {
            LinkIdentity::Certified { trust, .. } => {
                let retiring = trust.retiring.as_ref().map(|retiring| {
                    let roots = build_root_store(std::slice::from_ref(&retiring.authority))?;
                    Ok((roots, retiring.nodes.clone()))
                });
                TrustAnchor::Authorities {
                    cluster: trust.cluster,
                    roots: build_root_store(&trust.authorities)?,
                    retiring: retiring.transpose()?,
                }
            }
            LinkIdentity::Joiner { authority } => TrustAnchor::Fingerprint(*authority),
        };
        Ok(Self { anchor, provider: provider.clone() })
    }

    fn check(
        &self,
        side: Side,
        chain: Chain<'_, '_>,
        expected: Option<NodeId>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        // The order gives the most useful error: "another cluster", then "unknown issuer", then
        // "another node". The peer is accepted only if all checks pass.
        let found = self.check_name(side, chain.0)?;
        let roots = self.roots_for(chain.1)?;
        if let Some(expected) = expected.filter(|expected| *expected != found.node()) {
            return Err(WrongPeer::Node { found: found.node(), expected }.into());
        }
        let checked = verify_chain(&roots, &self.provider, side, chain, now);
        match (&self.anchor, side) {
            (TrustAnchor::Authorities { retiring: Some((old, nodes)), .. }, Side::Client)
                if checked.is_err() && found.is_node() && nodes.contains(&found.node()) =>
            {
                verify_chain(old, &self.provider, side, chain, now)
            }
            _ => checked,
        }
    }

    fn check_name(&self, side: Side, der: &[u8]) -> Result<PeerName, WrongPeer> {
        let found = read_peer_name(der).map_err(WrongPeer::Name)?;
        if let TrustAnchor::Authorities { cluster, .. } = &self.anchor
            && found.cluster != *cluster
        {
            return Err(WrongPeer::Cluster { found: found.cluster, expected: *cluster });
        }
        if matches!(side, Side::Server) && !found.is_node() {
            return Err(WrongPeer::NotANode(found));
        }
        Ok(found)
    }

    fn roots_for(&self, chain: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, rustls::Error> {
        match &self.anchor {
            TrustAnchor::Authorities { roots, .. } => Ok(roots.clone()),
            TrustAnchor::Fingerprint(fingerprint) => {
                let authority = chain
                    .iter()
                    .find(|der| Fingerprint::from_der(der) == *fingerprint)
                    .ok_or(WrongPeer::Authority(*fingerprint))?;
                let mut roots = RootCertStore::empty();
                roots.add(authority.clone().into_owned())?;
                Ok(Arc::new(roots))
            }
        }
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Implements the methods that rustls's two verifier traits share. TLS 1.2 is not supported.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(CertificateError::BadSignature.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.check_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.schemes()
        }
    };
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let expected = expected_node(server_name);
        self.check(Side::Server, (end_entity, intermediates), expected, now)?;
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// No hints are needed, because a peer has only one certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(Side::Client, (end_entity, intermediates), None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

fn expected_node(server_name: &ServerName<'_>) -> Option<NodeId> {
    let ServerName::DnsName(name) = server_name else { return None };
    name.as_ref().strip_suffix(SERVER_SUFFIX)?.parse().ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::identity::CertificateAuthority;

    const NOW: u64 = 1_800_000_000;
    const DAY_S: u64 = 24 * 3600;

    #[test]
    fn certificate_issued_by_a_fast_clock_stays_valid_after_the_clock_is_corrected() {
        let cluster = ClusterUuid(Uuid::from_u128(1));
        let ahead = NOW + 300 * DAY_S;
        let authority = CertificateAuthority::create(cluster, ahead).expect("a new CA");
        let id = Uuid::from_u128(2);
        let node = authority.issue_new(Role::Node, id, ahead).expect("issues");
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let accepted = |seconds| is_trusted(&authority.trust(), node.chain(), at(seconds));
        assert!(accepted(NOW));
        assert!(!accepted(ahead + 400 * DAY_S), "but not after it expires");
    }
}
