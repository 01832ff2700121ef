//! Checks that this node can connect to other nodes, as it must to copy a disk or migrate a guest.

use std::time::Duration;

use gantry_link::BulkError;
use gantry_model::ids::NodeUuid;
use gantry_model::verify::HealthCheck;
use gantry_runtime::BulkKind;
use gantry_wire::Access;

use crate::bulk::connect;
use crate::env::NodeEnv;

/// How long connecting to another node may take. A lower value would report a node that is merely
/// busy as unreachable; with a higher one, `verify` would time out waiting for this node.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A bulk stream without data. Any answer proves that both directions work.
pub(crate) struct Probe;

impl BulkKind for Probe {
    const KIND: &'static str = "probe";
    const ACCESS: Access = Access::Peer;
    type Header = ();
}

pub(super) async fn find_unreachable(env: &NodeEnv, check: &HealthCheck) -> Vec<NodeUuid> {
    let probe = async |(node, address): &(NodeUuid, String)| {
        let connecting = connect::<Probe>(env.link.get(), *node, address, &());
        let is_reached = match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Err(error)) => !matches!(error, BulkError::Unreachable { .. }),
            Ok(Ok(_)) => true,
            Err(_) => false,
        };
        (!is_reached).then_some(*node)
    };
    let results = futures_util::future::join_all(check.neighbors.iter().map(probe)).await;
    results.into_iter().flatten().collect()
}
