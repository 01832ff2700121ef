//! Sends queries directly to one node or to all nodes.

use futures_util::future::join_all;
use gantry_client::{Client, ClientError, View};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::NodeUuid;
use gantry_model::names::NodeName;
use gantry_model::query::Resource;
use gantry_wire::ErrorChain;
use serde::Deserialize;

#[derive(Deserialize)]
struct NamedNode {
    name: NodeName,
    uuid: NodeUuid,
}

impl View for NamedNode {
    const RESOURCE: Resource = Resource::Node;
}

/// Returns the name and id of the node `name`, or of all nodes.
pub(crate) async fn resolve_nodes(
    ctx: &mut Context<'_>,
    name: Option<&str>,
) -> Result<Vec<(String, NodeUuid)>, CommandError> {
    let names: Vec<String> = name.map(str::to_owned).into_iter().collect();
    ctx.record_typed_names(Resource::Node, &names);
    let nodes: Vec<NamedNode> = ctx.client().await?.list(&names).await?;
    Ok(nodes.into_iter().map(|node| (node.name.to_string(), node.uuid)).collect())
}

/// Sends the same query to the node `name` or to all nodes, and returns each node's name and reply.
/// A named node must answer. When all nodes are queried, failures only cause a warning.
pub(crate) async fn ask_nodes<T, F>(
    ctx: &mut Context<'_>,
    name: Option<&str>,
    ask: impl Fn(Client, NodeUuid) -> F,
) -> Result<Vec<(String, T)>, CommandError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let client = ctx.client().await?;
    let queries = resolve_nodes(ctx, name).await?.into_iter().map(|(node, uuid)| {
        let answer = ask(client.clone(), uuid);
        async move { (node, answer.await) }
    });
    let mut answers = Vec::new();
    for (node, answer) in join_all(queries.collect::<Vec<_>>()).await {
        match answer {
            Ok(answer) => answers.push((node, answer)),
            Err(error) if name.is_some() => return Err(error.into()),
            Err(error) => ctx.warn(&format!("{node} does not answer: {}", ErrorChain(&error)))?,
        }
    }
    Ok(answers)
}
