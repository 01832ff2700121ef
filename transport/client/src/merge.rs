//! The steps of merging one cluster into another.

use std::time::Duration;

use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    HandOver, Holdings, Merge, MergeReport, MoveToCluster, QueryHoldings, cluster_path,
};
use gantry_model::rpc::calls::node_path;

use crate::client::{Client, flat};
use crate::error::ClientError;

/// A whole configuration may have to be sent, checked and committed.
const ANSWER: Duration = Duration::from_secs(60);

impl Client {
    /// Everything that another cluster would take over from this one, with secrets.
    ///
    /// # Errors
    /// When there is no answer.
    pub async fn holdings(&self) -> Result<Box<Holdings>, ClientError> {
        self.ask(&cluster_path(), &QueryHoldings {}, ANSWER).await.and_then(flat)
    }

    /// Ends this cluster in favour of another one.
    ///
    /// # Errors
    /// When a job is unfinished or a guest may run, or there is no answer; it is safe to ask again.
    pub async fn hand_over(&self, wanted: &HandOver) -> Result<(), ClientError> {
        self.ask(&cluster_path(), wanted, ANSWER).await.and_then(flat)
    }

    /// Adds the objects of another cluster to this one, unless the report has conflicts.
    ///
    /// # Errors
    /// When they were not handed over to this cluster, or there is no answer.
    pub async fn merge(&self, wanted: &Merge) -> Result<MergeReport, ClientError> {
        self.ask(&cluster_path(), wanted, ANSWER).await.and_then(flat)
    }

    /// Tells a node to join the cluster of a token. Only that cluster shows whether it has.
    ///
    /// # Errors
    /// When there is no answer.
    pub async fn move_node(&self, node: NodeUuid, token: String) -> Result<(), ClientError> {
        self.ask(&node_path(node), &MoveToCluster { token }, ANSWER).await.and_then(flat)
    }
}
