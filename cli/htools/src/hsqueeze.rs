//! `gantry placement hsqueeze`, also installed as `hsqueeze`: plans powering nodes off and on.

use std::path::PathBuf;

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::workflows::{job_defaults, run_workflow};
use gantry_model::oob::OobAction;
use gantry_model::workflows::WorkflowSpec;
use gantry_placement::cluster::{Cluster, PrepareOptions};
use gantry_placement::index::NodeIdx;
use gantry_placement::squeeze::{
    SqueezeResult, has_reserve, offline_candidates, online_candidates, reserve_demand,
    select_nodes_to_offline, select_nodes_to_online, switch_and_balance,
};
use gantry_placement::tags::STANDBY_AUTO;
use gantry_placement::text::DuplicateNames;
use serde_json::json;

use super::arguments::VerbosityArgs;
use super::commands::{Job, format_move, format_script, group_into_job_sets, write_commands};
use super::source::{SourceArgs, build_cluster};
use crate::dump::save;
use crate::move_plan::{build_plan, parse_node_names};
use crate::output::{error, print_line, reject_arguments};

/// Find out which nodes can be switched off to save power, or must be switched on
///
/// Nodes with a tag that starts with `htools:standby:` are off and can be switched on.
///
/// Example: gantry placement hsqueeze -t cluster.data -C
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[arg(hide = true, help = "Not accepted")]
    arguments: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Switch on nodes if any node has room for fewer than this number of standard instances
    #[arg(long, value_name = "FACTOR", default_value_t = 2.0)]
    minimal_resources: f64,
    /// Leave room on every node for this number of standard instances
    #[arg(long, value_name = "FACTOR", default_value_t = 2.0)]
    target_resources: f64,
    /// Print the commands, or write them to a file as a script
    #[arg(
        short = 'C', long, value_name = "FILE", value_hint = ValueHint::FilePath,
        num_args = 0..=1, require_equals = true, default_missing_value = "-"
    )]
    print_commands: Option<PathBuf>,
    /// Save the cluster to FILE.original and FILE.squeezed
    #[arg(short = 'S', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    save: Option<PathBuf>,
    /// Carry out the changes, as a workflow that continues after Ctrl-C
    #[arg(short = 'X', long)]
    exec: bool,
    #[command(flatten)]
    verbosity: VerbosityArgs,
    /// Do not print the title line
    #[arg(long)]
    no_headers: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    reject_arguments(&args.arguments)?;
    let verbosity = args.verbosity.level();
    let description = args.source.load_description(ctx, &[], DuplicateNames::Reject).await?;
    let preparation = PrepareOptions {
        kvm_node_memory_mib: args.source.kvm_node_memory_mib(),
        ..PrepareOptions::default()
    };
    let cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    let layout = args.source.layout(&cluster);
    save(ctx, args.save.as_deref(), "original", "before hsqueeze run", &cluster.description)?;
    let names = |nodes: &[NodeIdx]| -> Vec<String> {
        nodes.iter().map(|&node| cluster.description.node(node).name.clone()).collect()
    };
    if verbosity > 1 {
        let off = offline_candidates(&cluster, &layout);
        let on = online_candidates(&cluster);
        print_line(ctx, &format!("Offline candidates: {}", names(&off).join(",")))?;
        print_line(ctx, &format!("Online candidates: {}", names(&on).join(",")))?;
    }
    let std = &cluster.description.policy.std;
    let min = reserve_demand(std, args.minimal_resources);
    let target = reserve_demand(std, args.target_resources);
    if !has_reserve(&cluster, &layout, &min) {
        let enough = select_nodes_to_online(&cluster, &layout, &min);
        let is_enough = enough.is_some();
        let nodes = enough.unwrap_or_else(|| online_candidates(&cluster));
        let squeezed = switch_and_balance(&cluster, &layout, &nodes, false);
        let commands = power_on_script(&cluster, &squeezed);
        let result = ActionTexts { title: "'Nodes to online'", when: "after hsqueeze expansion" };
        result.print(ctx, &args, &names(&nodes))?;
        if verbosity > 1 && !is_enough {
            print_line(ctx, "Onlining all nodes will not yield enough capacity")?;
        }
        result.finish(ctx, &args, &commands, Some(&squeezed))?;
        return execute(ctx, &args, &cluster, &squeezed, OobAction::PowerOn).await;
    }
    let nodes = select_nodes_to_offline(&cluster, &layout, &target);
    if nodes.is_empty() {
        let result = ActionTexts { title: "'No action'", when: "after hsqueeze doing nothing" };
        result.print(ctx, &args, &[])?;
        save(ctx, args.save.as_deref(), "squeezed", result.when, &cluster.description)?;
        return result.finish(ctx, &args, "echo Nothing to do", None);
    }
    let squeezed = switch_and_balance(&cluster, &layout, &nodes, true);
    let commands = power_off_script(&cluster, &squeezed);
    let result = ActionTexts { title: "'Nodes to offline'", when: "after hsqueeze run" };
    result.print(ctx, &args, &names(&nodes))?;
    result.finish(ctx, &args, &commands, Some(&squeezed))?;
    execute(ctx, &args, &cluster, &squeezed, OobAction::PowerOff).await
}

