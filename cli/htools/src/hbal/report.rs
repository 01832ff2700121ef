//! Prints the result of balancing.

use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::balance::Step;
use gantry_placement::cluster::{Cluster, Placement};
use gantry_placement::numbers::format_fixed;
use gantry_placement::plan::Cost;
use gantry_placement::score::{Balance, score_lower_bound};
use serde_json::{Value, json};

use super::algorithm::Solution;
use super::{Args, InitialState, SelectedGroup};
use crate::chart::Chart;
use crate::commands::{Job, format_move, format_script, group_into_job_sets, write_commands};
use crate::dump::save;
use crate::output::{print_line, print_text};
use crate::tables::{format_metrics, show_instances, show_nodes};

/// Formats moves in aligned columns.
pub(super) struct MoveFormatter {
    suffix: String,
    instance_width: usize,
    nodes_width: usize,
}

impl MoveFormatter {
    pub(super) fn new(cluster: &Cluster, group: &SelectedGroup) -> Self {
        let suffix = cluster.common_suffix();
        let width = |name: &str| name.strip_suffix(&suffix).unwrap_or(name).chars().count();
        let description = &cluster.description;
        let instances = group.instances.iter().map(|&idx| width(&description.instance(idx).name));
        let nodes = group.nodes.iter().map(|&idx| width(&description.node(idx).name));
        let instance_width = instances.max().unwrap_or_default();
        let nodes_width = 2 * nodes.max().unwrap_or_default() + 1;
        Self { suffix, instance_width, nodes_width }
    }

    pub(super) fn print_all(
        &self,
        ctx: &mut Context<'_>,
        cluster: &Cluster,
        steps: &[Step],
    ) -> Result<(), CommandError> {
        for (step, number) in steps.iter().zip(1..) {
            print_line(ctx, &self.format_line(cluster, step, number))?;
        }
        Ok(())
    }

    pub(super) fn format_line(&self, cluster: &Cluster, step: &Step, number: usize) -> String {
        let short = |name: &str| name.strip_suffix(&self.suffix).unwrap_or(name).to_owned();
        let node_names = |location: Placement| {
            let names = location.nodes().map(|node| short(&cluster.description.node(node).name));
            names.collect::<Vec<_>>().join(":")
        };
        let name = short(&cluster.description.instance(step.instance).name);
        let (actions, _) = format_move(cluster, step, &name, &self.suffix);
        let from = node_names(step.from);
        let to = node_names(step.to);
        let score = format_fixed(step.score, 8);
        let Self { instance_width, nodes_width: place_width, .. } = self;
        format!(
            "  {number:>3}. {name:<instance_width$} {from:<place_width$} => {to:<place_width$} \
             {score:>12} a={actions}"
        )
    }
}

/// Prints the result and the commands of a solution, and returns its job sets.
pub(super) fn print_solution(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &Cluster,
    start: &InitialState,
    group: &SelectedGroup,
    solution: &Solution,
) -> Result<Vec<Vec<Job>>, CommandError> {
    let SelectedGroup { nodes, instances, .. } = group;
    let steps = &solution.steps;
    let layout = &solution.layout;
    let verbosity = args.verbosity.level();
    let end = Balance::new(cluster, layout, nodes);
    let from = format_fixed(start.score, 8);
    let to = format_fixed(end.score(), 8);
    if steps.is_empty() {
        print_line(ctx, "No solution found")?;
    } else if verbosity > 2 {
        print_text(ctx, &format!("Final coefficients:   overall {to}\n{}", format_metrics(&end)))?;
    } else {
        print_line(ctx, &format!("Cluster score improved from {from} to {to}"))?;
    }
    if verbosity >= 1 {
        print_line(ctx, &format!("Solution length={}", steps.len()))?;
    }
    let lower_bound = score_lower_bound(cluster, &start.layout, nodes);
    if verbosity >= 1 && solution.schedule.is_some() {
        print_line(ctx, &format!("Lower bound for the score: {}", format_fixed(lower_bound, 8)))?;
        print_cost(ctx, cluster, solution)?;
    }
    let sets = build_job_sets(args, cluster, solution);
    ctx.set_document(to_json(cluster, start.score, end.score(), lower_bound, solution, &sets));
    let title = if args.first_job_group {
        "First set of jobs:"
    } else {
        "Commands to run to reach the above solution:"
    };
    write_commands(ctx, args.print_commands.as_deref(), title, &format_script(&sets))?;
    if args.save.is_some() {
        let balanced = cluster.describe(layout, Some(nodes));
        save(ctx, args.save.as_deref(), "balanced", "after balancing", &balanced)?;
    }
    let from = format_fixed(start.score, 2);
    let to = format_fixed(end.score(), 2);
    let title = format!("{}: score {from} to {to}", group.name);
    let states = [("before", &start.layout), ("after", layout)];
    let chart = Chart { title: &title, cluster, nodes, states: &states, steps };
    chart.write(ctx, args.svg.as_deref())?;
    show_instances(ctx, args.print_instances, "Final", cluster, layout, instances)?;
    let fields = args.print_nodes.as_deref();
    show_nodes(ctx, fields, "Final cluster", cluster, layout, nodes)?;
    Ok(sets)
}

