//! Checks that this node can connect to other nodes, as it must to copy a disk or migrate a guest.

use std::time::Duration;

use gantry_link::BulkError;
use gantry_model::config::BulkAddress;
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

/// What the neighbors of a node have answered.
#[derive(Default)]
pub(super) struct Reachability {
    pub(super) unreachable: Vec<NodeUuid>,
    /// Those whose bulk data takes another route than it should, each with the reason.
    pub(super) fallbacks: Vec<(NodeUuid, String)>,
}

enum Answer {
    None,
    Reached { fallback_reason: Option<String> },
}

impl Neighbors {
    pub(super) async fn probe(&self, env: &NodeEnv, check: &HealthCheck) -> Reachability {
        let failed_before = self.unreachable.lock().clone();
        let probe = async |(node, address): &(NodeUuid, BulkAddress)| {
            if failed_before.contains(node) {
                return try_connect(env, *node, address, RECHECK_TIMEOUT).await;
            }
            match try_connect(env, *node, address, CONNECT_TIMEOUT).await {
                Answer::None => try_connect(env, *node, address, CONNECT_TIMEOUT).await,
                reached => reached,
            }
        };
        let answers = futures_util::future::join_all(check.neighbors.iter().map(probe)).await;
        let mut found = Reachability::default();
        for ((node, _), answer) in check.neighbors.iter().zip(answers) {
            match answer {
                Answer::None => found.unreachable.push(*node),
                Answer::Reached { fallback_reason } => {
                    found.fallbacks.extend(fallback_reason.map(|reason| (*node, reason)));
                }
            }
        }
        self.unreachable.lock().clone_from(&found.unreachable);
        found
    }
}

async fn try_connect(
    env: &NodeEnv,
    node: NodeUuid,
    address: &BulkAddress,
    timeout: Duration,
) -> Answer {
    let connecting = connect::<Probe>(env.link.get(), node, address, &());
    match tokio::time::timeout(timeout, connecting).await {
        Err(_) | Ok(Err(BulkError::Unreachable { .. })) => Answer::None,
        Ok(Err(_)) => Answer::Reached { fallback_reason: None },
        Ok(Ok(stream)) => Answer::Reached { fallback_reason: stream.fallback_reason },
    }
}
