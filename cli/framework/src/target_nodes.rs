//! Selects the nodes that a command is sent to, and prints their output.

use std::collections::BTreeSet;

use gantry_client::views::NodeView;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{GroupName, NodeName};
use gantry_model::query::{DisplayedRole, Resource};

use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};

/// A selected node. It is never marked offline.
pub struct TargetNode {
    pub uuid: NodeUuid,
    pub name: NodeName,
}

/// Options that select the nodes to act on.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct NodesArgs {
    /// Only this node; can be repeated
    #[arg(short, long = "node", value_name = "NODE")]
    pub nodes: Vec<NodeName>,
    /// Only the nodes of this group
    #[arg(short = 'g', long, value_name = "GROUP")]
    pub node_group: Option<GroupName>,
}

impl NodesArgs {
    /// Returns the selected online nodes with the master last, as in Ganeti. Warns about offline
    /// nodes.
    pub async fn resolve(&self, ctx: &mut Context<'_>) -> Result<Vec<TargetNode>, CommandError> {
        let client = ctx.client().await?;
        let mut group = None;
        if let Some(name) = &self.node_group {
            let typed = [name.to_string()];
            group = client.list_column::<GroupName>(Resource::Group, "name", &typed).await?.pop();
        }
        let names: Vec<String> = self.nodes.iter().map(ToString::to_string).collect();
        ctx.record_typed_names(Resource::Node, &names);
        let mut nodes: Vec<NodeView> = client.list(&names).await?;
        if let Some(group) = &group {
            nodes.retain(|node| node.group == *group);
        }
        let offline: Vec<&str> =
            nodes.iter().filter(|node| node.offline).map(|node| node.name.as_str()).collect();
        if !offline.is_empty() {
            ctx.warn(&format!("Note: skipping offline node(s): {}", offline.join(", ")))?;
        }
        let mut seen = BTreeSet::new();
        nodes.retain(|node| !node.offline && seen.insert(node.uuid));
        if nodes.is_empty() {
            return Err(CommandError::argument("no online node is selected"));
        }
        nodes.sort_by_key(|node| node.role == DisplayedRole::Master);
        Ok(nodes.into_iter().map(|node| TargetNode { uuid: node.uuid, name: node.name }).collect())
    }
}

/// The line between the outputs of two nodes.
pub const NODE_SEPARATOR: &str = "------------------------------------------------";

/// Prints a program's output from a node. `prefixed` puts the node's name before each line.
pub fn show_output(
    ctx: &mut Context<'_>,
    node: &NodeName,
    output: &str,
    prefixed: bool,
) -> Result<(), CommandError> {
    let prefix = if prefixed { format!("{node}: ") } else { String::new() };
    if !prefixed {
        ctx.print_line(&format!("node: {node}"))?;
    }
    for line in output.lines() {
        ctx.print_line(&format!("{prefix}{line}"))?;
    }
    Ok(())
}

/// Fails with `message` followed by the names of the `failed` nodes, unless there are none.
pub fn fail_if_any(failed: &[impl ToString], message: &str) -> Result<(), CommandError> {
    if failed.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = failed.iter().map(ToString::to_string).collect();
    let text = format!("Failure: {message} {}", names.join(", "));
    Err(CommandError::new(CommandErrorKind::Failed, Failure::Message(text)))
}

/// A one-line description of why a request to a node failed.
pub fn failure_reason(error: &gantry_client::ClientError) -> String {
    match error {
        gantry_client::ClientError::Ask { source, .. } => source.reason(),
        _ => error.fault().map_or_else(|| error.to_string(), |fault| fault.one_line()),
    }
}
