//! Checks that this node can connect to other nodes, as it must to copy a disk or migrate a guest.

use std::time::Duration;

use gantry_link::BulkError;
use gantry_model::ids::NodeUuid;
use gantry_model::verify::HealthCheck;
use gantry_runtime::BulkKind;
use gantry_wire::Access;
use parking_lot::Mutex;

use crate::env::NodeEnv;
use crate::streams::connect;

/// How long each of two attempts to connect to another node may take. A lower value would report a
/// node that is merely busy as unreachable; a higher one delays `verify --live`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of the only attempt if the previous check has already failed. With a higher value,
/// every `verify` would time out waiting for this node until the network is repaired.
const RECHECK_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A bulk stream without data. Any answer proves that both directions work.
pub(crate) struct Probe;

impl BulkKind for Probe {
    const KIND: &'static str = "probe";
    const ACCESS: Access = Access::Peer;
    type Header = ();
}

#[derive(Default)]
pub(crate) struct Neighbors {
    /// The nodes that the last check could not connect to.
    unreachable: Mutex<Vec<NodeUuid>>,
}

impl Neighbors {
    pub(super) async fn find_unreachable(
        &self,
        env: &NodeEnv,
        check: &HealthCheck,
    ) -> Vec<NodeUuid> {
        let failed_before = self.unreachable.lock().clone();
        let probe = async |(node, address): &(NodeUuid, String)| {
            let is_reached = if failed_before.contains(node) {
                can_connect(env, *node, address, RECHECK_TIMEOUT).await
            } else {
                can_connect(env, *node, address, CONNECT_TIMEOUT).await
                    || can_connect(env, *node, address, CONNECT_TIMEOUT).await
            };
            (!is_reached).then_some(*node)
        };
        let results = futures_util::future::join_all(check.neighbors.iter().map(probe)).await;
        let unreachable: Vec<NodeUuid> = results.into_iter().flatten().collect();
        self.unreachable.lock().clone_from(&unreachable);
        unreachable
    }
}

async fn can_connect(env: &NodeEnv, node: NodeUuid, address: &str, timeout: Duration) -> bool {
    let connecting = connect::<Probe>(env.link.get(), node, address, &());
    match tokio::time::timeout(timeout, connecting).await {
        Ok(Err(error)) => !matches!(error, BulkError::Unreachable { .. }),
        Ok(Ok(_)) => true,
        Err(_) => false,
    }
}
