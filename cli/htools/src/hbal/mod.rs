//! `gantry placement hbal`, also installed as `hbal`: the cluster balancer.

mod algorithm;
mod exec;
mod plain;
mod proposal;
mod report;

use std::path::PathBuf;
use std::sync::Arc;

use clap::{ValueEnum as _, ValueHint};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::Priority;
use gantry_placement::balance::BalanceOptions;
use gantry_placement::cluster::{Cluster, Layout, PrepareOptions};
use gantry_placement::index::{GroupIdx, InstanceIdx, NodeIdx};
use gantry_placement::numbers::{format_fixed, format_general};
use gantry_placement::score::{Balance, unavoidable_n1_score};
use gantry_placement::text::DuplicateNames;
use serde_json::json;

use self::algorithm::AlgorithmArgs;
pub use self::plain::{BalanceArgs, balance_cluster};
pub use self::proposal::propose_moves;
use self::report::{MoveFormatter, print_solution};
use super::arguments::{LimitArgs, MoveArgs, StopArgs, UtilisationArgs, VerbosityArgs};
use super::monitoring::MonitoringArgs;
use super::source::{SourceArgs, build_cluster};
use super::tables::{format_metrics, show_instances, show_nodes};
use crate::dump::save;
use crate::output::{error, print_line, print_text, reject_arguments};

/// Balance the instances of a group across its nodes
///
/// Prints the moves that lower the score of the group, and the score after each. With -C, it also
/// prints the commands for them, in sets that can run at the same time.
///
/// The moves reach a balance at least as good as Ganeti's, while copying as little as possible.
/// --algorithm=hbal prints exactly the same moves as Ganeti's hbal.
///
/// Example: gantry placement hbal -t cluster.data -C
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[arg(hide = true, help = "Not accepted")]
    arguments: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Node group to balance (name or UUID); required if there is more than one
    #[arg(short = 'G', long, value_name = "GROUP")]
    group: Option<String>,
    /// Show the nodes before and after, with these fields; with + in front, they are added to the
    /// default fields
    #[arg(
        short = 'p', long, value_name = "FIELD,...",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    print_nodes: Option<String>,
    /// Show the instances before and after
    #[arg(long)]
    print_instances: bool,
    /// Print the commands for the moves, or write them to a file as a script
    #[arg(
        short = 'C', long, value_name = "FILE", value_hint = ValueHint::FilePath,
        num_args = 0..=1, require_equals = true, default_missing_value = "-"
    )]
    print_commands: Option<PathBuf>,
    /// Save the cluster to FILE.original and FILE.balanced
    #[arg(short = 'S', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    save: Option<PathBuf>,
    /// Draw the nodes before and after, and the moves, to this SVG file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    svg: Option<PathBuf>,
    #[command(flatten)]
    verbosity: VerbosityArgs,
    #[command(flatten)]
    enough: StopArgs,
    #[command(flatten)]
    moves: MoveArgs,
    /// Only migrate guests away from offline nodes
    #[arg(long)]
    restricted_migration: bool,
    #[command(flatten)]
    algorithm: AlgorithmArgs,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    uses: UtilisationArgs,
    #[command(flatten)]
    monitoring: MonitoringArgs,
    /// Carry out the moves, as a workflow that continues after Ctrl-C
    #[arg(short = 'X', long)]
    exec: bool,
    /// Print or carry out only the first set of jobs
    #[arg(long)]
    first_job_group: bool,
    /// Priority of the jobs
    #[arg(long, value_name = "PRIORITY", value_parser = parse_priority)]
    priority: Option<Priority>,
}

#[derive(Debug, thiserror::Error)]
#[error("Unknown priority '{name}'")]
struct UnknownPriority {
    name: String,
}

fn parse_priority(text: &str) -> Result<Priority, UnknownPriority> {
    Priority::from_str(text, false).map_err(|_| UnknownPriority { name: text.to_owned() })
}

