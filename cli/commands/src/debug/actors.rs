//! `gantry debug actors`

mod lines;
mod watch;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::show_rows_with_defaults;
use gantry_framework::options::ListArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::number::whole_number;
use gantry_model::messages::{ACTOR_ROWS_MAX, ActorTree, QueryActorTree};
use gantry_model::names::NodeName;
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use serde_json::json;

use self::lines::{COLUMNS, DEFAULT_FIELDS, arrange_as_tree, count_omitted, describe_gaps};

const _: () = assert!(ACTOR_ROWS_MAX == 5_000, "the error of --limit names this number");

/// Show the supervision tree of the cluster's actors
///
/// Each actor is shown below its supervisor, with the messages that wait in its mailbox, its
/// restarts, the message in progress, the number of its pending tasks, and its last failure. An
/// actor is idle, busy, waiting (it handles nothing else until a task ends), down (it has failed
/// and will be restarted), or stuck (it blocks its thread). `-o all` shows more fields.
///
/// All nodes are asked at once, and those that do not answer are named. No master is needed, but
/// without one, a node that is not a master candidate shows only its own actors.
///
/// Example: gantry debug actors -n node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only this node; can be repeated
    #[arg(short, long = "node", value_name = "NODE")]
    nodes: Vec<NodeName>,
    /// Show only the actors at this path and below, such as /instance/web1; * matches any segment
    #[arg(short, long, value_name = "PATH")]
    path: Option<String>,
    /// Maximum number of actors per node, most urgent first; the default is 4 to 60, depending on
    /// the number of nodes
    #[arg(long, value_name = "COUNT",
        value_parser = whole_number::<u32>(1, 5_000, "a whole number from 1 to 5000"))]
    limit: Option<u32>,
    /// Keep the most urgent actors on the screen, like top, until you press q. Without a terminal,
    /// print the tree repeatedly
    #[arg(short, long)]
    watch: bool,
    /// Time between the updates of --watch
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_duration,
        requires = "watch")]
    interval: Millis,
    #[command(flatten)]
    list: ListArgs,
}

impl Args {
    /// Whether Ctrl-C is the normal way to end the command.
    pub(crate) fn handles_interrupt(&self) -> bool {
        self.watch
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { nodes, path, limit, watch: is_live, interval, list } = args;
    if is_live && ctx.json() {
        return Err(CommandError::argument("--json prints one document, and excludes --watch"));
    }
    let typed_names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    if !typed_names.is_empty() {
        ctx.record_typed_names(Resource::Node, &typed_names);
    }
    let query = QueryActorTree { nodes, path, limit };
    if is_live {
        return watch::run(ctx, &query, interval.into(), &list).await;
    }
    let tree = ctx.client().await?.query_actor_tree(&query).await?;
    print_tree(ctx, &tree, &list)?;
    if tree.nodes.is_empty() {
        return Err(CommandError::failure("no node has answered"));
    }
    Ok(())
}

fn print_tree(
    ctx: &mut Context<'_>,
    tree: &ActorTree,
    list: &ListArgs,
) -> Result<(), CommandError> {
    // Without default fields, all are shown.
    let is_complete = ctx.json() && list.output.is_none();
    let default_fields: &[&str] = if is_complete { &[] } else { &DEFAULT_FIELDS };
    let shown = show_rows_with_defaults(ctx, COLUMNS, default_fields, &arrange_as_tree(tree), list);
    if let Some(actors) = ctx.take_document() {
        ctx.set_document(json!({
            "actors": actors,
            "omitted": count_omitted(tree),
            "unreachable": tree.unreachable,
            "local_only": tree.local_only,
        }));
    }
    shown?;
    for line in describe_gaps(tree) {
        ctx.warn(&line)?;
    }
    Ok(())
}
