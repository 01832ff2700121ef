//! The cluster's certificate authority.
//!
//! One self-signed ECDSA P-256 certificate signs all others directly, without intermediates. The
//! leader holds the key, which is sealed in the replicated log; this module only uses it.

use std::time::Duration;

use gantry_wire::Role;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};
use uuid::Uuid;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::credentials::is_certificate_role;
use super::pem_text::PemText;
use super::{ClusterUuid, Credentials, Fingerprint, IdentityError, NodeKey, PeerName, Trust};

/// The validity of a CA certificate. Rotation is an opcode that an operator has to run, and ten
/// years is longer than most clusters live. A shorter time would stop clusters whose operator
/// forgot to rotate; a longer time would keep a leaked key useful.
pub const AUTHORITY_LIFETIME_DAYS: u64 = 3650;

/// The validity of all other certificates. They are renewed automatically after two thirds of this
/// time, so a node can be off for at least four months and still rejoin automatically. A shorter
/// time would force such nodes to join again; a longer time would keep a stolen key useful.
pub const LEAF_LIFETIME_DAYS: u64 = 365;

/// How far a certificate's validity is backdated. A node's clock may be behind the leader's until
/// it has synchronized. A lower value would reject such nodes; a higher value gains nothing.
pub const NOT_BEFORE_BACKDATE_HOURS: u64 = 24;

const SERIAL_BYTES: usize = 16;

/// The first byte of a serial number that contains a revision. It keeps the number positive.
const SERIAL_MARK: u8 = 0x40;
const REVISION_BYTES: usize = size_of::<u64>();
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The validity period of a certificate, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateLifetime {
    /// The first second of validity.
    pub not_before_unix_s: u64,
    /// The last second of validity.
    pub not_after_unix_s: u64,
}

impl CertificateLifetime {
    pub(super) fn from_certificate(certificate: &X509Certificate<'_>) -> Self {
        let validity = certificate.validity();
        let seconds = |timestamp: i64| u64::try_from(timestamp).unwrap_or(0);
        Self {
            not_before_unix_s: seconds(validity.not_before.timestamp()),
            not_after_unix_s: seconds(validity.not_after.timestamp()),
        }
    }

    fn starting_at(now_unix_s: u64, days: u64) -> Self {
        Self {
            not_before_unix_s: now_unix_s.saturating_sub(NOT_BEFORE_BACKDATE_HOURS * 3600),
            not_after_unix_s: now_unix_s.saturating_add(days * DAY.as_secs()),
        }
    }

    /// When the certificate was issued. This is later than the start of its backdated validity.
    #[must_use]
    pub fn issued_unix_s(&self) -> u64 {
        self.not_before_unix_s.saturating_add(NOT_BEFORE_BACKDATE_HOURS * 3600)
    }

    /// Whether two thirds of the validity period have passed.
    #[must_use]
    pub fn is_renewal_due(&self, now_unix_s: u64) -> bool {
        let duration = self.not_after_unix_s.saturating_sub(self.not_before_unix_s);
        now_unix_s >= self.not_before_unix_s.saturating_add(duration / 3 * 2)
    }
}

/// Returns when a PEM certificate expires, in Unix seconds, or `None` if it cannot be parsed.
#[must_use]
pub fn parse_valid_until(certificate_pem: &str) -> Option<u64> {
    parse_lifetime(certificate_pem).map(|lifetime| lifetime.not_after_unix_s)
}

/// Returns the validity period of a PEM certificate, or `None` if it cannot be parsed.
#[must_use]
pub fn parse_lifetime(certificate_pem: &str) -> Option<CertificateLifetime> {
    let (_, block) = x509_parser::pem::parse_x509_pem(certificate_pem.as_bytes()).ok()?;
    let (_, parsed) = X509Certificate::from_der(&block.contents).ok()?;
    Some(CertificateLifetime::from_certificate(&parsed))
}

/// Returns when a DER certificate becomes valid, in Unix seconds, or `None` if it cannot be parsed.
pub(crate) fn parse_valid_from(certificate_der: &[u8]) -> Option<u64> {
    let (_, parsed) = X509Certificate::from_der(certificate_der).ok()?;
    Some(CertificateLifetime::from_certificate(&parsed).not_before_unix_s)
}

