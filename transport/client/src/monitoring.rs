//! Queries for monitoring programs.

use std::time::Duration;

use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    ChangeCursor, ChangeStamp, ChangedInstances, NodeUsage, QueryChangedInstances,
    QueryInstancesAt, QueryStamp, QuerySystem, QueryUsage, QueryUsageHistory, SystemInfo,
    UsagePoint, cluster_path,
};
use gantry_model::query::Table;
use gantry_model::rpc::calls::node_path;

use crate::ClientError;
use crate::client::{Client, flatten_reply};

/// The timeout of a node's reply, which comes from memory. A longer timeout would let a hung node
/// delay a page about all nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of a reply for which the node runs programs and may have to probe its hypervisors.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(90);

impl Client {
    /// Returns a page of the instance table as it was at a cursor.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the master has changed or has dropped the cursor, and
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_instances_at(&self, query: &QueryInstancesAt) -> Result<Table, ClientError> {
        self.read(&cluster_path(), query).await
    }

    /// Returns the instances that have changed since the answer with this cursor.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_changed_instances(
        &self,
        since: Option<ChangeCursor>,
    ) -> Result<ChangedInstances, ClientError> {
        self.read(&cluster_path(), &QueryChangedInstances { since }).await
    }

    /// Returns a value that changes whenever a table may have changed. It is very cheap to poll.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_change_stamp(&self) -> Result<ChangeStamp, ClientError> {
        self.read(&cluster_path(), &QueryStamp {}).await
    }

    /// Returns the processor of a node, and the versions of its software.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if the node does not reply.
    pub async fn query_system(&self, node: NodeUuid) -> Result<SystemInfo, ClientError> {
        self.ask(&node_path(node), &QuerySystem {}, SYSTEM_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Returns the current resource usage of a node and its guests.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if the node does not reply within two seconds.
    pub async fn query_usage(&self, node: NodeUuid) -> Result<NodeUsage, ClientError> {
        self.ask(&node_path(node), &QueryUsage {}, NODE_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Returns the past resource usage of a node or one of its guests, oldest first.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if the node does not reply within two seconds.
    pub async fn query_usage_history(
        &self,
        node: NodeUuid,
        query: &QueryUsageHistory,
    ) -> Result<Vec<UsagePoint>, ClientError> {
        self.ask(&node_path(node), query, NODE_TIMEOUT).await.and_then(flatten_reply)
    }
}
