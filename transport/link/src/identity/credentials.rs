//! A process's own identity: its key, its certificate and the CAs that it trusts.

use std::collections::BTreeSet;

use gantry_wire::{NodeId, Role};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::authority::{check_authority, parse_revision};
use super::pem_text::PemText;
use super::{
    CertificateLifetime, ClusterUuid, Fingerprint, IdentityError, PeerName, read_peer_name,
};

/// A new key without a certificate, which a joining node has before it is admitted.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// Generates an ECDSA P-256 key from the operating system's random source.
    ///
    /// # Errors
    /// [`IdentityError::Create`] if the random source fails.
    pub fn generate() -> Result<Self, IdentityError> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map(Self)
            .map_err(|source| IdentityError::Create { what: "a key", source })
    }

    /// Creates a certificate request (DER, PKCS#10). It contains only the public key and proof of
    /// possession of the private key; the issuer alone decides the subject.
    ///
    /// # Errors
    /// [`IdentityError::Create`] if signing fails.
    pub fn certificate_request(&self) -> Result<Vec<u8>, IdentityError> {
        CertificateParams::default()
            .serialize_request(&self.0)
            .map(|request| request.der().to_vec())
            .map_err(|source| IdentityError::Create { what: "a certificate request", source })
    }

    /// Combines the key with the chain that the CA issued for it.
    ///
    /// # Errors
    /// - [`IdentityError::Certificate`] if the chain is empty or unreadable.
    /// - [`IdentityError::Name`] if the certificate has no valid peer name.
    /// - [`IdentityError::KeyMismatch`] if the certificate is for another key.
    pub fn with_chain(&self, chain: Vec<Vec<u8>>) -> Result<Credentials, IdentityError> {
        let chain = chain.into_iter().map(CertificateDer::from).collect();
        Credentials::new(chain, self.0.serialize_der().into())
    }
}

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeKey(private)")
    }
}

/// A private key with its certificate chain. The CA certificate comes last.
pub struct Credentials {
    name: PeerName,
    lifetime: CertificateLifetime,
    chain: Vec<CertificateDer<'static>>,
    key: PrivatePkcs8KeyDer<'static>,
}

impl Credentials {
    pub(super) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivatePkcs8KeyDer<'static>,
    ) -> Result<Self, IdentityError> {
        let invalid = |reason: &str| IdentityError::Certificate { reason: reason.to_owned() };
        let leaf = chain.first().ok_or_else(|| invalid("the chain is empty"))?;
        let name = read_peer_name(leaf)?;
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| invalid("cannot be read"))?;
        let lifetime = CertificateLifetime::from_certificate(&parsed);
        let pair = KeyPair::try_from(&key)
            .map_err(|source| IdentityError::Create { what: "the public key", source })?;
        if parsed.public_key().subject_public_key.data != pair.der_bytes() {
            return Err(IdentityError::KeyMismatch);
        }
        Ok(Self { name, lifetime, chain, key })
    }

    /// The identity that the certificate names.
    #[must_use]
    pub fn name(&self) -> PeerName {
        self.name
    }

    /// The validity period, which also determines when to renew.
    #[must_use]
    pub fn lifetime(&self) -> CertificateLifetime {
        self.lifetime
    }

    /// The revision of the cluster state at which the certificate was issued.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.chain.first().map_or(0, |leaf| parse_revision(leaf))
    }

    /// The chain in DER format, from the leaf to the CA certificate.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    pub(crate) fn key(&self) -> PrivatePkcs8KeyDer<'static> {
        self.key.clone_key()
    }

    /// Encodes the certificates and key as one PEM text, so that they are always replaced together.
    #[must_use]
    pub fn to_pem(&self) -> String {
        PemText { certificates: self.chain.clone(), key: Some(self.key()) }.to_text()
    }

    /// Parses the output of [`Credentials::to_pem`].
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if a part is missing or malformed,
    /// [`IdentityError::KeyMismatch`] if the key does not match the certificate.
    pub fn from_pem(text: &str) -> Result<Self, IdentityError> {
        let invalid = |reason| IdentityError::Certificate { reason };
        let parsed = PemText::parse(text).map_err(|error| invalid(error.to_string()))?;
        let key = parsed.key.ok_or_else(|| invalid("no private key".to_owned()))?;
        Self::new(parsed.certificates, key)
    }
}

impl Clone for Credentials {
    fn clone(&self) -> Self {
        Self {
            name: self.name,
            lifetime: self.lifetime,
            chain: self.chain.clone(),
            key: self.key(),
        }
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials({})", self.name)
    }
}

/// The trusted CAs of a cluster. There is more than one during a rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The cluster that the CAs belong to.
    pub cluster: ClusterUuid,
    /// The CA certificates.
    pub authorities: Vec<CertificateDer<'static>>,
    /// An old CA that is trusted only for certain nodes, and only for renewal. It is not stored on
    /// disk, because Raft members know it from the log.
    pub retiring: Option<RetiringTrust>,
}

/// A CA that was replaced while some nodes were off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetiringTrust {
    /// The old CA certificate.
    pub authority: CertificateDer<'static>,
    /// The nodes that still have certificates from this CA.
    pub nodes: BTreeSet<NodeId>,
}

impl Trust {
    /// Additionally trusts the CA in `authority_pem`, but only for `nodes`.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if `authority_pem` is not a CA of the cluster.
    pub fn with_retiring(
        self,
        authority_pem: &str,
        nodes: BTreeSet<NodeId>,
    ) -> Result<Self, IdentityError> {
        let mut old = Self::from_pem(self.cluster, authority_pem)?.authorities.into_iter();
        let retiring = old.next().map(|authority| RetiringTrust { authority, nodes });
        Ok(Self { retiring, ..self })
    }

    /// Keeps only the CA with this fingerprint. Returns `None` if that CA is not trusted.
    #[must_use]
    pub fn restrict_to(mut self, authority: Fingerprint) -> Option<Self> {
        self.authorities.retain(|der| Fingerprint::from_der(der) == authority);
        (!self.authorities.is_empty()).then_some(self)
    }

    /// Trusts the CA at the end of the chain of `credentials`.
    #[must_use]
    pub fn from_credentials(credentials: &Credentials) -> Self {
        let authorities = credentials.chain.last().cloned().into_iter().collect();
        Self { cluster: credentials.name.cluster, authorities, retiring: None }
    }

    /// Encodes the CA certificates as PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        PemText { certificates: self.authorities.clone(), key: None }.to_text()
    }

    /// Parses the output of [`Trust::to_pem`].
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] unless the text consists only of CA certificates of `cluster`
    /// and has at least one.
    pub fn from_pem(cluster: ClusterUuid, text: &str) -> Result<Self, IdentityError> {
        let invalid = |reason: String| IdentityError::Certificate { reason };
        let parsed = PemText::parse(text).map_err(|error| invalid(error.to_string()))?;
        if parsed.certificates.is_empty() || parsed.key.is_some() {
            return Err(invalid("not a list of CAs".to_owned()));
        }
        for der in &parsed.certificates {
            check_authority(cluster, der)?;
        }
        Ok(Self { cluster, authorities: parsed.certificates, retiring: None })
    }
}

/// Whether a certificate may carry `role`.
pub(super) fn is_certificate_role(role: Role) -> bool {
    Role::from_certificate(role.as_str()).is_some()
}
