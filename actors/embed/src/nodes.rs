//! Starts the nodes of an embedded cluster, keeps them running and stops them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_daemon::{DaemonError, NodeOptions, RunningNode, run_with_restarts};
use gantry_model::names::NodeName;
use gantry_wire::ErrorChain;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How often a node tries to start. A child process of this program holds a copy of each socket
/// until it executes its own program, so a port that was just closed may briefly remain in use.
/// More attempts delay the error if another program has the port.
const START_ATTEMPTS_MAX: u32 = 5;

/// The pause between those attempts.
const START_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Is called each time that a node has started.
pub(crate) type StartHook = Arc<dyn Fn(&RunningNode) + Send + Sync>;

/// A node of an embedded cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EmbeddedNode {
    /// The node's name in the cluster.
    pub name: NodeName,
    /// Where the node listens for QUIC.
    pub address: SocketAddr,
    /// The node's state directory, which `gantry --state-dir` accepts.
    pub state_dir: PathBuf,
}

/// One task for each running node.
#[derive(Debug)]
pub(crate) struct NodeTasks {
    nodes: Vec<EmbeddedNode>,
    tasks: Vec<JoinHandle<Result<(), DaemonError>>>,
    /// Dropping this stops the nodes.
    keep_running: watch::Sender<()>,
}

impl NodeTasks {
    pub(crate) fn new() -> Self {
        Self { nodes: Vec::new(), tasks: Vec::new(), keep_running: watch::Sender::new(()) }
    }

    pub(crate) fn nodes(&self) -> &[EmbeddedNode] {
        &self.nodes
    }

    /// Starts nodes together, because each waits for a master and that takes a majority. If one
    /// fails, the others run until [`NodeTasks::stop`].
    pub(crate) async fn start(
        &mut self,
        nodes: Vec<NodeOptions>,
        on_start: &StartHook,
    ) -> Result<(), DaemonError> {
        let starts: Vec<_> = nodes.iter().cloned().map(start_node).collect();
        let outcomes = join_all(starts).await;
        let mut first_error = None;
        for (options, outcome) in nodes.into_iter().zip(outcomes) {
            match outcome {
                Ok(node) => self.spawn(node, options, Arc::clone(on_start)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    fn spawn(&mut self, node: RunningNode, options: NodeOptions, on_start: StartHook) {
        self.nodes.push(EmbeddedNode {
            name: node.file().name.clone(),
            address: node.address(),
            state_dir: options.state_dir.path().to_owned(),
        });
        // Called here and not in the task, so that it has run when the cluster is returned.
        on_start(&node);
        let keep_running = self.keep_running.subscribe();
        self.tasks.push(gantry_tasks::spawn_once(run_node(node, options, on_start, keep_running)));
    }

    /// Stops all nodes, and returns the first error of any.
    pub(crate) async fn stop(self) -> Result<(), DaemonError> {
        drop(self.keep_running);
        for outcome in join_all(self.tasks).await {
            outcome.map_err(DaemonError::context("wait for a node to stop"))??;
        }
        Ok(())
    }
}

async fn start_node(options: NodeOptions) -> Result<RunningNode, DaemonError> {
    for _ in 1..START_ATTEMPTS_MAX {
        match RunningNode::start(options.clone()).await {
            Err(error) if error.is_transient() => {
                tracing::debug!(error = %ErrorChain(&error), "could not start a node yet");
            }
            outcome => return outcome,
        }
        tokio::time::sleep(START_RETRY_DELAY).await;
    }
    RunningNode::start(options).await
}

async fn run_node(
    node: RunningNode,
    options: NodeOptions,
    on_start: StartHook,
    mut keep_running: watch::Receiver<()>,
) -> Result<(), DaemonError> {
    let name = node.file().name.clone();
    let on_restart = move |node: &RunningNode| on_start(node);
    let stop = async move {
        let _sender_dropped = keep_running.changed().await;
    };
    let outcome = run_with_restarts(node, &options, on_restart, stop).await;
    if let Err(error) = &outcome {
        // The program learns of the error only when it shuts the cluster down.
        tracing::error!(node = %name, error = %ErrorChain(error), "an embedded node has stopped");
    }
    outcome.map(drop)
}
