//! Messages to `/cluster` about certificates, CAs and the cluster key.
//!
//! The sender is identified by its connection, never by the message. Therefore another node may
//! forward only [`CertificateIssue`], [`CertificateRevoke`] and [`QueryRevocationList`].

use gantry_wire::Role;
use serde::{Deserialize, Serialize};

use crate::config::trust::{IssuedCertificateRecord, RevocationList};
use crate::errors::Fault;
use crate::ids::{HolderUuid, KeyGeneration, Revision};

/// The kinds of certificates that a node stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CertificateKind {
    /// The node's own certificate.
    Own,
    /// For the administrator at the node's command line. Only master candidates get one.
    Admin,
    /// For a read-only user on the node. Only master candidates get one.
    Reader,
    /// For a read-only user who may also read serial consoles.
    Console,
}

impl CertificateKind {
    /// The kinds that are for operators.
    pub const OPERATOR_KINDS: [Self; 3] = [Self::Admin, Self::Reader, Self::Console];

    /// The role of an operator with such a certificate; `None` for a node's own.
    #[must_use]
    pub fn operator_role(self) -> Option<Role> {
        match self {
            Self::Own => None,
            Self::Admin => Some(Role::Admin),
            Self::Reader => Some(Role::Reader),
            Self::Console => Some(Role::Console),
        }
    }
}

/// Asks for a replacement of one of a node's certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateRenew {
    pub kind: CertificateKind,
    /// Certificate signing request, DER. Only its public key is used.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub csr: Vec<u8>,
}

/// Asks for a certificate for an operator on another machine. Only operators may send this, or a
/// candidate that forwards it on their behalf.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateIssue {
    /// Any but [`CertificateKind::Own`].
    pub kind: CertificateKind,
    /// The operator's name, for the master's records.
    pub holder: String,
    /// Certificate request, DER.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub csr: Vec<u8>,
}

/// Revokes an operator's certificate. It is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateRevoke {
    /// The holder ID in the certificate.
    pub id: HolderUuid,
}

/// Asks which certificates operators on other machines have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryCertificates {}

/// A row in the answer to [`QueryCertificates`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateRow {
    /// The holder ID in the certificate.
    pub id: HolderUuid,
    pub record: IssuedCertificateRecord,
    pub revoked: bool,
}

/// The answer to [`CertificateIssue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OperatorCertificate {
    pub certificate: CertificateIssued,
    /// Where the master listens, `host:port`.
    pub endpoint: String,
    /// The nodes that the operator's client must not accept as master candidates.
    pub revocations: RevocationList,
}

/// Asks for the revocation list. Clients store it next to their certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryRevocationList {}

/// A newly issued certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateIssued {
    /// The chain, DER, leaf first.
    pub chain: Vec<Vec<u8>>,
    pub trust: TrustView,
}

/// Asks which CAs the cluster trusts. If a node asks over a connection that uses a certificate from
/// the signing CA, that also proves that the node has renewed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryTrust {}

/// The CAs that the cluster trusts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TrustView {
    /// The CA certificates, PEM.
    pub bundle: String,
    /// The fingerprint of the signing CA. A certificate from another CA should be renewed.
    pub signing: String,
    /// The sender's certificates from before this revision are revoked, and should be renewed.
    pub revoked_before: Revision,
}

/// Asks for the cluster key, which opens the secrets in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterKeyFetch {}

/// The only message that carries the cluster key. `Debug` omits the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterKeyReply {
    pub generation: KeyGeneration,
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub key: Vec<u8>,
}

impl std::fmt::Debug for ClusterKeyReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClusterKeyReply(generation {})", self.generation)
    }
}

super::messages! {
    CertificateRenew = "cluster.certificate-renew", Renew, Result<CertificateIssued, Fault>;
    CertificateIssue = "cluster.certificate-issue", Operate, Result<OperatorCertificate, Fault>;
    CertificateRevoke = "cluster.certificate-revoke", Operate, Result<(), Fault>;
    QueryCertificates = "cluster.query-certificates", Read, Result<Vec<CertificateRow>, Fault>;
    QueryTrust = "cluster.query-trust", Renew, Result<TrustView, Fault>;
    ClusterKeyFetch = "cluster.key-fetch", Consensus, Result<ClusterKeyReply, Fault>;
    QueryRevocationList = "cluster.query-revocation-list", Read, Result<RevocationList, Fault>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_omits_the_cluster_key() {
        let reply = ClusterKeyReply { generation: KeyGeneration(4), key: vec![173; 32] };
        assert!(!format!("{reply:?}").contains("173"));
    }
}