/// The node group to balance.
struct SelectedGroup {
    name: String,
    nodes: Vec<NodeIdx>,
    instances: Vec<InstanceIdx>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    reject_arguments(&args.arguments)?;
    exec::check_source(&args)?;
    let verbosity = args.verbosity.level();
    let description = args.source.load_description(ctx, &[], DuplicateNames::Reject).await?;
    let mut preparation = PrepareOptions {
        kvm_node_memory_mib: args.source.kvm_node_memory_mib(),
        ..PrepareOptions::default()
    };
    args.moves.apply_to(&mut preparation);
    args.uses.apply_to(&mut preparation)?;
    args.monitoring.apply_to(ctx, &description, &mut preparation).await?;
    let original = args.save.is_some().then(|| (description.clone(), preparation.clone()));
    args.limits.apply_to(&mut preparation);
    let cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    let layout = args.source.layout(&cluster);
    if verbosity > 1 {
        print_line(ctx, &format!("Loaded cluster tags: {}", cluster.description.tags.join(",")))?;
    }
    if cluster.instances().len() == 0 {
        ctx.set_document(json!({"moves": []}));
        return print_line(ctx, "Cluster is empty, exiting.");
    }
    print_input_summary(ctx, &cluster, verbosity)?;
    if args.source.is_local() {
        print_pinned_count(ctx, &cluster)?;
    }
    if let Some((description, preparation)) = original {
        let as_read = Cluster::new(description, &preparation).map_err(error)?.description;
        save(ctx, args.save.as_deref(), "original", "before balancing", &as_read)?;
    }
    let group = choose_group(ctx, &cluster, args.group.as_deref())?;
    let options = args.moves.balance_options(&args.enough, args.restricted_migration);
    check_group(ctx, &cluster, &layout, &group, &options, verbosity)?;
    balance(ctx, &args, Arc::new(cluster), layout, &group, &options).await
}

fn print_input_summary(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    verbosity: i32,
) -> Result<(), CommandError> {
    let description = &cluster.description;
    if verbosity > 1 {
        let split: Vec<&str> = cluster
            .split_instances()
            .map(|instance| description.instance(instance).name.as_str())
            .collect();
        if !split.is_empty() {
            ctx.warn("Found instances belonging to multiple node groups:")?;
            for name in split {
                ctx.warn(&format!("  {name}"))?;
            }
            ctx.warn("These instances will not be moved.")?;
        }
    }
    let n_nodes = description.nodes.len();
    let n_instances = description.instances.len();
    print_line(ctx, &format!("Loaded {n_nodes} nodes, {n_instances} instances"))?;
    let suffix = cluster.common_suffix();
    if !suffix.is_empty() && verbosity > 1 {
        print_line(ctx, &format!("Note: Stripping common suffix of '{suffix}' from names"))?;
    }
    Ok(())
}

fn print_pinned_count(ctx: &mut Context<'_>, cluster: &Cluster) -> Result<(), CommandError> {
    match cluster.description.instances.iter().filter(|instance| instance.is_pinned).count() {
        0 => Ok(()),
        n => {
            let reason = "they cannot migrate while they run, or their nodes do not answer";
            print_line(ctx, &format!("Instances that stay where they are: {n} ({reason})."))
        }
    }
}

fn choose_group(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    requested: Option<&str>,
) -> Result<SelectedGroup, CommandError> {
    let groups = &cluster.description.groups;
    let selected = match requested {
        Some(name) => {
            let Some(group) = cluster.description.find_group(name) else {
                ctx.warn(&format!("Node group {name} not found. Node group list is:"))?;
                for group in groups {
                    ctx.warn(&format!("  {}", group.name))?;
                }
                return Err(error("Aborting."));
            };
            group
        }
        None => {
            let with_nodes = (0..groups.len()).map(GroupIdx::new);
            let with_nodes: Vec<GroupIdx> =
                with_nodes.filter(|&group| !cluster.nodes_of(group).is_empty()).collect();
            match with_nodes.as_slice() {
                [] => return Err(error("No groups found by splitCluster?!")),
                &[group] => group,
                several => {
                    ctx.warn("Found multiple node groups:")?;
                    for group in several {
                        ctx.warn(&format!("  {}", groups[group.index()].name))?;
                    }
                    return Err(error("Aborting.").hint("name one of them with -G"));
                }
            }
        }
    };
    let is_in_group = |instance: &InstanceIdx| {
        let primary = cluster.description.instance(*instance).primary;
        cluster.capacity(primary).group == selected
    };
    Ok(SelectedGroup {
        name: groups[selected.index()].name.clone(),
        nodes: cluster.nodes_of(selected),
        instances: cluster.instances().filter(is_in_group).collect(),
    })
}

