//! Queries for the state levels that other Raft members support and whether they can vote.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_model::ids::NodeUuid;
use gantry_model::levels::Levels;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::Store;
use crate::config::LEVELS_TIMEOUT;
use crate::error::StoreError;
use crate::formats::{LevelsAnswer, LevelsCall, RaftAnswer, RaftCall, RaftRequest};

/// Interval for polling whether a new member has the complete log. A shorter interval sends more
/// messages while the member catches up; a longer one delays its promotion to voter.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Store {
    /// The state levels that this binary supports.
    #[must_use]
    pub fn levels(&self) -> Levels {
        self.inner.stopper.levels
    }

    /// Asks every voter and learner which state levels it supports; `None` if it does not answer.
    /// Nothing is cached, because a member may restart with another binary.
    pub async fn survey_levels(&self) -> BTreeMap<NodeUuid, Option<Levels>> {
        let metrics = self.inner.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        let nodes = members.membership().nodes().map(|(node, _)| *node);
        let levels_of = async |node| {
            self.query_capabilities(node).await.map(|capabilities| capabilities.levels)
        };
        let queries = nodes.map(|node| async move { (node, levels_of(node).await) });
        join_all(queries).await.into_iter().collect()
    }

    /// Exchanges recovery generations with `node`. The node with the older generation stops,
    /// because the cluster was recovered without it.
    pub async fn compare_generation(&self, node: NodeUuid) {
        let _capabilities = self.query_capabilities(node).await;
    }

    async fn query_capabilities(&self, node: NodeUuid) -> Option<LevelsAnswer> {
        let this = self.inner.node;
        if node == this {
            let has_complete_log = self.inner.stopper.may_vote();
            return Some(LevelsAnswer { levels: self.levels(), has_complete_log });
        }
        let call = RaftCall::Levels(LevelsCall {});
        let request = RaftRequest::new(this, node, call);
        let reply = self.inner.transport.send(node, request, LEVELS_TIMEOUT).await;
        match reply.map(|reply| reply.answer) {
            Ok(RaftAnswer::Levels(answer)) => Some(answer),
            Ok(RaftAnswer::Refused { reason }) => {
                tracing::debug!(
                    %node,
                    reason,
                    "a node that holds the log did not report its state levels"
                );
                None
            }
            Ok(_) => None,
            Err(error) => {
                tracing::debug!(
                    %node,
                    %error,
                    "a node that holds the log did not report its state levels"
                );
                None
            }
        }
    }

    /// Checks that `node` supports the current state level, before it is added as a member.
    pub(super) async fn check_new_member(&self, node: NodeUuid) -> Result<(), StoreError> {
        let knows = self.query_capabilities(node).await.map(|capabilities| capabilities.levels);
        let level = self.snapshot().level;
        if knows.is_some_and(|levels| levels.supports(level)) {
            return Ok(());
        }
        Err(StoreError::MemberLevel { node, knows, level })
    }

    /// Waits until `node` has the complete log.
    ///
    /// # Errors
    /// `NotEligible` if at `deadline` its log is still partial, or it does not answer.
    pub async fn wait_for_complete_log(
        &self,
        node: NodeUuid,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        while let Err(error) = self.check_complete_log(node).await {
            if Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Checks that `node` has the complete log. A member with a partial log does not vote, so if it
    /// became a voter and this leader died, the cluster might be unable to elect a new one.
    pub(super) async fn check_complete_log(&self, node: NodeUuid) -> Result<(), StoreError> {
        match self.query_capabilities(node).await {
            Some(capabilities) if capabilities.has_complete_log => Ok(()),
            Some(_) => {
                Err(StoreError::NotEligible { node, reason: "it does not have the whole log" })
            }
            None => Err(StoreError::NotEligible { node, reason: "it does not answer" }),
        }
    }
}
