//! Questions of programs that watch a cluster.

use std::time::Duration;

use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    NodeUsage, QueryStamp, QueryUsage, QueryUsageHistory, Stamp, UsagePoint, cluster_path,
};
use gantry_model::rpc::calls::node_path;

use crate::ClientError;
use crate::client::{Client, flat};

/// A node answers from memory. Higher lets one that hangs delay a page about all nodes.
const NODE_TIME: Duration = Duration::from_secs(2);

impl Client {
    /// A value that changes whenever the tables may have. It costs the master almost nothing.
    ///
    /// # Errors
    /// When there is no answer.
    pub async fn stamp(&self) -> Result<Stamp, ClientError> {
        self.read(&cluster_path(), &QueryStamp {}).await
    }

    /// What a node and its guests use.
    ///
    /// # Errors
    /// When the node does not answer within two seconds.
    pub async fn usage(&self, node: NodeUuid) -> Result<NodeUsage, ClientError> {
        self.ask(&node_path(node), &QueryUsage {}, NODE_TIME).await.and_then(flat)
    }

    /// What a node or one of its guests has used, oldest first.
    ///
    /// # Errors
    /// When the node does not answer within two seconds.
    pub async fn usage_history(
        &self,
        node: NodeUuid,
        wanted: &QueryUsageHistory,
    ) -> Result<Vec<UsagePoint>, ClientError> {
        self.ask(&node_path(node), wanted, NODE_TIME).await.and_then(flat)
    }
}