/// Returns the revision of the cluster state at which a certificate was issued, or 0 if it has
/// none. Revocation compares revisions, so it does not depend on clocks.
#[must_use]
pub fn parse_revision(certificate_der: &[u8]) -> u64 {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate_der) else { return 0 };
    match parsed.raw_serial() {
        [SERIAL_MARK, rest @ ..] if rest.len() == SERIAL_BYTES - 1 => {
            let revision = rest.first_chunk::<REVISION_BYTES>();
            revision.map_or(0, |bytes| u64::from_be_bytes(*bytes))
        }
        _ => 0,
    }
}

/// Signs the certificates of one cluster.
pub struct CertificateAuthority {
    cluster: ClusterUuid,
    certificate: CertificateDer<'static>,
    key: KeyPair,
    revision: u64,
}

impl CertificateAuthority {
    /// Creates a new CA, for a new cluster or for a rotation.
    ///
    /// # Errors
    /// [`IdentityError::Create`] if key generation or signing fails.
    pub fn create(cluster: ClusterUuid, now_unix_s: u64) -> Result<Self, IdentityError> {
        let create = |source| IdentityError::Create { what: "the cluster's CA", source };
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(create)?;
        let lifetime = CertificateLifetime::starting_at(now_unix_s, AUTHORITY_LIFETIME_DAYS);
        let params = authority_parameters(&authority_subject(cluster), lifetime, &key, now_unix_s);
        let certificate = params.self_signed(&key).map_err(create)?;
        Ok(Self { cluster, certificate: certificate.der().clone(), key, revision: 0 })
    }

    /// Sets the revision of the cluster state that is recorded in issued certificates.
    #[must_use]
    pub fn with_revision(self, revision: u64) -> Self {
        Self { revision, ..self }
    }

    /// The cluster that this CA belongs to.
    #[must_use]
    pub fn cluster(&self) -> ClusterUuid {
        self.cluster
    }

    /// The CA certificate in DER format.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The fingerprint that join tokens carry.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::from_der(&self.certificate)
    }

    /// Returns a trust store that contains only this CA.
    #[must_use]
    pub fn trust(&self) -> Trust {
        Trust { cluster: self.cluster, authorities: vec![self.certificate.clone()], retiring: None }
    }

    /// Issues a certificate for `role` and `id` in this cluster. Only the key is taken from the
    /// request. Returns the chain, leaf certificate first.
    ///
    /// # Errors
    /// - [`IdentityError::Role`] if certificates cannot carry `role`.
    /// - [`IdentityError::Request`] if the request is malformed or not signed by its key.
    /// - [`IdentityError::RequestKey`] if the key is not ECDSA P-256.
    /// - [`IdentityError::Create`] if signing fails.
    pub fn issue(
        &self,
        request_der: &[u8],
        role: Role,
        id: Uuid,
        now_unix_s: u64,
    ) -> Result<Vec<Vec<u8>>, IdentityError> {
        if !is_certificate_role(role) {
            return Err(IdentityError::Role { role });
        }
        let request = CertificateSigningRequestParams::from_der(
            &CertificateSigningRequestDer::from(request_der),
        )
        .map_err(IdentityError::Request)?;
        if *request.public_key.algorithm() != PKCS_ECDSA_P256_SHA256 {
            return Err(IdentityError::RequestKey);
        }
        let create = |source| IdentityError::Create { what: "a certificate", source };
        let name = PeerName { cluster: self.cluster, role, id };
        let lifetime = CertificateLifetime::starting_at(now_unix_s, LEAF_LIFETIME_DAYS);
        let subject = format!("gantry {role} {id}");
        let mut params =
            certificate_parameters(&subject, lifetime, &request.public_key, now_unix_s);
        params.serial_number = Some(serial_number(&request.public_key, now_unix_s, self.revision));
        let uri = name.to_string().try_into().expect("the name is ASCII");
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if name.is_node() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key).map_err(create)?;
        let leaf = params.signed_by(&request.public_key, &issuer).map_err(create)?;
        Ok(vec![leaf.der().to_vec(), self.certificate.to_vec()])
    }

    /// Certifies the key of this CA's successor, so that peers that trust this CA also accept the
    /// successor's certificates.
    ///
    /// # Errors
    /// [`IdentityError::Create`] if signing fails.
    pub fn cross_certify(
        &self,
        successor: &Self,
        now_unix_s: u64,
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let create = |source| IdentityError::Create { what: "a cross certificate", source };
        let lifetime = CertificateLifetime::starting_at(now_unix_s, AUTHORITY_LIFETIME_DAYS);
        let subject = authority_subject(self.cluster);
        let params = authority_parameters(&subject, lifetime, &successor.key, now_unix_s);
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key).map_err(create)?;
        let cross = params.signed_by(&successor.key, &issuer).map_err(create)?;
        Ok(cross.der().clone())
    }

    /// Generates a key and issues its certificate, for the first node, admins and readers.
    ///
    /// # Errors
    /// See [`NodeKey::generate`] and [`CertificateAuthority::issue`].
    pub fn issue_new(
        &self,
        role: Role,
        id: Uuid,
        now_unix_s: u64,
    ) -> Result<Credentials, IdentityError> {
        let key = NodeKey::generate()?;
        key.with_chain(self.issue(&key.certificate_request()?, role, id, now_unix_s)?)
    }

    /// Encodes the certificate and private key as PEM. This is the cluster's most sensitive secret.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der());
        PemText { certificates: vec![self.certificate.clone()], key: Some(key) }.to_text()
    }

    /// Parses the output of [`CertificateAuthority::to_pem`].
    ///
    /// # Errors
    /// - [`IdentityError::Certificate`] if a part is missing or it is not a CA of `cluster`.
    /// - [`IdentityError::Create`] if the key is unusable.
    /// - [`IdentityError::KeyMismatch`] if the key does not match the certificate.
    pub fn from_pem(cluster: ClusterUuid, text: &str) -> Result<Self, IdentityError> {
        let invalid = |reason: String| IdentityError::Certificate { reason };
        let parsed = PemText::parse(text).map_err(|error| invalid(error.to_string()))?;
        let [certificate] = parsed.certificates.as_slice() else {
            return Err(invalid("not exactly one certificate".to_owned()));
        };
        let key = parsed.key.ok_or_else(|| invalid("no private key".to_owned()))?;
        let key = KeyPair::try_from(&key)
            .map_err(|source| IdentityError::Create { what: "the CA's key", source })?;
        let x509 = check_authority(cluster, certificate)?;
        if x509.public_key().subject_public_key.data != key.der_bytes() {
            return Err(IdentityError::KeyMismatch);
        }
        Ok(Self { cluster, certificate: certificate.clone(), key, revision: 0 })
    }
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CertificateAuthority({}, {})", self.cluster, self.fingerprint())
    }
}

