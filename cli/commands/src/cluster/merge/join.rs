//! The second half of a merge: the nodes join this cluster, and the instances start.

use std::time::Duration;

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_model::config::{AdminState, JoinOptions};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{MergeTags, TokenIssue};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceStartup, OpRequest, TagsDel};
use gantry_model::query::Resource;
use gantry_model::tags::TagObject;
use gantry_model::units::Millis;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{Args, Restart};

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
    /// `None` until the node has reported to this cluster.
    #[serde(rename = "bootid")]
    boot_id: Option<String>,
}

impl View for TaggedNode {
    const RESOURCE: Resource = Resource::Node;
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

impl TaggedNode {
    fn has_joined(&self) -> bool {
        !self.offline && self.boot_id.is_some()
    }
}

/// Returns the names of the nodes and instances that still have merge tags.
pub(super) async fn query_pending_names(
    ctx: &mut Context<'_>,
    tags: &MergeTags,
) -> Result<Vec<String>, CommandError> {
    let nodes = query_pending_nodes(ctx, tags).await?;
    let instances = query_pending_instances(ctx, tags).await?;
    let mut names: Vec<String> = nodes.iter().map(|node| node.name.to_string()).collect();
    names.extend(instances.iter().map(|instance| instance.name.to_string()));
    Ok(names)
}

/// Returns the nodes that still have merge tags. Their other tags are omitted.
async fn query_pending_nodes(
    ctx: &mut Context<'_>,
    tags: &MergeTags,
) -> Result<Vec<TaggedNode>, CommandError> {
    let mut nodes: Vec<TaggedNode> = ctx.client().await?.list(&[]).await?;
    for node in &mut nodes {
        node.tags.retain(|tag| tag.starts_with(&tags.pending));
    }
    nodes.retain(|node| !node.tags.is_empty());
    Ok(nodes)
}

/// Returns the instances that still have merge tags. Their other tags are omitted.
async fn query_pending_instances(
    ctx: &mut Context<'_>,
    tags: &MergeTags,
) -> Result<Vec<TaggedInstance>, CommandError> {
    let mut instances: Vec<TaggedInstance> = ctx.client().await?.list(&[]).await?;
    for instance in &mut instances {
        instance.tags.retain(|tag| tag.starts_with(&tags.pending));
    }
    instances.retain(|instance| !instance.tags.is_empty());
    Ok(instances)
}

/// Moves the nodes into this cluster and returns their names. The old master candidates go last,
/// because the other nodes are reached through them. The candidates are contacted directly, so they
/// need no quorum.
pub(super) async fn move_nodes(
    ctx: &mut Context<'_>,
    args: &Args,
    tags: &MergeTags,
) -> Result<Vec<NodeName>, CommandError> {
    let mut nodes = query_pending_nodes(ctx, tags).await?;
    nodes.sort_by_key(|node| node.tags.contains(&tags.candidate));
    for node in &nodes {
        let name = &node.name;
        if !node.has_joined() {
            ctx.print_line(&format!("Moving node {name}"))?;
            move_node(ctx, args, node, tags).await.map_err(|error| {
                let hints = vec![
                    format!("to move it by hand, run `gnt-node add --readd {name}`"),
                    format!(
                        "to give it up, run `gnt-node remove-tags {name} {}`",
                        node.tags.join(" ")
                    ),
                ];
                CommandError { hints, ..error }
            })?;
        }
        let remove_tags =
            TagsDel { object: TagObject::Node(name.clone()), tags: node.tags.clone() };
        run_quietly(ctx, vec![vec![remove_tags.into()]]).await?;
    }
    Ok(nodes.into_iter().map(|node| node.name).collect())
}

async fn move_node(
    ctx: &mut Context<'_>,
    args: &Args,
    node: &TaggedNode,
    tags: &MergeTags,
) -> Result<(), CommandError> {
    let request = TokenIssue {
        node_name: node.name.clone(),
        valid: TOKEN_LIFETIME,
        join_options: JoinOptions::default(),
        readd: Some(Box::default()),
        priority: 0,
        reason: ctx.reason(),
    };
    let issued = ctx.client().await?.issue_token(&request).await?;
    let direct = issued.address.as_deref().filter(|_| node.tags.contains(&tags.candidate));
    let mut other = args.destination(direct);
    let result = ctx.client_for(&mut other).await?.move_node(node.uuid, issued.token).await;
    other.close().await;
    result?;
    let deadline = Instant::now() + JOIN_TIMEOUT;
    while query_pending_nodes(ctx, tags)
        .await?
        .iter()
        .any(|pending| pending.uuid == node.uuid && !pending.has_joined())
    {
        if Instant::now() >= deadline {
            let text = format!("node {} has not joined; its daemon's log says why", node.name);
            return Err(CommandError::failure(text));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Starts the merged instances and returns the names of those it started. An instance that fails to
/// start also loses its merge tags, because it is an ordinary instance from now on.
pub(super) async fn start_instances(
    ctx: &mut Context<'_>,
    restart: Restart,
    tags: &MergeTags,
) -> Result<Vec<InstanceName>, CommandError> {
    let mut jobs = Vec::new();
    let mut started = Vec::new();
    for TaggedInstance { name, tags: instance_tags, admin_state } in
        query_pending_instances(ctx, tags).await?
    {
        let should_start = match restart {
            Restart::All => admin_state != AdminState::Offline,
            Restart::Up => instance_tags.contains(&tags.was_up),
            Restart::None => false,
        };
        let remove_tags =
            TagsDel { object: TagObject::Instance(name.clone()), tags: instance_tags };
        let mut ops: Vec<OpRequest> = vec![remove_tags.into()];
        if should_start {
            ops.push(InstanceStartup::new(name.clone()).into());
            started.push(name);
        }
        jobs.push(ops);
    }
    ctx.print_line(&format!("Starting {} instance(s)", started.len()))?;
    let hint =
        "the clusters are merged; `gnt-job list --error` shows which instances did not start";
    run_quietly(ctx, jobs).await.map_err(|error| error.hint(hint))?;
    Ok(started)
}
