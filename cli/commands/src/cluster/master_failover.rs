//! `gantry cluster master-failover`

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_model::names::NodeName;
use gantry_model::query::Resource;
use serde_json::json;

/// Make another node the master
///
/// The current master hands over, and running jobs continue on the new one. Run the command on the
/// node that is to become the master, or name that node with --to. If the master has failed, no
/// command is necessary: the candidates elect another one within seconds, as long as a majority of
/// the voting nodes is up.
///
/// Example: gantry cluster master-failover --to node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node that is to become the master; the default is the node on which the command runs
    #[arg(long, value_name = "NODE")]
    to: Option<NodeName>,
    /// Refused: without a majority, Gantry cannot tell whether there is another master
    #[arg(long)]
    no_voting: bool,
    /// Ignored: the command never asks
    #[arg(long, visible_alias = "ya-rly")]
    yes_do_it: bool,
    /// Ignored: offline nodes never vote
    #[arg(long, value_name = "yes|no")]
    ignore_offline_nodes: Option<String>,
}

const NO_VOTING: &str = "--no-voting is refused: a master without a majority could lose \
    acknowledged jobs, or run guests twice";

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.no_voting {
        let hint = "start more of the voting nodes: as soon as a majority is up, they elect a \
                    master automatically";
        return Err(CommandError::argument(NO_VOTING).hint(hint));
    }
    let client = ctx.client().await?;
    let old = client.query_cluster().await?.master;
    let is_named = args.to.is_some();
    let name = target_node(ctx, args.to)?;
    ctx.record_typed_names(Resource::Node, &[name.to_string()]);
    let node = client.find_node_uuid(name.as_str()).await?;
    if node == old.uuid {
        let advice = if is_named {
            ""
        } else {
            "This commands must be run on the node where you want the new master to be. "
        };
        let text = format!("{advice}{} is already the master", old.name);
        let error = CommandError::new(CommandErrorKind::Failed, Failure::Message(text));
        return Err(error.hint("name another node with --to"));
    }
    client.fail_over_master(node).await?;
    let new = client.query_cluster().await?.master.name;
    ctx.set_document(json!({"master": new, "old_master": old.name}));
    if ctx.json() { Ok(()) } else { ctx.print_line(&format!("{new} is now the master.")) }
}

/// Returns the node given with `--to`, or else the local node.
fn target_node(ctx: &Context<'_>, to: Option<NodeName>) -> Result<NodeName, CommandError> {
    if let Some(name) = to {
        return Ok(name);
    }
    let error = |text| CommandError::argument(text).hint("name the new master with --to");
    if ctx.globals.endpoint.is_some() {
        return Err(error("--endpoint names a daemon to ask, not the new master"));
    }
    let local_node = ctx.machine.node_name(&ctx.state_dir());
    local_node.ok_or_else(|| error("this machine is not a node of the cluster"))
}
