//! The `gantry state import` command.

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::ImportArgs;
use gantry_framework::parse::arguments::parse_address;
use gantry_model::names::NodeName;
use serde_json::json;

use crate::installation::unit::print_start_hint;
use crate::state::{CHECK_INSTANCES_NOTE, NEW_KEY_NOTE};

/// Make this machine the first node of a cluster from a saved state
///
/// Use this command if no master candidate is left. The cluster continues from the saved state,
/// with this machine as the only voting node; everything that has changed since is lost. The
/// command refuses if the state directory belongs to a cluster already, or if the cluster still has
/// a master. All nodes that the new master can reach will obey it, so only test a backup on a
/// machine that can reach none of them.
///
/// Start the daemon afterwards. Nodes that still have their state directories reconnect
/// automatically. All other nodes need `gantry node add --readd NAME`.
///
/// Example: gantry state import --cluster-key /backup/cluster.key /backup/cluster.gantry-state
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Copy of the file cluster.key, to decrypt the cluster's secrets
    #[arg(long, value_name = "FILE")]
    cluster_key: PathBuf,
    /// Name of this node in the cluster; the default is the host name
    #[arg(long, value_name = "NAME")]
    node_name: Option<NodeName>,
    /// Address at which the other nodes reach this one; the default is the node's old address
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<String>,
    /// File written by `gantry state export`
    file: PathBuf,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { cluster_key, node_name, address, file } = args;
    let state_dir = ctx.state_dir();
    let machine = ctx.machine.clone();
    let request =
        ImportArgs { state_dir: state_dir.clone(), file, cluster_key, node_name, address };
    let imported = machine.import_state(request).await?;
    ctx.set_document(json!({
        "cluster_name": imported.cluster_name,
        "node_name": imported.node_name,
        "address": imported.address,
        "other_nodes": imported.other_nodes,
    }));
    ctx.print_line(&format!(
        "This machine is now node {} of cluster {}, and its only voting node",
        imported.node_name, imported.cluster_name
    ))?;
    print_start_hint(ctx, &state_dir)?;
    ctx.print_line(CHECK_INSTANCES_NOTE)?;
    ctx.print_line(NEW_KEY_NOTE)?;
    if !imported.other_nodes.is_empty() {
        let names: Vec<&str> = imported.other_nodes.iter().map(NodeName::as_str).collect();
        ctx.print_line(&format!(
            "Other nodes: {}. Those that do not reconnect automatically need \
             `gantry node add --readd NAME`.",
            names.join(", ")
        ))?;
        ctx.warn(
            "Warning: if these nodes still run the cluster, this state replaces theirs as soon as \
             they reach this daemon, and all changes since the export are lost.",
        )?;
        ctx.print_line(super::MORE_CANDIDATES_NOTE)?;
    }
    Ok(())
}
