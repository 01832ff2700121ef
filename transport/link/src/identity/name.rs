//! Names in certificates: `gantry://<cluster-uuid>/<role>/<id>`, the only subject alternative name.

use std::str::FromStr;

use gantry_wire::{NodeId, Role};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::IdentityError;

/// Maximum number of characters of an invalid name that an error message quotes.
const QUOTED_CHARS_MAX: usize = 120;

/// Identifies a cluster. It never changes, even if the cluster is renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterUuid(pub Uuid);

impl std::fmt::Display for ClusterUuid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The identity in a certificate. `Display` and `FromStr` use the URI form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerName {
    /// The cluster that issued the certificate.
    pub cluster: ClusterUuid,
    /// What the holder may do. Never [`Role::Joiner`] or [`Role::RenewalOnly`].
    pub role: Role,
    /// The node's id; for admins and readers, the id of the certificate's owner.
    pub id: Uuid,
}

impl PeerName {
    /// Whether the holder is a node and may accept connections.
    #[must_use]
    pub fn is_node(&self) -> bool {
        matches!(self.role, Role::Node | Role::Candidate)
    }

    /// The id as a [`NodeId`].
    #[must_use]
    pub fn node(&self) -> NodeId {
        NodeId(self.id)
    }
}

impl std::fmt::Display for PeerName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "gantry://{}/{}/{}", self.cluster, self.role, self.id)
    }
}

impl FromStr for PeerName {
    type Err = IdentityError;

    fn from_str(name: &str) -> Result<Self, IdentityError> {
        parse(name).ok_or_else(|| IdentityError::Name {
            name: name.chars().take(QUOTED_CHARS_MAX).collect(),
        })
    }
}

fn parse(name: &str) -> Option<PeerName> {
    let mut parts = name.strip_prefix("gantry://")?.split('/');
    let cluster = ClusterUuid(parts.next()?.parse().ok()?);
    let role = Role::from_certificate(parts.next()?)?;
    let id = parts.next()?.parse().ok()?;
    let parsed = PeerName { cluster, role, id };
    // Accept only the canonical spelling: code that compares strings would treat two spellings of
    // a name as two identities.
    (parts.next().is_none() && parsed.to_string() == name).then_some(parsed)
}

/// Reads the name from a certificate, without verifying the certificate.
///
/// # Errors
/// [`IdentityError::Certificate`] if the certificate cannot be parsed or does not have exactly one
/// URI as its alternative name; [`IdentityError::Name`] if that URI is not a Gantry name.
pub fn read_peer_name(certificate_der: &[u8]) -> Result<PeerName, IdentityError> {
    let invalid = |reason: &str| IdentityError::Certificate { reason: reason.to_owned() };
    let (_, certificate) =
        X509Certificate::from_der(certificate_der).map_err(|_| invalid("cannot be read"))?;
    let names = certificate
        .subject_alternative_name()
        .map_err(|_| invalid("unreadable alternative names"))?
        .ok_or_else(|| invalid("no alternative name"))?;
    match names.value.general_names.as_slice() {
        [GeneralName::URI(name)] => name.parse(),
        _ => Err(invalid("its alternative name is not exactly one URI")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::credentials::is_certificate_role;

    fn name(role: Role) -> PeerName {
        PeerName { cluster: ClusterUuid(Uuid::from_u128(7)), role, id: Uuid::from_u128(9) }
    }

    #[test]
    fn name_round_trips_through_its_uri() {
        for role in Role::ALL.into_iter().filter(|role| is_certificate_role(*role)) {
            let text = name(role).to_string();
            assert_eq!(text.parse::<PeerName>().expect("parses"), name(role));
        }
    }

    #[test]
    fn malformed_names_are_rejected() {
        let good = name(Role::Node).to_string();
        for bad in [
            String::new(),
            format!("{good}/"),
            format!("{good}/x"),
            good.replace("gantry", "spiffe"),
            good.replace("node", "joiner"),
            good.replace("node", "renewal-only"),
            good.replace("node", "root"),
            good.replace("00000000-0000-0000-0000-000000000009", "9"),
            good.replace(
                "00000000-0000-0000-0000-000000000009",
                "00000000000000000000000000000009",
            ),
        ] {
            assert!(bad.parse::<PeerName>().is_err(), "{bad}");
        }
    }
}
