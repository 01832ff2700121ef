//! The second half of a merge: the nodes join the destination, and the instances start.

use std::time::Duration;

use gantry_model::config::{AdminState, JoinOptions};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::TokenIssue;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceStartup, OpRequest, TagsDel};
use gantry_model::query::Resource;
use gantry_model::tags::TagObject;
use gantry_model::units::Millis;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::source::CLOSE_TIMEOUT;
use super::{MergeError, MergeEvent, MergeFailure, MergeState, MergeStatus, Merger, RestartPolicy};
use crate::View;

/// How long a node may take to join. It exceeds the two minutes for which a joining node waits for
/// the cluster lock.
const JOIN_TIMEOUT: Duration = Duration::from_secs(140);
const TOKEN_LIFETIME: Millis = Millis(600_000);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct TaggedNode {
    name: NodeName,
    uuid: NodeUuid,
    tags: Vec<String>,
    offline: bool,
    /// `None` until the node has reported to the destination.
    #[serde(rename = "bootid")]
    boot_id: Option<String>,
}

impl View for TaggedNode {
    const RESOURCE: Resource = Resource::Node;
}

impl TaggedNode {
    fn has_joined(&self) -> bool {
        !self.offline && self.boot_id.is_some()
    }
}

#[derive(Deserialize)]
struct TaggedInstance {
    name: InstanceName,
    tags: Vec<String>,
    admin_state: AdminState,
}

impl View for TaggedInstance {
    const RESOURCE: Resource = Resource::Instance;
}

impl Merger<'_> {
    /// Finds what is left to do after the destination has added the objects.
    pub(super) async fn query_remainder(&self) -> Result<MergeStatus, MergeError> {
        let nodes = self.query_pending_nodes().await?;
        let instances = self.query_pending_instances().await?;
        if nodes.is_empty() && instances.is_empty() {
            return Ok(MergeStatus::Finished);
        }
        Ok(MergeStatus::Unfinished {
            nodes: nodes.into_iter().map(|node| node.name).collect(),
            instances: instances.into_iter().map(|instance| instance.name).collect(),
        })
    }

    /// Returns the nodes that still have merge tags. Their other tags are omitted.
    async fn query_pending_nodes(&self) -> Result<Vec<TaggedNode>, MergeError> {
        let mut nodes: Vec<TaggedNode> =
            self.destination.list(&[]).await.map_err(MergeError::DestinationRequest)?;
        for node in &mut nodes {
            node.tags.retain(|tag| tag.starts_with(&self.tags.pending));
        }
        nodes.retain(|node| !node.tags.is_empty());
        Ok(nodes)
    }

    /// Returns the instances that still have merge tags. Their other tags are omitted.
    async fn query_pending_instances(&self) -> Result<Vec<TaggedInstance>, MergeError> {
        let mut instances: Vec<TaggedInstance> =
            self.destination.list(&[]).await.map_err(MergeError::DestinationRequest)?;
        for instance in &mut instances {
            instance.tags.retain(|tag| tag.starts_with(&self.tags.pending));
        }
        instances.retain(|instance| !instance.tags.is_empty());
        Ok(instances)
    }

    /// Moves the nodes to the destination and returns their names. The old master candidates go
    /// last, because the other nodes are reached through them. The candidates are contacted
    /// directly, so they need no quorum.
    pub(super) async fn move_nodes(
        &self,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<Vec<NodeName>, MergeFailure> {
        let mut nodes = self.query_pending_nodes().await.map_err(MergeError::into_unfinished)?;
        nodes.sort_by_key(|node| node.tags.contains(&self.tags.candidate));
        for node in &nodes {
            if !node.has_joined() {
                on_event(MergeEvent::MovingNode(node.name.clone()));
                self.move_node(node).await.map_err(|error| {
                    let tags = node.tags.clone();
                    error.with_state(MergeState::NodePending { node: node.name.clone(), tags })
                })?;
            }
            let remove_tags =
                TagsDel { object: TagObject::Node(node.name.clone()), tags: node.tags.clone() };
            let removed = self.run_on_destination(vec![vec![remove_tags.into()]]).await;
            removed.map_err(MergeError::into_unfinished)?;
        }
        Ok(nodes.into_iter().map(|node| node.name).collect())
    }

    async fn move_node(&self, node: &TaggedNode) -> Result<(), MergeError> {
        let request = TokenIssue {
            node_name: node.name.clone(),
            valid: TOKEN_LIFETIME,
            join_options: JoinOptions::default(),
            readd: Some(Box::default()),
            priority: 0,
            origin: self.options.jobs.origin.clone(),
            reason: self.options.jobs.reason.clone(),
        };
        let issued =
            self.destination.issue_token(&request).await.map_err(MergeError::DestinationRequest)?;
        let direct = issued.address.filter(|_| node.tags.contains(&self.tags.candidate));
        let source = self.source.connect(direct).await.map_err(MergeError::SourceUnavailable)?;
        let result = source.move_node(node.uuid, issued.token).await;
        source.close(CLOSE_TIMEOUT).await;
        result.map_err(MergeError::SourceRequest)?;
        let deadline = Instant::now() + JOIN_TIMEOUT;
        loop {
            let pending = self.query_pending_nodes().await?;
            if !pending.iter().any(|other| other.uuid == node.uuid && !other.has_joined()) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(MergeError::NodeNotJoined(node.name.clone()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts the merged instances and returns the names of those it started. An instance that
    /// fails to start also loses its merge tags, because it is an ordinary instance from now on.
    pub(super) async fn start_instances(
        &self,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<Vec<InstanceName>, MergeFailure> {
        let pending = self.query_pending_instances().await.map_err(MergeError::into_unfinished)?;
        let mut jobs = Vec::new();
        let mut started = Vec::new();
        for TaggedInstance { name, tags, admin_state } in pending {
            let should_start = match self.options.restart {
                RestartPolicy::All => admin_state != AdminState::Offline,
                RestartPolicy::Up => tags.contains(&self.tags.was_up),
                RestartPolicy::None => false,
            };
            let remove_tags = TagsDel { object: TagObject::Instance(name.clone()), tags };
            let mut ops: Vec<OpRequest> = vec![remove_tags.into()];
            if should_start {
                ops.push(InstanceStartup::new(name.clone()).into());
                started.push(name);
            }
            jobs.push(ops);
        }
        on_event(MergeEvent::StartingInstances(started.clone()));
        self.run_on_destination(jobs)
            .await
            .map_err(|error| error.with_state(MergeState::Merged))?;
        Ok(started)
    }
}