fn check_group(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    layout: &Layout,
    group: &SelectedGroup,
    options: &BalanceOptions,
    verbosity: i32,
) -> Result<(), CommandError> {
    let n_nodes = group.nodes.len();
    let n_instances = group.instances.len();
    print_line(ctx, &format!("Group size {n_nodes} nodes, {n_instances} instances"))?;
    print_line(ctx, &format!("Selected node group: {}", group.name))?;
    let (bad_nodes, bad_instances) = cluster.find_n1_failures(layout, &group.nodes);
    if verbosity >= 1 {
        let n_nodes = bad_nodes.len();
        let n_instances = bad_instances.len();
        print_line(
            ctx,
            &format!("Initial check done: {n_nodes} bad nodes, {n_instances} bad instances."),
        )?;
    }
    if !bad_nodes.is_empty() {
        print_line(
            ctx,
            "Cluster is not N+1 happy, continuing but no guarantee that the cluster will end N+1 \
             happy.",
        )?;
    }
    let violates =
        |node: &&NodeIdx| !bad_nodes.contains(node) && cluster.exceeds_policy(layout, **node);
    let n_violating = group.nodes.iter().filter(violates).count();
    if n_violating > 0 {
        print_line(ctx, &format!("The cluster contains {n_violating} policy-violating nodes."))?;
        print_line(
            ctx,
            if options.ignore_soft_errors {
                "Continuing, ignoring soft errors."
            } else {
                "Continuing, but the set of moves might be too restricted; consider using the \
                 --ignore-soft-errors option."
            },
        )?;
    }
    Ok(())
}

/// The layout and score of the group before any move.
struct InitialState {
    layout: Layout,
    score: f64,
}

async fn balance(
    ctx: &mut Context<'_>,
    args: &Args,
    mut cluster: Arc<Cluster>,
    layout: Layout,
    group: &SelectedGroup,
    options: &BalanceOptions,
) -> Result<(), CommandError> {
    let SelectedGroup { nodes, instances, .. } = group;
    show_instances(ctx, args.print_instances, "Initial", &cluster, &layout, instances)?;
    let fields = args.print_nodes.as_deref();
    show_nodes(ctx, fields, "Initial cluster", &cluster, &layout, nodes)?;
    let balance = Balance::new(&cluster, &layout, nodes);
    let score = balance.score();
    let optimum = unavoidable_n1_score(&cluster, &layout, nodes);
    if args.verbosity.level() > 2 {
        let metrics = format_metrics(&balance);
        print_text(
            ctx,
            &format!("Initial coefficients: overall {}\n{metrics}", format_fixed(score, 8)),
        )?;
    } else {
        print_line(ctx, &format!("Initial score: {}", format_fixed(score, 8)))?;
    }
    if score - optimum < options.optimum_tolerance && !layout.has_split_rule(&cluster) {
        ctx.set_document(json!({"initial_score": score, "score": score, "moves": []}));
        let text = format!(
            "Cluster is already well balanced (initial score {},\noptimum score due to N+1 \
             reservations {},\nminimum score {}).\nNothing to do, exiting",
            format_general(score),
            format_general(optimum),
            format_general(options.optimum_tolerance),
        );
        return print_line(ctx, &text);
    }
    print_line(ctx, "Trying to minimize the CV...")?;
    let start = InitialState { layout, score };
    let solution = if args.exec {
        let found = exec::find_moves(ctx, args, &mut cluster, &start, group, options).await?;
        MoveFormatter::new(&cluster, group).print_all(ctx, &cluster, &found.steps)?;
        found
    } else {
        args.algorithm.solve(ctx, &cluster, &start, group, options, true).await?
    };
    let sets = print_solution(ctx, args, &cluster, &start, group, &solution)?;
    if !args.exec {
        return Ok(());
    }
    if solution.was_interrupted {
        return ctx.warn("Nothing was carried out: the search was interrupted.");
    }
    let priority = args.priority.unwrap_or(Priority::Normal).number();
    exec::execute_job_sets(ctx, priority, &cluster, &sets).await
}
