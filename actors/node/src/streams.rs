//! Opens bulk streams to other nodes of the cluster, and accepts theirs.

use std::sync::{Arc, Weak};

use gantry_link::{BulkError, BulkOpen, BulkRate, BulkRefusal, BulkRoute, BulkStream, Link, Peer};
use gantry_model::config::BulkAddress;
use gantry_model::ids::NodeUuid;
use gantry_model::units::MiB;
use gantry_runtime::{BulkKind, System};

use crate::env::NodeEnv;

/// Opens a stream for a lot of data, which takes the secondary network if the address has one.
///
/// # Errors
/// The errors of opening a bulk stream. [`BulkError::Unreachable`] also covers a missing link and
/// an address that cannot be resolved.
pub(crate) async fn connect<Kind: BulkKind>(
    link: Option<&Weak<dyn Link>>,
    node: NodeUuid,
    address: &BulkAddress,
    header: &Kind::Header,
) -> Result<BulkStream, BulkError> {
    let route = address.secondary_ip.map_or(BulkRoute::Tcp, BulkRoute::TcpAt);
    open::<Kind>(link, node, &address.daemon, header, route).await
}

/// Like [`connect`], for a few bytes. They stay on QUIC, which saves a handshake and a thread.
pub(crate) async fn connect_for_signals<Kind: BulkKind>(
    link: Option<&Weak<dyn Link>>,
    node: NodeUuid,
    address: &BulkAddress,
    header: &Kind::Header,
) -> Result<BulkStream, BulkError> {
    open::<Kind>(link, node, &address.daemon, header, BulkRoute::Quic).await
}

async fn open<Kind: BulkKind>(
    link: Option<&Weak<dyn Link>>,
    node: NodeUuid,
    address: &str,
    header: &Kind::Header,
    route: BulkRoute,
) -> Result<BulkStream, BulkError> {
    let unreachable = |reason: String| BulkError::Unreachable { node: node.to_string(), reason };
    let link = link.and_then(Weak::upgrade);
    let link = link.ok_or_else(|| unreachable("this node has no link".to_owned()))?;
    // A node that is not a Raft member knows only the master's address.
    let resolved = tokio::net::lookup_host(address).await;
    let addrs = resolved.map_err(|error| unreachable(format!("{address}: {error}")))?;
    link.add_peer(node.into(), addrs.collect());
    let header = gantry_wire::encode(header).map_err(|error| unreachable(error.to_string()))?;
    link.open_bulk(node.into(), BulkOpen { route, ..BulkOpen::new(Kind::KIND, header) }).await
}

/// Limits the bulk data of this node to `per_second`; 0 removes the limit.
pub(crate) fn limit_bandwidth(env: &NodeEnv, per_second: MiB) {
    if let Some(link) = env.link.get().and_then(Weak::upgrade) {
        // The link's lowest rate is below 1 MiB per second, so only 0 is refused.
        link.set_bulk_rate(BulkRate::new(per_second.0.saturating_mul(1 << 20)).ok());
    }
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
