//! `gantry placement hroller`, also installed as `hroller`: plans rolling reboots.

use std::path::PathBuf;

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::cluster::{Cluster, Layout, PrepareOptions};
use gantry_placement::index::{GroupIdx, NodeIdx};
use gantry_placement::reboot::{
    Colouring, EvacuationScope, NonRedundantMoves, RebootGroups, RebootGroupsError,
    build_reboot_graph, find_reboot_groups,
};
use gantry_placement::text::DuplicateNames;
use serde_json::json;

use super::arguments::VerbosityArgs;
use super::source::{SourceArgs, build_cluster};
use crate::dump::save;
use crate::output::{error, print_line, reject_arguments};

/// Find out which nodes can be rebooted at the same time
///
/// Each line lists nodes that can be rebooted together; the master comes last. Their guests are
/// migrated away first. Instances without a copy on another node must fit elsewhere.
///
/// Example: gantry placement hroller -t cluster.data
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[arg(hide = true, help = "Not accepted")]
    arguments: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Only use the nodes of this group (name or UUID)
    #[arg(short = 'G', long, value_name = "GROUP")]
    group: Option<String>,
    /// Only use nodes with one of these tags
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    node_tags: Option<Vec<String>>,
    /// Treat this node as offline; can be repeated
    #[arg(short = 'O', long, value_name = "NODE")]
    offline: Vec<String>,
    /// Stop all guests for the reboot instead of migrating them
    #[arg(long)]
    offline_maintenance: bool,
    /// Also move the secondary copies of instances off the nodes
    #[arg(long)]
    full_evacuation: bool,
    /// Skip nodes with instances that no other node can run
    #[arg(long)]
    skip_non_redundant: bool,
    /// Leave instances that no other node can run where they are; they are down during the reboot
    #[arg(long)]
    ignore_non_redundant: bool,
    /// Continue without a master node
    #[arg(short, long)]
    force: bool,
    /// Print only the first group, one node per line
    #[arg(long)]
    one_step_only: bool,
    /// Also print where the instances must move
    #[arg(long)]
    print_moves: bool,
    /// Do not print the title line
    #[arg(long)]
    no_headers: bool,
    /// Save the cluster to FILE.original
    #[arg(short = 'S', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    save: Option<PathBuf>,
    #[command(flatten)]
    verbosity: VerbosityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    reject_arguments(&args.arguments)?;
    let verbosity = args.verbosity.level();
    let description = args.source.load_description(ctx, &[], DuplicateNames::Allow).await?;
    let preparation = PrepareOptions {
        offline: args.offline.clone(),
        kvm_node_memory_mib: args.source.kvm_node_memory_mib(),
        ..PrepareOptions::default()
    };
    let cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    check_master(ctx, &cluster, args.force)?;
    let layout = args.source.layout(&cluster);
    save(ctx, args.save.as_deref(), "original", "before hroller run", &cluster.description)?;
    let nodes = choose_nodes(&args, &cluster, &layout)?;
    let graph = build_reboot_graph(&cluster, &layout, &nodes, args.offline_maintenance)
        .ok_or_else(|| error("Cannot create node graph"))?;
    let non_redundant = match (args.ignore_non_redundant, args.offline_maintenance) {
        (false, _) => NonRedundantMoves::All,
        (true, false) => NonRedundantMoves::Shared,
        (true, true) => NonRedundantMoves::None,
    };
    let leave = EvacuationScope { non_redundant, secondaries: args.full_evacuation };
    let groups = find_reboot_groups(&cluster, &layout, &graph, leave).map_err(planning_error)?;
    if verbosity > 1 {
        print_line(ctx, &format_colourings(&groups.colourings))?;
    }
    if args.source.is_local() {
        let voters = ctx.client().await?.query_cluster().await?.raft_members.voters;
        for group in &groups.groups {
            let names =
                group.nodes.iter().map(|&node| cluster.description.node(node).name.as_str());
            if let Some(warning) = quorum_warning(names, &voters) {
                ctx.warn(&warning)?;
            }
        }
    }
    print(ctx, &args, &cluster, groups)
}

/// Warns if rebooting `group` loses the Raft quorum, which Ganeti's grouping rules do not consider.
fn quorum_warning<'a>(group: impl Iterator<Item = &'a str>, voters: &[String]) -> Option<String> {
    let down: Vec<&str> = group.filter(|name| voters.iter().any(|voter| voter == name)).collect();
    (down.len() > 1 && 2 * down.len() >= voters.len()).then(|| {
        format!(
            "Warning: the cluster has no master while {} are down together; reboot these voting \
             nodes one after the other.",
            down.join(" and ")
        )
    })
}

