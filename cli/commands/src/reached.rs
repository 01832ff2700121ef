//! The nodes that a command is sent to, and how their outputs are shown.

use std::collections::BTreeSet;

use gantry_model::ids::NodeUuid;
use gantry_model::names::{GroupName, NodeName};
use gantry_model::query::Resource;

use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::records::{Record, records};

/// A node that is not marked offline.
pub(crate) struct Reached {
    pub(crate) uuid: NodeUuid,
    pub(crate) name: NodeName,
}

/// Which nodes.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NodesArgs {
    /// Only this node; can be repeated
    #[arg(short, long = "node", value_name = "NODE")]
    pub(crate) nodes: Vec<NodeName>,
    /// Only the nodes of this group
    #[arg(short = 'g', long, value_name = "GROUP")]
    pub(crate) node_group: Option<GroupName>,
}

impl NodesArgs {
    /// The master comes last, as in Ganeti. Says which nodes are left out.
    pub(crate) async fn find(&self, ctx: &mut Context<'_>) -> Result<Vec<Reached>, CommandError> {
        let client = ctx.client().await?;
        let mut group = None;
        if let Some(name) = &self.node_group {
            let table = client.query(Resource::Group, &["name"], &[name.to_string()]).await?;
            group = records(&table).next().map(|row| row.text("name"));
        }
        let names: Vec<String> = self.nodes.iter().map(ToString::to_string).collect();
        ctx.typed(Resource::Node, &names);
        let fields = ["name", "uuid", "offline", "master", "group"];
        let table = client.query(Resource::Node, &fields, &names).await?;
        let is_meant = |row: &Record<'_>| group.as_ref().is_none_or(|it| row.text("group") == *it);
        let (offline, mut online): (Vec<_>, Vec<_>) =
            records(&table).filter(is_meant).partition(|row| row.flag("offline") == Some(true));
        if !offline.is_empty() {
            let names: Vec<String> = offline.iter().map(|row| row.text("name")).collect();
            ctx.warn(&format!("Note: skipping offline node(s): {}", names.join(", ")))?;
        }
        let mut seen = BTreeSet::new();
        online.retain(|row| seen.insert(row.text("uuid")));
        online.sort_by_key(|row| row.flag("master"));
        let reached = |row: &Record<'_>| {
            let name = NodeName::new(&row.text("name")).ok()?;
            Some(Reached { uuid: row.text("uuid").parse().ok()?, name })
        };
        match online.iter().filter_map(reached).collect::<Vec<_>>() {
            all if all.is_empty() => Err(CommandError::argument("no online node is selected")),
            all => Ok(all),
        }
    }
}

/// The line between the outputs of two nodes.
pub(crate) const RULE: &str = "------------------------------------------------";

/// Prints what a program said on a node; `prefixed` puts the node's name before each line.
pub(crate) fn show_output(
    ctx: &mut Context<'_>,
    node: &NodeName,
    output: &str,
    prefixed: bool,
) -> Result<(), CommandError> {
    let prefix = if prefixed { format!("{node}: ") } else { String::new() };
    if !prefixed {
        ctx.say(&format!("node: {node}"))?;
    }
    output.lines().try_for_each(|line| ctx.say(&format!("{prefix}{line}")))
}

/// Fails if there are nodes for which an error has been printed.
pub(crate) fn all_done(failed: &[impl ToString], what: &str) -> Result<(), CommandError> {
    if failed.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = failed.iter().map(ToString::to_string).collect();
    let text = format!("Failure: {what} {}", names.join(", "));
    Err(CommandError::new(CommandErrorKind::Failed, Failure::Sentence(text)))
}

/// Why a node did not do what it was asked.
pub(crate) fn why_not(error: &gantry_client::ClientError) -> String {
    match error {
        gantry_client::ClientError::Ask { source, .. } => source.reason(),
        _ => error.fault().map_or_else(|| error.to_string(), |fault| fault.one_line()),
    }
}
