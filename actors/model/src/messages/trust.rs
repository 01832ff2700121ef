//! What is said to `/cluster` about certificates, authorities and the cluster key.
//!
//! Who asks is known from the connection, never from the message, so none of these but
//! [`CertificateIssue`], [`CertificateRevoke`] and [`QueryDistrust`] may be passed on by another
//! node.

use gantry_wire::Role;
use serde::{Deserialize, Serialize};

use crate::config::trust::{Distrust, IssuedRecord};
use crate::errors::Fault;
use crate::ids::{HolderUuid, KeyGeneration, Revision};

/// Which of the certificates that a node keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateKind {
    /// Its own.
    Own,
    /// That of the operator at its command line; only for a full candidate.
    Admin,
    /// That of a reader there; only for a full candidate.
    Reader,
    /// Of a reader that also sees serial consoles.
    Console,
}

impl CertificateKind {
    /// The kinds that are for operators.
    pub const OF_OPERATORS: [Self; 3] = [Self::Admin, Self::Reader, Self::Console];

    /// The role of an operator with such a certificate; `None` for a node's own.
    #[must_use]
    pub fn operator(self) -> Option<Role> {
        match self {
            Self::Own => None,
            Self::Admin => Some(Role::Admin),
            Self::Reader => Some(Role::Reader),
            Self::Console => Some(Role::Console),
        }
    }
}

/// Asks for a certificate in place of one that a node has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRenew {
    pub kind: CertificateKind,
    /// Certificate request, DER: carries the public key and nothing else that counts.
    #[serde(with = "serde_bytes")]
    pub csr: Vec<u8>,
}

/// Asks for a certificate of an operator on another machine. Only operators may, and candidates for
/// them; unlike the other messages here it may be passed on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateIssue {
    /// Any but [`CertificateKind::Own`].
    pub kind: CertificateKind,
    /// For whom, for the log of the master.
    pub holder: String,
    /// Certificate request, DER.
    #[serde(with = "serde_bytes")]
    pub csr: Vec<u8>,
}

/// Revokes the certificate of an operator. Done again, it changes nothing that matters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRevoke {
    /// The id in the certificate.
    pub id: HolderUuid,
}

/// Asks which certificates operators on other machines have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryCertificates {}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRow {
    /// The id in it.
    pub id: HolderUuid,
    /// What is remembered of it.
    pub record: IssuedRecord,
    /// Whether it is refused.
    pub revoked: bool,
}

/// A certificate of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorCertificate {
    pub certificate: CertificateIssued,
    /// Where the master listens, `host:port`.
    pub endpoint: String,
    /// Whom its holder must not take for a master candidate.
    pub distrust: Distrust,
}

/// Asks whose certificates no longer mean what they say. For clients, which keep the answer beside
/// their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryDistrust {}

/// A certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateIssued {
    /// The chain, DER, its own first.
    pub chain: Vec<Vec<u8>>,
    /// Whom the cluster believes now.
    pub trust: TrustView,
}

/// Asks whom the cluster believes. A node that asks over a connection made with a certificate of
/// the signing authority proves by it that it has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTrust {}

/// Whom the cluster believes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustView {
    /// Certificates of the authorities, PEM.
    pub bundle: String,
    /// Fingerprint of the one that signs; a certificate of another should be renewed.
    pub signing: String,
    /// The certificates of who asks that were issued before it are revoked, and should be renewed.
    pub revoked_before: Revision,
}

/// Asks for the cluster key, by which the secrets in the log can be opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKeyFetch {}

/// The cluster key. The only message that carries it; it prints without.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKeyHanded {
    pub generation: KeyGeneration,
    /// Its bytes.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
}

impl std::fmt::Debug for ClusterKeyHanded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClusterKeyHanded(generation {})", self.generation)
    }
}

super::messages! {
    CertificateRenew = "cluster.certificate-renew", Renew, Result<CertificateIssued, Fault>;
    CertificateIssue = "cluster.certificate-issue", Operate, Result<OperatorCertificate, Fault>;
    CertificateRevoke = "cluster.certificate-revoke", Operate, Result<(), Fault>;
    QueryCertificates = "cluster.query-certificates", Read, Result<Vec<CertificateRow>, Fault>;
    QueryTrust = "cluster.query-trust", Renew, Result<TrustView, Fault>;
    ClusterKeyFetch = "cluster.key-fetch", Consensus, Result<ClusterKeyHanded, Fault>;
    QueryDistrust = "cluster.query-distrust", Read, Result<Distrust, Fault>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_on_its_way_is_not_printed() {
        let handed = ClusterKeyHanded { generation: KeyGeneration(4), key: vec![173; 32] };
        assert!(!format!("{handed:?}").contains("173"));
    }
}
