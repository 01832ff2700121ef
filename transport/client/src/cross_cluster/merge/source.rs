//! Connections to the nodes of the cluster that a merge ends.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::ids::ClusterUuid;

use crate::endpoint::resolve;
use crate::{Client, ClientConfig, ClientError};

/// Timeout for closing a connection. Without a clean close, the daemon keeps the connection until
/// its idle timeout. A higher value delays the merge at each node that has already left.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// An administrator's access to the cluster that a merge ends; usually a [`ClientConfig`].
///
/// A single [`Client`] is not enough. The cluster loses its master while its nodes leave, so they
/// are contacted directly. When an interrupted merge continues, the cluster may not exist any more.
pub trait SourceCluster: Sync {
    /// The cluster's id, which must be known without a connection.
    fn cluster_uuid(&self) -> ClusterUuid;

    /// Opens a new connection to the node at `address` (`host:port`), or to a master candidate if
    /// it is `None`. The merge closes it after use.
    fn connect(&self, address: Option<String>) -> BoxFuture<'_, Result<Client, ClientError>>;
}

impl SourceCluster for ClientConfig {
    fn cluster_uuid(&self) -> ClusterUuid {
        ClusterUuid(self.credentials.name().cluster.0)
    }

    fn connect(&self, address: Option<String>) -> BoxFuture<'_, Result<Client, ClientError>> {
        let mut config = self.clone();
        Box::pin(async move {
            if let Some(address) = address {
                config.addrs = resolve(&address).await?;
            }
            Client::connect(config).await
        })
    }
}
