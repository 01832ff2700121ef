//! `gantry placement hcheck`, also installed as `hcheck`: the cluster health check.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_placement::balance::{BalanceOptions, SteepestDescent};
use gantry_placement::cluster::{Cluster, Layout, PrepareOptions};
use gantry_placement::index::{GroupIdx, NodeIdx};
use gantry_placement::numbers::format_fixed;
use gantry_placement::redundancy::tolerates_failure;
use gantry_placement::score::Balance;
use gantry_placement::text::DuplicateNames;
use serde_json::{Map, Value, json};

use super::arguments::{LimitArgs, MoveArgs, StopArgs, UtilisationArgs, VerbosityArgs};
use super::keys::{YesNo, print_keys};
use super::source::{SourceArgs, build_cluster};
use crate::output::{print_line, print_text, reject_arguments};

/// Check whether a cluster is healthy, and whether balancing would help
///
/// The exit code is 1 if something is wrong.
///
/// Example: gantry placement hcheck -t cluster.data
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[arg(hide = true, help = "Not accepted")]
    arguments: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Print keys and values for scripts
    #[arg(
        long, value_name = "yes|no", value_enum,
        num_args = 0..=1, require_equals = true, default_missing_value = "yes"
    )]
    machine_readable: Option<YesNo>,
    /// Do not simulate balancing
    #[arg(long)]
    no_simulation: bool,
    /// Do not check whether the cluster can survive the loss of a node
    #[arg(long)]
    no_capacity_checks: bool,
    #[command(flatten)]
    verbosity: VerbosityArgs,
    #[command(flatten)]
    enough: StopArgs,
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    uses: UtilisationArgs,
}

/// Prefix of the machine-readable keys.
const PREFIX: &str = "HCHECK";

/// The machine-readable key and the label of each counter.
const COUNTS: [(&str, &str); 5] = [
    ("N1_FAIL", "Nodes not N+1 happy"),
    ("CONFLICT_TAGS", "Nodes with conflicting instances"),
    ("OFFLINE_PRI", "Instances having the primary node offline"),
    ("OFFLINE_SEC", "Instances having a secondary node offline"),
    ("GN1_FAIL", "Nodes not directly evacuateable"),
];

/// The problem counts and the score of one group.
struct GroupStats {
    group: GroupIdx,
    counts: Vec<i64>,
    score: f64,
}

/// The phase that a report describes: before or after balancing.
#[derive(Clone, Copy)]
struct Phase {
    key: &'static str,
    label: &'static str,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    reject_arguments(&args.arguments)?;
    let verbosity = args.verbosity.level();
    let description = args.source.load_description(ctx, &[], DuplicateNames::Reject).await?;
    let mut preparation = PrepareOptions {
        kvm_node_memory_mib: args.source.kvm_node_memory_mib(),
        ..PrepareOptions::default()
    };
    args.moves.apply_to(&mut preparation);
    args.uses.apply_to(&mut preparation)?;
    args.limits.apply_to(&mut preparation);
    let cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    let layout = args.source.layout(&cluster);
    let machine_readable = args.machine_readable == Some(YesNo::Yes);
    let report = Report {
        machine_readable,
        verbosity,
        n_counts: COUNTS.len() - usize::from(args.no_capacity_checks),
    };
    if machine_readable {
        let key = |(index, group): (usize, &gantry_placement::description::Group)| {
            (format!("GROUP_UUID_{index}"), group.uuid.clone())
        };
        let keys: Vec<_> = cluster.description.groups.iter().enumerate().map(key).collect();
        print_keys(ctx, PREFIX, &keys)?;
    }
    let before = report.count(&cluster, &layout);
    let needs_rebalance = before.iter().flat_map(|stats| &stats.counts).sum::<i64>() > 0;
    if verbosity >= 1 && !machine_readable {
        let message = if args.no_simulation {
            "Running in no-simulation mode."
        } else if needs_rebalance {
            "Cluster needs rebalancing."
        } else {
            "No need to rebalance cluster, no problems found."
        };
        print_line(ctx, message)?;
    }
    let phase = Phase { key: "INIT", label: "initially" };
    report.print(ctx, &cluster, phase, &before, needs_rebalance)?;
    let simulate = !args.no_simulation && needs_rebalance;
    let mut document =
        json!({"is_healthy": !needs_rebalance, "groups": stats_to_json(&cluster, &before)});
    if simulate || machine_readable {
        let options = args.moves.balance_options(&args.enough, false);
        let layout = if simulate { rebalance(&cluster, layout, &options) } else { layout };
        let after = report.count(&cluster, &layout);
        document["groups_after_rebalancing"] = stats_to_json(&cluster, &after);
        let phase = Phase { key: "FINAL", label: "after rebalancing" };
        // Scripts expect this flag to describe the initial state, even in the final report.
        report.print(ctx, &cluster, phase, &after, needs_rebalance)?;
    }
    if machine_readable {
        print_keys(ctx, PREFIX, &[("OK".to_owned(), "1".to_owned())])?;
    }
    ctx.set_document(document);
    if simulate {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::Checks { n_failed: 1 }))
    } else {
        Ok(())
    }
}

