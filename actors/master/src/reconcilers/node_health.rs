//! Stops the guests and replicas on nodes that are marked offline but still respond, if
//! `maintain_node_health` is enabled.
//!
//! The master calls the nodes, not the other way round: a former candidate that boots knows no
//! master, and is the node most likely to run a guest that has been failed over.

use std::time::Duration;

use gantry_model::messages::SelfFence;
use gantry_model::rpc::calls::node_path;
use gantry_model::tasks::TaskKind;

use super::Reconciler;
use crate::context::MasterContext;

/// How often the offline nodes are called. A lower value calls dead machines more often; a higher
/// one lets a stale guest run for longer.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The timeout of a call. A message that has not arrived by then is dropped, so it cannot hit a
/// node that has long been back online. The node finishes its work even if its reply is too late.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct NodeHealthReconciler(pub(super) MasterContext);

impl Reconciler for NodeHealthReconciler {
    async fn run_once(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Self(context) = self;
        let Ok(state) = context.verified_state() else { return };
        let is_enabled =
            state.cluster.as_ref().is_some_and(|cluster| cluster.settings.maintain_node_health);
        if !is_enabled || state.watcher_pause(context.now()).is_some() {
            return context.tasks.clear_failure(TaskKind::NodeHealth);
        }
        let message = SelfFence { term: context.term };
        let requests = state.nodes.values().filter(|node| node.offline).map(|node| {
            let agent = context.system.remote::<SelfFence>(node.uuid.into(), node_path(node.uuid));
            async move { (&node.name, agent.ask(message, REPLY_TIMEOUT).await) }
        });
        let mut failure = None;
        for (node, answer) in futures_util::future::join_all(requests).await {
            match answer {
                Ok(Ok(stopped)) if stopped.is_empty() => {}
                Ok(Ok(stopped)) => {
                    let stopped = stopped.join(", ");
                    tracing::warn!(%node, stopped, "stopped what an offline node was running");
                }
                Ok(Err(fault)) => {
                    let fault = fault.one_line();
                    tracing::warn!(%node, fault, "an offline node could not stop what it runs");
                    failure = Some(format!("node {node}: {fault}"));
                }
                // The node is down, as expected.
                Err(_) => {}
            }
        }
        match failure {
            Some(reason) => context.tasks.record_failure(TaskKind::NodeHealth, reason),
            None => context.tasks.record_success(TaskKind::NodeHealth, context.now()),
        }
    }
}
