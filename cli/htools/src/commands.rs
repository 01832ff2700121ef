//! Formats moves as Ganeti commands, grouped into sets of jobs that can run in parallel.

use std::path::Path;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::balance::Step;
use gantry_placement::cluster::{Cluster, Move};
use gantry_placement::index::NodeIdx;

use crate::output::{file_error, print_line, print_text};

/// Header of the script that `-CFILE` writes.
const SCRIPT_HEADER: &str = "#!/bin/sh

# Auto-generated script for executing cluster rebalancing

# To stop, touch the file /tmp/stop-htools

set -e

check() {
  if [ -f /tmp/stop-htools ]; then
    echo 'Stop requested, exiting'
    exit 0
  fi
}

";

/// Returns a move in hbal's short notation, and its `gnt-instance` subcommands. `instance` is the
/// name to print; `suffix` is stripped from node names.
pub(super) fn format_move(
    cluster: &Cluster,
    step: &Step,
    instance: &str,
    suffix: &str,
) -> (String, Vec<String>) {
    let node = |node: NodeIdx| {
        let name = cluster.description.node(node).name.as_str();
        name.strip_suffix(suffix).unwrap_or(name).to_owned()
    };
    let is_running = cluster.description.instance(step.instance).status.is_running();
    let verb = if is_running { "migrate" } else { "failover" };
    let migrate = || format!("{verb} -f {instance}");
    let replace = |to: &str| format!("replace-disks -n {to} {instance}");
    match step.action {
        Move::Failover => ("f".to_owned(), vec![migrate()]),
        Move::FailoverToAny(to) => {
            let to = node(to);
            (format!("fa:{to}"), vec![format!("{verb} -f -n {to} {instance}")])
        }
        Move::FailoverAndReplace(to) => {
            let to = node(to);
            (format!("f r:{to}"), vec![migrate(), replace(&to)])
        }
        Move::ReplaceSecondary(to) => {
            let to = node(to);
            (format!("r:{to}"), vec![replace(&to)])
        }
        Move::ReplaceAndFailover(to) => {
            let to = node(to);
            (format!("r:{to} f"), vec![replace(&to), migrate()])
        }
        Move::ReplacePrimary(to) => {
            let to = node(to);
            (format!("f r:{to} f"), vec![migrate(), replace(&to), migrate()])
        }
        Move::ReplaceBoth(primary, secondary) => {
            let primary = node(primary);
            let secondary = node(secondary);
            let commands = vec![replace(&primary), migrate(), replace(&secondary)];
            (format!("r:{primary} f r:{secondary}"), commands)
        }
    }
}

/// A move with its commands.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) step: Step,
    pub(super) commands: Vec<String>,
}

impl Job {
    fn nodes(&self) -> impl Iterator<Item = NodeIdx> {
        self.step.from.nodes().chain(self.step.to.nodes())
    }
}

/// Groups consecutive moves that have no node in common into job sets. As in Ganeti, grouping
/// starts at the end, so the last sets are the largest.
pub(super) fn group_into_job_sets(jobs: Vec<Job>) -> Vec<Vec<Job>> {
    let mut sets: Vec<Vec<Job>> = Vec::new();
    let mut busy: Vec<NodeIdx> = Vec::new();
    for job in jobs.into_iter().rev() {
        match sets.last_mut() {
            Some(set) if !job.nodes().any(|node| busy.contains(&node)) => {
                busy.extend(job.nodes());
                set.push(job);
            }
            _ => {
                busy = job.nodes().collect();
                sets.push(vec![job]);
            }
        }
    }
    for set in &mut sets {
        set.reverse();
    }
    sets.reverse();
    sets
}

/// Formats job sets as the body of a shell script.
pub(super) fn format_script(sets: &[Vec<Job>]) -> String {
    let mut text = String::new();
    for (index, set) in sets.iter().enumerate() {
        let number = index + 1;
        text.push_str(&format!("\necho jobset {number}, {} jobs\n", set.len()));
        for (index, job) in set.iter().enumerate() {
            text.push_str(&format!("  echo job {number}/{}\n  check\n", index + 1));
            for command in &job.commands {
                text.push_str(&format!("  gnt-instance {command}\n"));
            }
        }
    }
    text
}

/// Prints commands, or writes them to a file.
pub(super) fn write_commands(
    ctx: &mut Context<'_>,
    path: Option<&Path>,
    title: &str,
    script: &str,
) -> Result<(), CommandError> {
    let Some(path) = path else { return Ok(()) };
    if path == Path::new("-") {
        let mut text = format!("\n{title}\n");
        for line in script.lines().filter(|line| *line != "  check") {
            text.push_str(&format!("  {line}\n"));
        }
        return print_text(ctx, &text);
    }
    std::fs::write(path, format!("{SCRIPT_HEADER}{script}"))
        .map_err(|error| file_error("write", path, error))?;
    print_line(ctx, &format!("The commands have been written to file '{}'", path.display()))
}