fn planning_error(reason: RebootGroupsError) -> CommandError {
    match reason {
        RebootGroupsError::NonRedundant => error(reason).hint(
            "--ignore-non-redundant lets such instances stay, --skip-non-redundant leaves out \
             their nodes",
        ),
        RebootGroupsError::Shared
        | RebootGroupsError::Migration
        | RebootGroupsError::Secondaries => error(reason),
    }
}

fn check_master(ctx: &mut Context<'_>, cluster: &Cluster, force: bool) -> Result<(), CommandError> {
    let masters = cluster.description.nodes.iter().filter(|node| node.is_master);
    let masters: Vec<&str> = masters.map(|node| node.name.as_str()).collect();
    let no_master = "No master node found (maybe not supported by backend).";
    match masters.as_slice() {
        [] if force => ctx.warn(&format!("Warning: {no_master}")),
        [] => Err(error(no_master).hint("use --force to continue without one")),
        [_] => Ok(()),
        several => Err(error(format_args!("Found more than one master node: {several:?}"))),
    }
}

fn choose_nodes(
    args: &Args,
    cluster: &Cluster,
    layout: &Layout,
) -> Result<Vec<NodeIdx>, CommandError> {
    let group: Option<GroupIdx> = match &args.group {
        None => None,
        Some(name) => {
            let group = cluster.description.find_group(name);
            Some(group.ok_or_else(|| error("Cannot find target group."))?)
        }
    };
    let is_selected = |&node: &NodeIdx| {
        let is_redundant = |instance| {
            cluster.demand(instance).has_secondary || cluster.is_externally_mirrored(instance)
        };
        let tags = &cluster.description.node(node).tags;
        !cluster.capacity(node).is_offline
            && (!args.skip_non_redundant || layout.primaries(node).all(is_redundant))
            && args
                .node_tags
                .as_ref()
                .is_none_or(|selected_tags| selected_tags.iter().any(|tag| tags.contains(tag)))
            && group.is_none_or(|group| cluster.capacity(node).group == group)
    };
    Ok(cluster.nodes().filter(is_selected).collect())
}

/// Summarises the result of each colouring heuristic, the best first.
fn format_colourings(colourings: &[Colouring]) -> String {
    let mut colourings: Vec<&Colouring> = colourings.iter().collect();
    // The list is reversed below, so the last of equal results is printed first.
    colourings.sort_by_key(|colouring| std::cmp::Reverse(colouring.groups.len()));
    let mut text = String::new();
    let mut previous = None;
    for Colouring { name, groups } in colourings.into_iter().rev() {
        let sizes: Vec<String> = groups.iter().map(|group| group.len().to_string()).collect();
        let n = groups.len();
        text.push_str(match previous {
            None => "",
            Some(previous) if previous == n => " TIE ",
            Some(_) => " LOOSE ",
        });
        text.push_str(&format!("{name}: {n} ({})", sizes.join(",")));
        previous = Some(n);
    }
    text
}

fn print(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &Cluster,
    RebootGroups { mut groups, .. }: RebootGroups,
) -> Result<(), CommandError> {
    let title = if args.one_step_only { "'First Reboot Group'" } else { "'Node Reboot Groups'" };
    if args.one_step_only {
        groups.truncate(1);
    }
    if !args.no_headers {
        print_line(ctx, title)?;
    }
    let node = |node: NodeIdx| cluster.description.node(node).name.as_str();
    let mut document = Vec::new();
    for group in &groups {
        let names: Vec<&str> = group.nodes.iter().map(|&idx| node(idx)).collect();
        print_line(ctx, &names.join(if args.one_step_only { "\n" } else { "," }))?;
        let mut moves = Vec::new();
        if args.print_moves {
            for &(instance, location) in &group.moves {
                let name = &cluster.description.instance(instance).name;
                let nodes: Vec<&str> = location.nodes().map(node).collect();
                print_line(ctx, &format!("  {name} {}", nodes.join(" ")))?;
                moves.push(json!({"instance": name, "nodes": nodes}));
            }
        }
        document.push(json!({"nodes": names, "moves": moves}));
    }
    ctx.set_document(json!({"groups": document}));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_that_breaks_the_quorum_gets_a_warning() {
        let voters = ["a", "b", "c", "d", "e"].map(String::from);
        let warns =
            |n_voters| quorum_warning(["a", "b", "x"].into_iter(), &voters[..n_voters]).is_some();
        assert_eq!([1, 3, 5].map(warns), [false, true, false]);
    }
}
