//! The handle of a running embedded cluster.

use std::path::PathBuf;
use std::time::Duration;

use gantry_client::Client;
use gantry_daemon::DaemonError;

use crate::builder::ClusterBuilder;
use crate::nodes::{EmbeddedNode, NodeTasks};

/// How long the client may take to close its connection, which is normally a local socket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster whose nodes run in this process.
///
/// End it with [`EmbeddedCluster::shutdown`]. Dropping it also tells the nodes to stop, but does
/// not wait for them. If the process ends first, the next start recovers as after a crash.
#[derive(Debug)]
pub struct EmbeddedCluster {
    pub(crate) client: Client,
    pub(crate) tasks: NodeTasks,
}

impl EmbeddedCluster {
    /// Begins to describe a cluster that keeps all its files in `directory`.
    pub fn builder(directory: impl Into<PathBuf>) -> ClusterBuilder {
        ClusterBuilder::new(directory.into())
    }

    /// A client with full access. It is connected to the first node, and cheap to clone.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The nodes that were started; at least one.
    #[must_use]
    pub fn nodes(&self) -> &[EmbeddedNode] {
        self.tasks.nodes()
    }

    /// Stops all nodes and closes their files. Guests keep running, and unfinished jobs continue
    /// when the directory is opened again.
    ///
    /// # Errors
    /// The first error with which a node has stopped, now or earlier.
    pub async fn shutdown(self) -> Result<(), DaemonError> {
        self.client.close(CLOSE_TIMEOUT).await;
        self.tasks.stop().await
    }
}
