//! `gantry placement hinfo`, also installed as `hinfo`: prints cluster statistics.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::cluster::{Cluster, Layout, PrepareOptions};
use gantry_placement::index::{GroupIdx, NodeIdx};
use gantry_placement::numbers::format_fixed;
use gantry_placement::score::{Balance, METRICS};
use gantry_placement::text::DuplicateNames;
use serde_json::{Map, Value, json};

use super::arguments::VerbosityArgs;
use super::monitoring::MonitoringArgs;
use super::source::{SourceArgs, build_cluster};
use super::tables::{format_columns, format_metrics, show_instances, show_nodes};
use crate::output::{print_line, print_text, reject_arguments};

/// Show how well a cluster is balanced
///
/// Prints the components of the cluster's score, and with -v also those of each group.
///
/// Example: gantry placement hinfo -t cluster.data -p
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[arg(hide = true, help = "Not accepted")]
    arguments: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Show the nodes, with these fields; with + in front, they are added to the default fields
    #[arg(
        short = 'p', long, value_name = "FIELD,...",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    print_nodes: Option<String>,
    /// Show the instances
    #[arg(long)]
    print_instances: bool,
    /// Treat this node as offline; can be repeated
    #[arg(short = 'O', long, value_name = "NODE")]
    offline: Vec<String>,
    /// Ignore the load of instances
    #[arg(long)]
    ignore_dynu: bool,
    #[command(flatten)]
    monitoring: MonitoringArgs,
    #[command(flatten)]
    verbosity: VerbosityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    reject_arguments(&args.arguments)?;
    let verbosity = args.verbosity.level();
    let description = args.source.load_description(ctx, &[], DuplicateNames::Allow).await?;
    let mut preparation = PrepareOptions {
        offline: args.offline.clone(),
        ignore_utilisation: args.ignore_dynu,
        kvm_node_memory_mib: args.source.kvm_node_memory_mib(),
        ..PrepareOptions::default()
    };
    args.monitoring.apply_to(ctx, &description, &mut preparation).await?;
    let cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    let layout = args.source.layout(&cluster);
    print_sizes(ctx, &cluster, verbosity)?;
    print_split_instances(ctx, &cluster, verbosity)?;
    print_groups(ctx, &cluster, &layout, verbosity)?;
    let instances: Vec<_> = cluster.instances().collect();
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    show_instances(ctx, args.print_instances, "Instances", &cluster, &layout, &instances)?;
    show_nodes(ctx, args.print_nodes.as_deref(), "Cluster", &cluster, &layout, &nodes)?;
    let balance = Balance::new(&cluster, &layout, &nodes);
    ctx.set_document(to_json(&cluster, &layout, &balance));
    let score = format_fixed(balance.score(), 8);
    print_text(
        ctx,
        &format!("Cluster coefficients:\n{}Cluster score: {score}\n", format_metrics(&balance)),
    )
}

fn to_json(cluster: &Cluster, layout: &Layout, balance: &Balance) -> Value {
    let metrics = METRICS.iter().zip(balance.metrics());
    let metrics: Map<String, Value> =
        metrics.map(|(metric, value)| (metric.name.to_owned(), json!(value))).collect();
    let groups = cluster.description.groups.iter().zip(0..);
    let groups = groups.map(|(group, index)| {
        let nodes = cluster.nodes_of(GroupIdx(index));
        let score = Balance::new(cluster, layout, &nodes).score();
        json!({"name": group.name, "nodes": nodes.len(), "score": score})
    });
    let node = |node: NodeIdx| {
        let capacity = cluster.capacity(node);
        let load = layout.load(node);
        json!({
            "name": cluster.description.node(node).name,
            "offline": capacity.is_offline,
            "instances": load.n_primaries,
            "copies": load.n_secondaries,
            "free_memory_mib": load.unallocated_memory_mib(capacity),
            "reserved_memory_mib": load.reserved_memory_mib,
            "free_disk_mib": load.real.free_disk_mib,
            "vcpus": load.real.n_vcpus,
            "fails_n1": load.fails_n1,
        })
    };
    json!({
        "score": balance.score(),
        "metrics": metrics,
        "groups": groups.collect::<Vec<Value>>(),
        "nodes": cluster.nodes().map(node).collect::<Vec<Value>>(),
    })
}

fn print_sizes(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    verbosity: i32,
) -> Result<(), CommandError> {
    let description = &cluster.description;
    print_line(ctx, &format!("Loaded cluster tags: {}", description.tags.join(",")))?;
    if description.instances.is_empty() && verbosity > 1 {
        print_line(ctx, "Cluster is empty.")?;
    }
    let plural = |n: usize, noun: &str| match n {
        1 => format!("1 {noun}"),
        _ => format!("{n} {noun}s"),
    };
    print_line(
        ctx,
        &format!(
            "Loaded {}, {}, {}",
            plural(description.nodes.len(), "node"),
            plural(description.instances.len(), "instance"),
            plural(description.groups.len(), "node group"),
        ),
    )?;
    let suffix = cluster.common_suffix();
    if !suffix.is_empty() && verbosity > 2 {
        print_line(ctx, &format!("Note: Stripping common suffix of '{suffix}' from names"))?;
    }
    Ok(())
}

fn print_split_instances(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    verbosity: i32,
) -> Result<(), CommandError> {
    let split: Vec<_> = cluster.split_instances().collect();
    match split.as_slice() {
        [] if verbosity > 1 => print_line(ctx, "No split instances found"),
        [] => Ok(()),
        split => {
            print_line(ctx, "Found instances belonging to multiple node groups:")?;
            for &instance in split {
                ctx.warn(&format!("  {}", cluster.description.instance(instance).name))?;
            }
            Ok(())
        }
    }
}

fn print_groups(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    layout: &Layout,
    verbosity: i32,
) -> Result<(), CommandError> {
    let mut rows = Vec::new();
    let mut all_happy = true;
    for (index, group) in cluster.description.groups.iter().enumerate() {
        let nodes = cluster.nodes_of(GroupIdx::new(index));
        if nodes.is_empty() {
            continue;
        }
        let (bad_nodes, bad_instances) = cluster.find_n1_failures(layout, &nodes);
        let primaries = cluster.description.instances.iter().map(|instance| instance.primary);
        let n_instances = primaries.filter(|primary| nodes.contains(primary)).count();
        let is_happy = bad_nodes.is_empty();
        all_happy &= is_happy;
        rows.push(vec![
            group.name.clone(),
            nodes.len().to_string(),
            n_instances.to_string(),
            bad_nodes.len().to_string(),
            bad_instances.len().to_string(),
            if is_happy { "True" } else { "False" }.to_owned(),
            format_fixed(Balance::new(cluster, layout, &nodes).score(), 8),
        ]);
    }
    if verbosity > 1 {
        let columns = [
            ("Group", false),
            ("Nodes", true),
            ("Instances", true),
            ("Bad_Nodes", true),
            ("Bad_Instances", true),
            ("N+1", false),
            ("Score", true),
        ];
        print_text(
            ctx,
            &format!("Node group information:\n{}", format_columns("  ", &columns, &rows)),
        )?;
    }
    print_line(ctx, &format!("Cluster is N+1 {}", if all_happy { "happy" } else { "unhappy" }))
}
