//! Answers the questions of step functions, which need nodes or other actors.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::GatherFacts;
use gantry_model::rpc::calls::node_path;
use gantry_ops::workflows::{Answer, Question};

use super::driver::Driver;

/// How long a node may take to answer. It is asked again soon, so a higher value would only delay
/// noticing that it has booted; with a lower one, a node with a busy disk might never be heard.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

impl Driver {
    pub(super) async fn answer(&self, question: Question) -> Result<Answer, Fault> {
        Ok(match question {
            Question::Ping(nodes) => Answer::Ping(self.ping(nodes).await),
        })
    }

    async fn ping(&self, nodes: Vec<NodeUuid>) -> BTreeSet<NodeUuid> {
        let pings = nodes.into_iter().map(|node| {
            let agent = self.context.system.remote::<GatherFacts>(node.into(), node_path(node));
            async move {
                let answer = agent.ask(GatherFacts { queries: Vec::new() }, NODE_TIMEOUT).await;
                answer.is_ok().then_some(node)
            }
        });
        join_all(pings).await.into_iter().flatten().collect()
    }
}
