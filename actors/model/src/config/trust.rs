//! The cluster's secrets and the certificate authorities (CAs) that it trusts.
//!
//! The log contains secrets only in *sealed* form: encrypted with the cluster key. Master
//! candidates keep that key in a separate file; it is never in the log. This module defines the
//! data and its changes, while the daemon seals and opens. Secrets cannot be printed: `Debug` shows
//! no byte of a sealed secret, and views get [`TrustChange::redacted`].
//!
//! A CA rotation consists of these changes:
//! 1. [`TrustChange::AuthorityAdd`]: both CAs are trusted.
//! 2. [`TrustChange::AuthoritySwitch`]: the new CA signs.
//! 3. [`TrustChange::AuthorityRetire`]: the old CA is trusted only for nodes that have not renewed
//!    their certificates, and only for the renewal.
//! 4. [`TrustChange::NodeRenewed`] for each of these nodes. The last one removes the old CA.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{HolderUuid, KeyGeneration, NodeUuid, Revision};
use crate::names::SecretName;
use crate::units::Timestamp;

/// A secret encrypted with the cluster key. Its bytes are never printed.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SealedSecret {
    /// Which cluster key opens it.
    pub generation: KeyGeneration,
    /// Never used twice with one key.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub nonce: Vec<u8>,
    /// The ciphertext, with its authentication tag.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub sealed: Vec<u8>,
}

impl SealedSecret {
    /// A copy without the bytes, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self { generation: self.generation, nonce: Vec::new(), sealed: Vec::new() }
    }
}

impl std::fmt::Debug for SealedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SealedSecret(generation {})", self.generation)
    }
}

/// A text that is encrypted in place with a data key, in Base64. It is never printed.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SealedText(pub String);

impl std::fmt::Debug for SealedText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SealedText").finish_non_exhaustive()
    }
}

/// The public part of a CA.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CaRecord {
    /// SHA-256 of its certificate, hexadecimal. Join tokens carry it.
    pub fingerprint: String,
    /// Its certificate, PEM.
    pub certificate: String,
    /// Its key certified by the previous CA, PEM; empty for the first CA. A node that missed a
    /// rotation still trusts the old CA, and this certificate lets it trust the new one.
    pub cross_certificate: String,
}

/// A CA that no longer signs certificates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetiringCa {
    pub authority: CaRecord,
    /// The nodes whose certificates from this CA are still accepted, but only for renewal.
    pub pending: BTreeSet<NodeUuid>,
}

/// The CAs and certificates that the cluster trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterTrust {
    /// The key that every secret is sealed with.
    pub key_generation: KeyGeneration,
    /// The CA that signs; `None` until the first leader has sealed its key.
    pub signing: Option<CaRecord>,
    /// The second fully trusted CA during a rotation.
    pub other: Option<CaRecord>,
    /// The replaced CA, as long as nodes have certificates from it.
    pub retiring: Option<RetiringCa>,
    /// The cluster key is compromised: everyone who had it before a recovery still has it. The
    /// leader rotates the key as soon as it can.
    pub key_is_known: bool,
    /// Certificates of these holders are refused if they were issued before the given revision.
    /// Contains removed and demoted nodes, and operators whose certificate was revoked.
    pub revoked: BTreeMap<HolderUuid, Revision>,
    /// Certificates issued to operators on other machines, by the holder ID that they contain.
    pub issued: BTreeMap<HolderUuid, IssuedCertificateRecord>,
}

/// The cluster's record of an operator's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IssuedCertificateRecord {
    /// The role that the certificate grants, such as `reader`.
    pub role: String,
    /// The holder's name, as given when the certificate was issued.
    pub holder: String,
    /// When it was issued.
    pub at: Timestamp,
}

impl ClusterTrust {
    /// The certificates of the fully trusted CAs, PEM, with the signing CA first.
    #[must_use]
    pub fn bundle(&self) -> String {
        let trusted = self.signing.iter().chain(&self.other);
        trusted.map(|authority| authority.certificate.as_str()).collect()
    }

    /// The CA with this fingerprint, if it is fully trusted.
    #[must_use]
    pub fn trusted_ca(&self, fingerprint: &str) -> Option<&CaRecord> {
        let mut trusted = self.signing.iter().chain(&self.other);
        trusted.find(|authority| authority.fingerprint == fingerprint)
    }
}