/// The group statistics for `--json`.
fn stats_to_json(cluster: &Cluster, groups: &[GroupStats]) -> Value {
    let object = |GroupStats { group, counts, score }: &GroupStats| {
        let counts = COUNTS.iter().zip(counts);
        let mut object: Map<String, Value> =
            counts.map(|((key, _), count)| (key.to_lowercase(), json!(count))).collect();
        let name = &cluster.description.groups[group.index()].name;
        object.extend([("name".to_owned(), json!(name)), ("score".to_owned(), json!(score))]);
        Value::Object(object)
    };
    groups.iter().map(object).collect()
}

fn rebalance(cluster: &Cluster, mut layout: Layout, options: &BalanceOptions) -> Layout {
    for index in 0..cluster.description.groups.len() {
        let nodes = cluster.nodes_of(GroupIdx::new(index));
        let mut steepest = SteepestDescent::new(cluster, layout, &nodes, options);
        while steepest.step().is_some() {}
        layout = steepest.layout;
    }
    layout
}

/// Collects and prints the statistics.
struct Report {
    machine_readable: bool,
    verbosity: i32,
    n_counts: usize,
}

impl Report {
    fn count(&self, cluster: &Cluster, layout: &Layout) -> Vec<GroupStats> {
        let groups = (0..cluster.description.groups.len()).map(GroupIdx::new);
        let groups = groups.map(|group| (group, cluster.nodes_of(group)));
        let groups = groups.filter(|(_, nodes)| !nodes.is_empty());
        groups.map(|(group, nodes)| self.count_group(cluster, layout, group, &nodes)).collect()
    }

    fn count_group(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        group: GroupIdx,
        nodes: &[NodeIdx],
    ) -> GroupStats {
        let count = |is_bad: &dyn Fn(NodeIdx) -> bool| {
            nodes.iter().filter(|&&node| is_bad(node)).count() as i64
        };
        let is_offline = |node| cluster.capacity(node).is_offline;
        let offline = nodes.iter().filter(|&&node| is_offline(node));
        let mut counts = vec![
            cluster.find_n1_failures(layout, nodes).0.len() as i64,
            count(&|node| layout.load(node).n_conflicts > 0),
            offline.map(|&node| layout.load(node).n_primaries).sum(),
            // Ganeti counts offline nodes here, despite the name of the counter.
            count(&is_offline),
        ];
        if self.n_counts > counts.len() {
            counts.push(count(&|node| !tolerates_failure(cluster, layout, nodes, node)));
        }
        GroupStats { group, counts, score: Balance::new(cluster, layout, nodes).score() }
    }

    fn print(
        &self,
        ctx: &mut Context<'_>,
        cluster: &Cluster,
        phase: Phase,
        groups: &[GroupStats],
        needs_rebalance: bool,
    ) -> Result<(), CommandError> {
        for GroupStats { group, counts, score } in groups {
            let name = &cluster.description.groups[group.index()].name;
            let last = (("SCORE", "Group score"), format_fixed(*score, 8));
            let key = format!("GROUP_{}", group.0);
            let title = format!("Statistics for group {name}");
            self.print_section(ctx, phase, &key, &title, counts, last)?;
        }
        let sum = |index: usize| groups.iter().map(|group| group.counts[index]).sum();
        let counts: Vec<i64> = match groups {
            [] => Vec::new(),
            _ => (0..self.n_counts).map(sum).collect(),
        };
        let flag = match (self.machine_readable, needs_rebalance) {
            (true, true) => "1",
            (true, false) => "0",
            (false, true) => "True",
            (false, false) => "False",
        };
        let last = (("NEED_REBALANCE", "Cluster is not healthy"), flag.to_owned());
        self.print_section(ctx, phase, "CLUSTER", "Cluster statistics", &counts, last)
    }

    fn print_section(
        &self,
        ctx: &mut Context<'_>,
        phase: Phase,
        key: &str,
        title: &str,
        counts: &[i64],
        last: ((&str, &str), String),
    ) -> Result<(), CommandError> {
        let count_rows =
            COUNTS.iter().zip(counts).map(|(names, count)| (*names, count.to_string()));
        let rows = count_rows.chain([last]);
        if self.machine_readable {
            let keys: Vec<(String, String)> = rows
                .map(|((name, _), value)| (format!("{}_{key}_{name}", phase.key), value))
                .collect();
            return print_keys(ctx, PREFIX, &keys);
        }
        if self.verbosity < 1 {
            return Ok(());
        }
        let mut text = format!("\n{title} {}\n", phase.label);
        for ((_, label), value) in rows {
            text.push_str(&format!("    {label}: {value}\n"));
        }
        print_text(ctx, &text)
    }
}
