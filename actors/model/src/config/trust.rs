//! What a cluster keeps secret, and which authorities it believes.
//!
//! Secrets are in the log only *sealed*: encrypted under the cluster key, which full candidates
//! hold in a file of their own and which is never in the log. This module owns their form and the
//! changes; sealing and opening are the daemon's. Nothing here can be printed: `Debug` shows no
//! byte of a sealed secret, and [`TrustChange::redacted`] is what views get.
//!
//! A rotation of the authority, as values: [`TrustChange::AuthorityAdd`] (both are believed),
//! [`TrustChange::AuthoritySwitch`] (the new one signs), [`TrustChange::AuthorityRetire`] (the old
//! one is believed only of nodes that have not renewed, and only to renew),
//! [`TrustChange::NodeRenewed`] for each of these; with the last of them the old one is gone.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{HolderUuid, KeyGeneration, NodeUuid, Revision};
use crate::names::SecretName;
use crate::units::Timestamp;

/// A secret under the cluster key. Its bytes are for whoever holds that key; nobody prints them.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SealedSecret {
    /// Which cluster key opens it.
    pub generation: KeyGeneration,
    /// Never used twice with one key.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub nonce: Vec<u8>,
    /// What is sealed, with its tag.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub sealed: Vec<u8>,
}

impl SealedSecret {
    /// Without its bytes, for views.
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

/// An authority as everybody may see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuthorityRecord {
    /// SHA-256 of its certificate, hexadecimal. Join tokens carry it.
    pub fingerprint: String,
    /// Its certificate, PEM.
    pub certificate: String,
    /// Its key certified by the authority before it, PEM; empty for a first one. A node that slept
    /// through a rotation still believes the old one, and by this it believes the new one.
    pub cross_certificate: String,
}

/// An authority that signs nothing any more.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetiringAuthority {
    pub authority: AuthorityRecord,
    /// The nodes of which it is still believed, and only to renew.
    pub pending: BTreeSet<NodeUuid>,
}

/// Whom the cluster believes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterTrust {
    /// The key that every secret is sealed with.
    pub key_generation: KeyGeneration,
    /// The authority that signs; `None` until the first leader has sealed its key.
    pub signing: Option<AuthorityRecord>,
    /// The other one that is believed in full, while one replaces the other.
    pub other: Option<AuthorityRecord>,
    /// The one that was replaced, while nodes have certificates of it.
    pub retiring: Option<RetiringAuthority>,
    /// Others have the cluster key who are not to: all who had it before a recovery. The leader
    /// makes another one as soon as it can.
    pub key_is_known: bool,
    /// Certificates of these holders are refused if they were issued before the given revision.
    /// Contains removed and demoted nodes, and operators whose certificate was revoked.
    pub revoked: BTreeMap<HolderUuid, Revision>,
    /// Certificates that were issued to operators on other machines, by the id in them.
    pub issued: BTreeMap<HolderUuid, IssuedRecord>,
}

/// A certificate of an operator, as the cluster remembers it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IssuedRecord {
    /// The role in it, such as `reader`.
    pub role: String,
    /// For whom it is, as was said then.
    pub holder: String,
    /// When it was issued.
    pub at: Timestamp,
}

impl ClusterTrust {
    /// The certificates that everybody is to believe, PEM, the signing authority's first.
    #[must_use]
    pub fn bundle(&self) -> String {
        let believed = self.signing.iter().chain(&self.other);
        believed.map(|authority| authority.certificate.as_str()).collect()
    }

    /// The authority of that fingerprint, if it is believed in full.
    #[must_use]
    pub fn authority(&self, fingerprint: &str) -> Option<&AuthorityRecord> {
        let mut believed = self.signing.iter().chain(&self.other);
        believed.find(|authority| authority.fingerprint == fingerprint)
    }
}

/// Whom those without the log must not take for a master candidate, although a certificate says
/// that it is one. The master tells nodes, and clients ask for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distrust {
    /// As [`ClusterTrust::revoked`].
    pub revoked: BTreeMap<HolderUuid, Revision>,
    /// They hold the log and are never the master.
    pub witnesses: BTreeSet<NodeUuid>,
}

impl Distrust {
    /// Whether a node is a master candidate if its certificate says so, which was issued at
    /// `issued`.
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

/// A change of secrets or authorities.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TrustChange {
    /// A secret is stored, or replaced. Refused unless it is sealed with the present key.
    SecretSet { name: SecretName, secret: SealedSecret },
    /// A secret is erased. Fine if there is none.
    SecretRemove { name: SecretName },
    /// Another cluster key from now on: every secret there is, sealed anew.
    KeyRotate {
        expected: KeyGeneration,
        /// All secrets, under the generation after it.
        secrets: BTreeMap<SecretName, SealedSecret>,
    },
    /// The first authority becomes known; its key is among the secrets.
    AuthorityFound(AuthorityRecord),
    /// A second authority is believed. Refused while another rotation is under way.
    AuthorityAdd { authority: AuthorityRecord, secret: SealedSecret },
    /// The authority that does not sign is believed no more. Fine if it is not.
    AuthorityDrop { fingerprint: String },
    /// This authority signs from now on; the other one is still believed.
    AuthoritySwitch { fingerprint: String },
    /// The authority that does not sign is believed only of these nodes, and only to renew. Its key
    /// is erased, and so are join tokens, which name it.
    AuthorityRetire {
        fingerprint: String,
        /// Nodes that have no certificate of the signing authority.
        pending: BTreeSet<NodeUuid>,
    },
    /// An operator gets a certificate.
    Issue {
        /// The id in it.
        holder: HolderUuid,
        /// What is remembered of it.
        record: IssuedRecord,
    },
    /// The certificates that a holder has now are refused from here on.
    Revoke { holder: HolderUuid },
    /// A node has shown a certificate of the signing authority. Fine if that was known.
    NodeRenewed { node: NodeUuid },
}

impl TrustChange {
    /// Without the bytes of secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        match self {
            Self::SecretSet { name, secret } => {
                Self::SecretSet { name: name.clone(), secret: secret.redacted() }
            }
            Self::KeyRotate { expected, secrets } => {
                let bare = |(name, secret): (&SecretName, &SealedSecret)| {
                    (name.clone(), secret.redacted())
                };
                Self::KeyRotate { expected: *expected, secrets: secrets.iter().map(bare).collect() }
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
        let name = SecretName::authority("00");
        let changes = [
            TrustChange::SecretSet { name: name.clone(), secret: secret() },
            TrustChange::KeyRotate {
                expected: KeyGeneration(2),
                secrets: BTreeMap::from([(name, secret())]),
            },
        ];
        for change in changes {
            let shown = format!("{change:?}");
            let view = serde_json::to_string(&change.redacted()).expect("encodes");
            for text in [shown, view] {
                assert!(!text.contains("171") && !text.contains("205"), "{text}");
            }
        }
    }
}
