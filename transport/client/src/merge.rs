//! The requests that merge one cluster into another.

use std::time::Duration;

use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    ClusterInventory, HandOver, Merge, MergeReport, MoveToCluster, QueryClusterInventory,
    cluster_path,
};
use gantry_model::rpc::calls::node_path;

use crate::client::{Client, flatten_reply};
use crate::error::ClientError;

/// The timeout of each request. A whole configuration may have to be sent, checked and committed.
const MERGE_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// Returns everything that another cluster would take over from this one, including secrets.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn query_inventory(&self) -> Result<Box<ClusterInventory>, ClientError> {
        self.ask(&cluster_path(), &QueryClusterInventory {}, MERGE_TIMEOUT)
            .await
            .and_then(flatten_reply)
    }

    /// Hands this cluster over to another one, which ends this cluster. It is safe to repeat.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a job is unfinished or a guest may be running, and
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn hand_over(&self, request: &HandOver) -> Result<(), ClientError> {
        self.ask(&cluster_path(), request, MERGE_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Adds the objects of another cluster to this one, unless the report has conflicts.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the objects were not handed over to this cluster, and
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn merge(&self, request: &Merge) -> Result<MergeReport, ClientError> {
        self.ask(&cluster_path(), request, MERGE_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Tells a node to join the cluster that issued `token`. Query that cluster to see whether the
    /// node has joined.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn move_node(&self, node: NodeUuid, token: String) -> Result<(), ClientError> {
        self.ask(&node_path(node), &MoveToCluster { token }, MERGE_TIMEOUT)
            .await
            .and_then(flatten_reply)
    }
}