/// With `-X`, starts the workflow that switches the nodes and moves the instances, and watches it.
async fn execute(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &Cluster,
    squeezed: &SqueezeResult,
    action: OobAction,
) -> Result<(), CommandError> {
    if !args.exec || (squeezed.nodes.is_empty() && squeezed.steps.is_empty()) {
        return Ok(());
    }
    let mut plan = build_plan(cluster, &build_job_sets(cluster, squeezed))?;
    let nodes = parse_node_names(cluster, squeezed.nodes.iter().copied())?;
    if action == OobAction::PowerOn {
        plan.power_on = nodes;
    } else {
        plan.power_off = nodes;
    }
    let defaults = job_defaults(ctx);
    run_workflow(ctx, WorkflowSpec::Moves(plan), defaults).await
}

/// The texts that describe the chosen action.
struct ActionTexts {
    title: &'static str,
    when: &'static str,
}

impl ActionTexts {
    fn print(
        &self,
        ctx: &mut Context<'_>,
        args: &Args,
        nodes: &[String],
    ) -> Result<(), CommandError> {
        if !args.no_headers {
            print_line(ctx, self.title)?;
        }
        for node in nodes {
            print_line(ctx, node)?;
        }
        ctx.set_document(json!({"action": self.title.trim_matches('\''), "nodes": nodes}));
        Ok(())
    }

    fn finish(
        &self,
        ctx: &mut Context<'_>,
        args: &Args,
        commands: &str,
        squeezed: Option<&SqueezeResult>,
    ) -> Result<(), CommandError> {
        write_commands(ctx, args.print_commands.as_deref(), "Commands to run:", commands)?;
        if args.exec && !args.source.is_local() {
            return Err(error("hsqueeze: Execution of commands possible only on LUXI"));
        }
        if let Some(SqueezeResult { cluster, layout, .. }) = squeezed
            && args.save.is_some()
        {
            let after = cluster.describe(layout, None);
            save(ctx, args.save.as_deref(), "squeezed", self.when, &after)?;
        }
        Ok(())
    }
}

/// Node names without the common suffix, as the commands use them.
fn short_names(cluster: &Cluster, nodes: &[NodeIdx]) -> Vec<String> {
    let suffix = cluster.common_suffix();
    let short = |&node: &NodeIdx| {
        let name = &cluster.description.node(node).name;
        name.strip_suffix(&suffix).unwrap_or(name).to_owned()
    };
    nodes.iter().map(short).collect()
}

fn build_job_sets(cluster: &Cluster, squeezed: &SqueezeResult) -> Vec<Vec<Job>> {
    let suffix = cluster.common_suffix();
    let job = |step: &gantry_placement::balance::Step| {
        let name = &cluster.description.instance(step.instance).name;
        Job { step: *step, commands: format_move(cluster, step, name, &suffix).1 }
    };
    group_into_job_sets(squeezed.steps.iter().map(job).collect())
}

fn moves_script(cluster: &Cluster, squeezed: &SqueezeResult) -> String {
    format_script(&build_job_sets(cluster, squeezed))
}

fn power_off_script(cluster: &Cluster, squeezed: &SqueezeResult) -> String {
    let mut text = format!("{}\necho Tagging Commands\n", moves_script(cluster, squeezed));
    let names = short_names(cluster, &squeezed.nodes);
    for name in &names {
        text.push_str(&format!("  gnt-node add-tags {name} {STANDBY_AUTO}\n"));
    }
    text.push_str("\necho Power Commands\n");
    for name in &names {
        text.push_str(&format!("  gnt-node power -f off {name}\n"));
    }
    text
}

fn power_on_script(cluster: &Cluster, squeezed: &SqueezeResult) -> String {
    let mut text = "echo Power Commands\n".to_owned();
    for name in short_names(cluster, &squeezed.nodes) {
        text.push_str(&format!("  gnt-node power -f on {name}\n"));
    }
    text + &moves_script(cluster, squeezed)
}
