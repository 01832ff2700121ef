//! Process identities, proven by certificates from the cluster's certificate authority (CA).
//!
//! This module contains the CA ([`CertificateAuthority`]), the names in certificates
//! ([`PeerName`]), a process's own keys ([`NodeKey`], [`Credentials`]), join tokens, and the
//! directory that stores keys and certificates ([`IdentityDir`]). The link uses identities to
//! authenticate peers; the daemon creates and renews them.
//!
//! Policy lives elsewhere. The master decides who may join and how long a token is valid, and the
//! cluster configuration lists revoked certificates. Callers pass in the current time.

mod authority;
mod credentials;
mod dir;
mod name;
mod pem_text;
mod sealing;
mod token;

use std::path::PathBuf;

pub(crate) use authority::parse_valid_from;
pub use authority::{
    AUTHORITY_LIFETIME_DAYS, CertificateAuthority, CertificateLifetime, LEAF_LIFETIME_DAYS,
    NOT_BEFORE_BACKDATE_HOURS, parse_lifetime, parse_revision, parse_valid_until,
};
pub use credentials::{Credentials, NodeKey, RetiringTrust, Trust};
pub use dir::{EndpointKeys, IdentityDir};
pub use name::{ClusterUuid, PeerName, read_peer_name};
pub use sealing::{CLUSTER_KEY_BYTES, ClusterKey, NONCE_BYTES, SealError};
pub use token::{JoinEndpoint, JoinToken, JoinTokenError};

/// The SHA-256 of a certificate in DER form.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub [u8; 32]);

impl Fingerprint {
    /// Computes the fingerprint of a DER-encoded certificate.
    #[must_use]
    pub fn from_der(certificate_der: &[u8]) -> Self {
        use sha2::{Digest, Sha256};
        Self(Sha256::digest(certificate_der).into())
    }
}

impl std::str::FromStr for Fingerprint {
    type Err = IdentityError;

    /// Parses the hex string that `Display` writes.
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let bytes = token::from_hex(text).and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| IdentityError::Certificate {
            reason: "not the fingerprint of a certificate".to_owned(),
        })
    }
}

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&gantry_wire::hex(&self.0))
    }
}

impl std::fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

/// An error with a key, a certificate or one of their files.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A key or certificate could not be generated.
    #[error("cannot create {what}")]
    Create {
        /// The object that was being created.
        what: &'static str,
        /// The error from `rcgen`.
        #[source]
        source: rcgen::Error,
    },
    /// The operating system's random number generator failed.
    #[error("no randomness from the operating system")]
    Randomness,
    /// A certificate request is malformed or not signed by its own key.
    #[error("certificate request is not valid")]
    Request(#[source] rcgen::Error),
    /// A certificate request is for an unsupported key type.
    #[error("certificate request is not for an ECDSA P-256 key")]
    RequestKey,
    /// The role cannot appear in a certificate.
    #[error("no certificate can be issued for role {role}")]
    Role {
        /// The requested role.
        role: gantry_wire::Role,
    },
    /// The certificate is not a valid Gantry certificate.
    #[error("certificate is not valid: {reason}")]
    Certificate {
        /// The rule that the certificate violates.
        reason: String,
    },
    /// A certificate that does not belong to the key.
    #[error("certificate is for another key")]
    KeyMismatch,
    /// A name that is not `gantry://<cluster>/<role>/<id>`.
    #[error("not a gantry name: {name:?}")]
    Name {
        /// The rejected name, truncated.
        name: String,
    },
    /// A file could not be read or written.
    #[error("cannot {action} {}", path.display())]
    File {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Other users can read a key file or the key directory.
    #[error(
        "{} has mode {mode:04o}, which lets others read keys; it must be {wanted:04o}",
        path.display()
    )]
    InsecurePermissions {
        /// The file or directory.
        path: PathBuf,
        /// The actual permission bits.
        mode: u32,
        /// The required permission bits.
        wanted: u32,
    },
    /// A file has invalid contents.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// What is missing or wrong.
        reason: String,
    },
}

impl IdentityError {
    /// Whether keys or certificates are missing or corrupt, so that they must be replaced.
    #[must_use]
    pub fn is_missing_or_corrupt(&self) -> bool {
        match self {
            Self::File { source, .. } => {
                use std::io::ErrorKind::{InvalidData, NotFound};
                matches!(source.kind(), NotFound | InvalidData)
            }
            Self::Certificate { .. } | Self::KeyMismatch | Self::Damaged { .. } => true,
            _ => false,
        }
    }
}