pub(super) fn print_cost(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    solution: &Solution,
) -> Result<(), CommandError> {
    let Some(schedule) = solution.schedule.as_ref().filter(|_| !solution.steps.is_empty()) else {
        return Ok(());
    };
    let cost = Cost::for_steps(cluster, &solution.steps);
    let copied = to_gib(cost.copied_mib);
    let migrated = to_gib(cost.migrated_mib);
    let n_sets = schedule.sets.len();
    let time = format_duration(schedule.duration);
    print_line(
        ctx,
        &format!(
            "Copies {copied} GiB of disks and migrates {migrated} GiB of memory, in {n_sets} sets \
         of jobs and about {time}",
        ),
    )
}

fn to_gib(mib: i64) -> i64 {
    mib.saturating_add(1023) / 1024
}

/// Formats a duration, rounded up to minutes or days.
fn format_duration(duration: Duration) -> String {
    let minutes = duration.as_secs().div_ceil(60);
    match (minutes / 60, minutes % 60) {
        (0, minutes) => format!("{minutes} min"),
        (hours, minutes) if hours < 48 => format!("{hours} h {minutes} min"),
        (hours, _) => format!("{} days", hours.div_ceil(24)),
    }
}

pub(super) fn build_job_sets(args: &Args, cluster: &Cluster, solution: &Solution) -> Vec<Vec<Job>> {
    let suffix = cluster.common_suffix();
    let job = |&step: &Step| {
        let name = &cluster.description.instance(step.instance).name;
        let name = name.strip_suffix(&suffix).unwrap_or(name);
        Job { step, commands: format_move(cluster, &step, name, &suffix).1 }
    };
    let mut sets: Vec<Vec<Job>> = match &solution.schedule {
        Some(schedule) => schedule.sets.iter().map(|set| set.iter().map(job).collect()).collect(),
        None => group_into_job_sets(solution.steps.iter().map(job).collect()),
    };
    if args.first_job_group {
        sets.truncate(1);
    }
    sets
}

fn to_json(
    cluster: &Cluster,
    initial: f64,
    score: f64,
    lower_bound: f64,
    solution: &Solution,
    sets: &[Vec<Job>],
) -> Value {
    let node_names = |location: Placement| {
        let names = location.nodes().map(|node| cluster.description.node(node).name.clone());
        names.collect::<Vec<String>>()
    };
    let moves =
        sets.iter().zip(1..).flat_map(|(set, number)| set.iter().map(move |job| (job, number)));
    let moves = moves.map(|(job, number)| {
        let Step { instance, from, to, score, .. } = job.step;
        let name = &cluster.description.instance(instance).name;
        let (actions, commands) = format_move(cluster, &job.step, name, "");
        let commands: Vec<String> =
            commands.iter().map(|line| format!("gnt-instance {line}")).collect();
        json!({
            "instance": name, "from": node_names(from), "to": node_names(to), "score": score,
            "actions": actions, "job_set": number,
            "commands": commands,
        })
    });
    let cost = Cost::for_steps(cluster, &solution.steps);
    json!({
        "initial_score": initial,
        "score": score,
        "least_score": lower_bound,
        "moves": moves.collect::<Vec<Value>>(),
        "copied_mib": cost.copied_mib,
        "migrated_mib": cost.migrated_mib,
        "seconds": solution.schedule.as_ref().map(|schedule| schedule.duration.as_secs()),
    })
}
