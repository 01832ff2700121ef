//! Opens bulk streams to other nodes of the cluster.

use std::sync::Weak;

use gantry_link::{BulkError, BulkOpen, BulkStream, Link};
use gantry_model::ids::NodeUuid;
use gantry_runtime::BulkKind;

/// Opens a stream to a node whose daemon listens at `address`, which is `host:port`.
///
/// # Errors
/// The errors of opening a bulk stream. [`BulkError::Unreachable`] also covers a missing link and
/// an address that cannot be resolved.
pub(crate) async fn connect<Kind: BulkKind>(
    link: Option<&Weak<dyn Link>>,
    node: NodeUuid,
    address: &str,
    header: &Kind::Header,
) -> Result<BulkStream, BulkError> {
    let unreachable = |reason: String| BulkError::Unreachable { node: node.to_string(), reason };
    let link = link.and_then(Weak::upgrade);
    let link = link.ok_or_else(|| unreachable("this node has no link".to_owned()))?;
    // A node that is not a Raft member knows only the master's address.
    let resolved = tokio::net::lookup_host(address).await;
    let addrs = resolved.map_err(|error| unreachable(format!("{address}: {error}")))?;
    link.add_peer(node.into(), addrs.collect());
    let header = gantry_wire::encode(header).map_err(|error| unreachable(error.to_string()))?;
    link.open_bulk(node.into(), BulkOpen { kind: Kind::KIND.into(), header: header.into() }).await
}