/// The nodes that must not be accepted as master candidates, whatever their certificates claim.
/// The master sends this list to nodes, and clients fetch it, because they cannot read the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RevocationList {
    /// See [`ClusterTrust::revoked`].
    pub revoked: BTreeMap<HolderUuid, Revision>,
    /// Raft members that never serve as master.
    pub witnesses: BTreeSet<NodeUuid>,
}

impl RevocationList {
    /// Whether to accept a master candidate's certificate that was issued to `node` at `issued`.
    #[must_use]
    pub fn permits(&self, node: NodeUuid, issued: Revision) -> bool {
        !is_revoked(&self.revoked, node.into(), issued) && !self.witnesses.contains(&node)
    }
}

/// Whether a certificate of `holder` that was issued at `issued` is revoked.
#[must_use]
pub fn is_revoked(
    revoked: &BTreeMap<HolderUuid, Revision>,
    holder: HolderUuid,
    issued: Revision,
) -> bool {
    revoked.get(&holder).is_some_and(|from| issued < *from)
}

/// A change to the secrets, CAs or certificates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TrustChange {
    /// Stores or replaces a secret. Refused unless it is sealed with the current key.
    SecretSet { name: SecretName, secret: SealedSecret },
    /// Erases a secret. Does nothing if it does not exist.
    SecretRemove { name: SecretName },
    /// Switches to a new cluster key.
    KeyRotate {
        expected: KeyGeneration,
        /// All secrets, sealed with the generation after `expected`.
        secrets: BTreeMap<SecretName, SealedSecret>,
    },
    /// Records the first CA. Its key is among the secrets.
    AuthorityFound(CaRecord),
    /// Adds a second trusted CA. Refused while another rotation is in progress.
    AuthorityAdd { authority: CaRecord, secret: SealedSecret },
    /// Stops trusting the CA that does not sign. Does nothing if it is not trusted.
    AuthorityDrop { fingerprint: String },
    /// This CA signs from now on. The other one is still trusted.
    AuthoritySwitch { fingerprint: String },
    /// Restricts the CA that does not sign to renewals by the `pending` nodes. Erases its key and
    /// the join tokens, because they name it.
    AuthorityRetire {
        fingerprint: String,
        /// Nodes that have no certificate from the signing CA.
        pending: BTreeSet<NodeUuid>,
    },
    /// An operator gets a certificate.
    Issue {
        /// The holder ID in the certificate.
        holder: HolderUuid,
        record: IssuedCertificateRecord,
    },
    /// Revokes all certificates that the holder has now.
    Revoke { holder: HolderUuid },
    /// A node has presented a certificate from the signing CA. Idempotent.
    NodeRenewed { node: NodeUuid },
}

impl TrustChange {
    /// A copy without the bytes of secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        match self {
            Self::SecretSet { name, secret } => {
                Self::SecretSet { name: name.clone(), secret: secret.redacted() }
            }
            Self::KeyRotate { expected, secrets } => {
                let redact = |(name, secret): (&SecretName, &SealedSecret)| {
                    (name.clone(), secret.redacted())
                };
                Self::KeyRotate {
                    expected: *expected,
                    secrets: secrets.iter().map(redact).collect(),
                }
            }
            Self::AuthorityAdd { authority, secret } => {
                Self::AuthorityAdd { authority: authority.clone(), secret: secret.redacted() }
            }
            other @ (Self::SecretRemove { .. }
            | Self::AuthorityFound(_)
            | Self::AuthorityDrop { .. }
            | Self::AuthoritySwitch { .. }
            | Self::AuthorityRetire { .. }
            | Self::Issue { .. }
            | Self::Revoke { .. }
            | Self::NodeRenewed { .. }) => other.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret() -> SealedSecret {
        SealedSecret { generation: KeyGeneration(3), nonce: vec![171; 12], sealed: vec![205; 40] }
    }

    #[test]
    fn nothing_prints_the_bytes_of_a_secret() {
        let name = SecretName::ca_key("00");
        let changes = [
            TrustChange::SecretSet { name: name.clone(), secret: secret() },
            TrustChange::KeyRotate {
                expected: KeyGeneration(2),
                secrets: BTreeMap::from([(name, secret())]),
            },
        ];
        for change in changes {
            let debug = format!("{change:?}");
            let view = serde_json::to_string(&change.redacted()).expect("encodes");
            for text in [debug, view] {
                assert!(!text.contains("171") && !text.contains("205"), "{text}");
            }
        }
    }
}
