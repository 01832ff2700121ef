//! Keeps a node running across the restarts that it asks for.

use std::pin::pin;
use std::time::Duration;

use gantry_wire::ErrorChain;

use crate::error::DaemonError;
use crate::running::{NodeExit, NodeOptions, RunningNode};

/// Delay before retrying a failed restart of the node. A shorter one writes more often to a failing
/// disk; a longer one keeps the node down longer.
const RESTART_DELAY: Duration = Duration::from_secs(3);

/// Runs `node` until `stop` completes or the node leaves its cluster, and starts it again with
/// `options` whenever it ends with [`NodeExit::Changed`]. Calls `on_restart` after each
/// restart.
///
/// # Errors
/// As [`RunningNode::run`], and as [`RunningNode::start`] if a restart needs an operator.
pub async fn run_with_restarts(
    mut node: RunningNode,
    options: &NodeOptions,
    mut on_restart: impl FnMut(&RunningNode) + Send,
    stop: impl Future<Output = ()> + Send,
) -> Result<NodeExit, DaemonError> {
    let mut stop = pin!(stop);
    loop {
        let exit = node.run(stop.as_mut()).await?;
        if exit != NodeExit::Changed {
            return Ok(exit);
        }
        node = loop {
            match RunningNode::start(options.clone()).await {
                Ok(restarted) => break restarted,
                // The node ran a moment ago, so it should start again, e.g. once there is space.
                Err(error) if error.is_transient() => {
                    tracing::error!(error = %ErrorChain(&error), "could not restart the node yet");
                }
                Err(error) => return Err(error),
            }
            tokio::select! {
                biased;
                () = stop.as_mut() => return Ok(NodeExit::Stopped),
                () = tokio::time::sleep(RESTART_DELAY) => {}
            }
        };
        on_restart(&node);
    }
}
