//! The hello handshake that two peers exchange before they count as connected.
//!
//! The dialer sends a [`Hello`]. The acceptor checks it against the certificate and replies with a
//! [`HelloReply`], or closes the connection with a reason. This module is the only place that lists
//! the protocol versions.

use bytes::Bytes;
use gantry_wire::{BootId, NodeId, WireName};
use serde::{Deserialize, Serialize};

use crate::bulk::{BulkRefusal, BulkRoute};
use crate::contract::Features;
use crate::identity::ClusterUuid;

/// The protocol versions that this build supports, oldest first. A version is removed once no
/// supported release needs it. Version 1 encoded every frame with named fields and was never
/// released.
pub(crate) const PROTOCOL_VERSIONS: &[u16] = &[2];

/// The newest protocol version that this build supports, for display.
#[must_use]
pub fn protocol_version() -> u16 {
    PROTOCOL_VERSIONS.iter().copied().max().unwrap_or_default()
}

/// The optional features of this build. A feature is used only if the other side has named it too.
pub(crate) const FEATURES: &[&str] = &[crate::bulk::BULK_FEATURE];

/// The dialer's first message, in which it identifies itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The offered protocol versions. The newest common version is used.
    pub(crate) versions: Vec<u16>,
    /// The dialer's cluster. `None` for a joiner, which does not know it yet.
    pub(crate) cluster: Option<ClusterUuid>,
    /// The dialer's node ID. With a node certificate, it must match the certificate.
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    /// See [`FEATURES`].
    pub(crate) features: Vec<String>,
    /// A counter of the connections that this boot has dialed to this peer.
    pub(crate) dial: u64,
    /// The newest connection that the dialer has accepted from the other side.
    pub(crate) accepted: Option<AcceptedDial>,
}

/// Identifies an accepted connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcceptedDial {
    /// The boot of the side that dialed.
    pub(crate) boot: BootId,
    /// The connection's [`Hello::dial`].
    pub(crate) dial: u64,
}

/// The acceptor's reply, in which it identifies itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HelloReply {
    /// The negotiated protocol version.
    pub(crate) version: u16,
    pub(crate) cluster: ClusterUuid,
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    /// The features that both sides support.
    pub(crate) features: Vec<String>,
}

/// The acceptor's refusal on a local connection, where closing cannot carry a reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HelloRefused {
    /// A human-readable reason, including how to fix the problem.
    pub(crate) reason: String,
}

/// The message that opens a bulk transfer, sent instead of a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BulkHello {
    /// As in [`Hello::versions`].
    pub(crate) versions: Vec<u16>,
    pub(crate) cluster: Option<ClusterUuid>,
    /// As in [`Hello::node`].
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    /// See [`FEATURES`].
    pub(crate) features: Vec<String>,
    /// Selects the acceptor.
    pub(crate) kind: WireName,
    /// Encoded data for the acceptor.
    pub(crate) header: Bytes,
    /// What should carry the data. `None` means QUIC.
    pub(crate) route: Option<BulkRoute>,
}

/// The reply to a [`BulkHello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BulkReply {
    /// The negotiated protocol version.
    pub(crate) version: u16,
    /// `None` if the transfer is accepted.
    pub(crate) refusal: Option<BulkRefusal>,
    /// For an accepted transfer that has asked for TCP: where to connect, or why that is
    /// impossible.
    pub(crate) tcp: Option<Result<TcpOffer, String>>,
}

/// The TCP port on which the receiver of a transfer waits for its opener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TcpOffer {
    /// The port on the address that the opener has used for QUIC.
    pub(crate) port: u16,
    /// The port on the address of [`BulkRoute::TcpAt`], or why there is none.
    pub(crate) preferred_port: Option<Result<u16, String>>,
    /// Tells the receiver which transfer a connection is for. It grants nothing without the
    /// opener's key.
    pub(crate) ticket: uuid::Uuid,
}

/// Returns the features that both sides support.
pub(crate) fn common_features(theirs: &[String]) -> Features {
    FEATURES
        .iter()
        .filter(|ours| theirs.iter().any(|feature| feature == *ours))
        .map(ToString::to_string)
        .collect()
}

/// The newest version in both lists.
pub(crate) fn newest_common_version(ours: &[u16], theirs: &[u16]) -> Option<u16> {
    ours.iter().copied().filter(|version| theirs.contains(version)).max()
}

/// Derives the node ID of a peer that is not a node from its certificate and boot ID. Both sides
/// compute the same value. A client cannot choose the ID to pose as a node, and concurrent clients
/// with the same certificate get different IDs.
pub(crate) fn derive_node_id(certificate_der: Option<&[u8]>, boot: BootId) -> NodeId {
    use sha2::{Digest, Sha256};
    let mut hash = Sha256::new();
    hash.update(b"gantry client id 1");
    hash.update(certificate_der.unwrap_or_default());
    hash.update(boot.0.as_bytes());
    let digest: [u8; 32] = hash.finalize().into();
    let prefix: [u8; 16] = *digest.first_chunk().expect("16 of 32 bytes");
    NodeId(uuid::Builder::from_custom_bytes(prefix).into_uuid())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_newest_common_version_wins() {
        assert_eq!(newest_common_version(&[1, 2, 3], &[4, 2, 1]), Some(2));
        assert_eq!(newest_common_version(&[1], &[2]), None);
        assert_eq!(newest_common_version(&[1], &[]), None);
    }

    #[test]
    fn clients_with_same_certificate_get_different_ids() {
        let first = BootId(Uuid::from_u128(1));
        let second = BootId(Uuid::from_u128(2));
        assert_ne!(derive_node_id(Some(b"cert"), first), derive_node_id(Some(b"cert"), second));
        assert_eq!(derive_node_id(None, first), derive_node_id(None, first));
        assert_ne!(derive_node_id(None, first), derive_node_id(Some(b"cert"), first));
    }
}