/// Parses a certificate and checks that it claims to be a CA of `cluster`.
pub(super) fn check_authority(
    cluster: ClusterUuid,
    certificate_der: &[u8],
) -> Result<X509Certificate<'_>, IdentityError> {
    let invalid = |reason: String| IdentityError::Certificate { reason };
    let (_, parsed) = X509Certificate::from_der(certificate_der)
        .map_err(|_| invalid("cannot be read".to_owned()))?;
    let subject = parsed.subject().iter_common_name().next().and_then(|cn| cn.as_str().ok());
    if subject != Some(authority_subject(cluster).as_str()) || !parsed.is_ca() {
        return Err(invalid(format!("not the CA of cluster {cluster}")));
    }
    Ok(parsed)
}

fn authority_subject(cluster: ClusterUuid) -> String {
    format!("gantry cluster {cluster}")
}

fn authority_parameters(
    subject: &str,
    lifetime: CertificateLifetime,
    key: &impl PublicKeyData,
    now_unix_s: u64,
) -> CertificateParams {
    let mut params = certificate_parameters(subject, lifetime, key, now_unix_s);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn certificate_parameters(
    subject: &str,
    lifetime: CertificateLifetime,
    key: &impl PublicKeyData,
    now_unix_s: u64,
) -> CertificateParams {
    let epoch = date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    params.not_before = epoch + Duration::from_secs(lifetime.not_before_unix_s);
    params.not_after = epoch + Duration::from_secs(lifetime.not_after_unix_s);
    params.serial_number = Some(serial_number(key, now_unix_s, 0));
    params
}

/// Builds a serial number from the revision and a hash of key and time, so that a renewed
/// certificate for the same key gets a different number.
fn serial_number(key: &impl PublicKeyData, now_unix_s: u64, revision: u64) -> SerialNumber {
    let mut hash = Sha256::new();
    hash.update(key.der_bytes());
    hash.update(now_unix_s.to_be_bytes());
    let mut serial = vec![SERIAL_MARK];
    serial.extend(revision.to_be_bytes());
    serial.extend(&hash.finalize()[..SERIAL_BYTES - 1 - REVISION_BYTES]);
    SerialNumber::from(serial)
}
