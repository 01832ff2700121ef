//! Opens bulk streams to other nodes of the cluster, and accepts theirs.

use std::sync::{Arc, Weak};

use gantry_link::{BulkError, BulkOpen, BulkRefusal, BulkStream, Link, Peer};
use gantry_model::ids::NodeUuid;
use gantry_runtime::{BulkKind, System};

use crate::env::NodeEnv;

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

/// Accepts bulk streams of one kind. `check` decides whether the peer may open a stream, and
/// `serve` receives it. Both run on the network thread and must not block.
pub(crate) fn accept<Kind: BulkKind, Granted: 'static, CheckError: std::error::Error + 'static>(
    system: &System,
    env: &Arc<NodeEnv>,
    check: impl Fn(&NodeEnv, &Peer, &Kind::Header) -> Result<Granted, CheckError>
    + Send
    + Sync
    + 'static,
    serve: impl Fn(&Arc<NodeEnv>, &Peer, Kind::Header, BulkStream) + Send + Sync + 'static,
) -> Result<(), BulkError> {
    let check_env = Arc::downgrade(env);
    let serve_env = Arc::downgrade(env);
    system.bulk().accept::<Kind>(
        move |peer, header| {
            let Some(env) = check_env.upgrade() else {
                let reason = "the node is shutting down".to_owned();
                return Err(BulkRefusal::Declined { reason });
            };
            check(&env, peer, header).map(drop).map_err(|error| BulkRefusal::declined(&error))
        },
        move |peer, header, stream| {
            if let Some(env) = serve_env.upgrade() {
                serve(&env, peer, header, stream);
            }
        },
    )
}
