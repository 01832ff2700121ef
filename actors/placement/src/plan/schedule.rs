//! Which moves are made at the same time.

use std::time::Duration;

use super::cost::Cost;
use super::state::State;
use crate::balance::{BalanceOptions, Step};
use crate::cluster::{Cluster, Layout, fraction};
use crate::index::NodeIdx;

/// Up to how many moves times nodes the printed scores are those of all nodes summed up again: it
/// takes less than a second. The running ones differ in the eighth digit where they are near zero.
const EXACT_MAX: usize = 50_000_000;

/// Sets of moves. Those of one have no node in common and can run at the same time; a set begins
/// when the one before it is done.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    /// The sets, in their order; all moves one after the other are possible, too.
    pub sets: Vec<Vec<Step>>,
    /// How long all of it takes if nodes copy as fast as was said.
    pub duration: Duration,
}

/// A move with what it means for the others.
struct Job {
    nodes: Vec<NodeIdx>,
    mib: f64,
    /// What it and the longest chain of those that wait for it copy.
    chain_mib: f64,
    n_before: usize,
    after: Vec<usize>,
}

fn jobs(cluster: &Cluster, n_nodes: usize, steps: &[Step]) -> Vec<Job> {
    let mut last: Vec<Option<usize>> = vec![None; n_nodes];
    let mut jobs: Vec<Job> = Vec::with_capacity(steps.len());
    for (at, step) in steps.iter().enumerate() {
        let mut nodes: Vec<NodeIdx> = step.from.nodes().chain(step.to.nodes()).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let mut before: Vec<usize> =
            nodes.iter().filter_map(|node| last[node.at()].replace(at)).collect();
        before.sort_unstable();
        before.dedup();
        before.iter().for_each(|&other| jobs[other].after.push(at));
        let cost = Cost::of(cluster.demand(step.instance), step.how);
        let mib = fraction(cost.copied_mib + cost.migrated_mib);
        let n_before = before.len();
        jobs.push(Job { nodes, mib, chain_mib: mib, n_before, after: Vec::new() });
    }
    for at in (0..jobs.len()).rev() {
        let longest = jobs[at].after.iter().map(|&other| jobs[other].chain_mib);
        jobs[at].chain_mib += longest.fold(0.0, f64::max);
    }
    jobs
}

/// Sets of jobs by their numbers, and what the largest of each copies, summed up. With `wait`, jobs
/// that are larger than the one that the most others wait for are left for later.
fn sets(jobs: &[Job], wait: bool) -> (Vec<Vec<usize>>, f64) {
    let mut n_before: Vec<usize> = jobs.iter().map(|job| job.n_before).collect();
    let mut ready: Vec<usize> = (0..jobs.len()).filter(|&at| n_before[at] == 0).collect();
    let mut sets = Vec::new();
    let mut total = 0.0;
    while !ready.is_empty() {
        let urgent =
            ready.iter().max_by(|&&a, &&b| jobs[a].chain_mib.total_cmp(&jobs[b].chain_mib));
        let most = urgent.map_or(0.0, |&at| jobs[at].mib);
        let (set, later): (Vec<usize>, Vec<usize>) =
            ready.iter().partition(|&&at| !wait || jobs[at].mib <= most);
        ready = later;
        for other in set.iter().flat_map(|&at| &jobs[at].after) {
            n_before[*other] -= 1;
            if n_before[*other] == 0 {
                ready.push(*other);
            }
        }
        total += set.iter().map(|&at| jobs[at].mib).fold(0.0, f64::max);
        sets.push(set);
    }
    (sets, total)
}

/// Moves in their order, in sets of those that follow each other and have no node in common.
fn consecutive(jobs: &[Job]) -> (Vec<Vec<usize>>, f64) {
    let mut sets: Vec<Vec<usize>> = Vec::new();
    let mut busy: Vec<NodeIdx> = Vec::new();
    for (at, job) in jobs.iter().enumerate() {
        match sets.last_mut() {
            Some(set) if !job.nodes.iter().any(|node| busy.contains(node)) => set.push(at),
            _ => {
                busy.clear();
                sets.push(vec![at]);
            }
        }
        busy.extend(&job.nodes);
    }
    let largest = |set: &Vec<usize>| set.iter().map(|&at| jobs[at].mib).fold(0.0, f64::max);
    let total = sets.iter().map(largest).sum();
    (sets, total)
}

/// Schedules the moves of a plan so that they are done soon, when each node copies so much in a
/// second.
#[must_use]
pub fn schedule(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    steps: &[Step],
    options: &BalanceOptions,
    mib_per_second: f64,
) -> Schedule {
    let jobs = jobs(cluster, layout.loads.len(), steps);
    let mut ways = [consecutive(&jobs), sets(&jobs, false), sets(&jobs, true)];
    ways.sort_by(|a, b| a.1.total_cmp(&b.1));
    let start = State::new(cluster, layout, nodes);
    let duration = |mib| Duration::try_from_secs_f64(mib / mib_per_second).unwrap_or(Duration::MAX);
    for (sets, mib) in ways {
        if let Some(sets) = replay(start.clone(), steps, &sets, options) {
            return Schedule { sets, duration: duration(mib) };
        }
    }
    let sets = steps.iter().map(|&step| vec![step]).collect();
    Schedule { sets, duration: duration(jobs.iter().map(|job| job.mib).sum()) }
}

/// The moves in another order, with their scores; nothing if one is not possible then, or if the
/// score is not lower after each set, and after each move than at the start.
fn replay(
    mut state: State<'_>,
    steps: &[Step],
    sets: &[Vec<usize>],
    options: &BalanceOptions,
) -> Option<Vec<Vec<Step>>> {
    let force = options.ignore_soft_errors;
    let start = state.score();
    let mut last = start;
    let is_exact = steps.len() * state.layout.loads.len() <= EXACT_MAX;
    let mut scheduled = Vec::with_capacity(sets.len());
    for set in sets {
        let n_before = state.steps.len();
        for &at in set {
            let Step { instance, how, .. } = steps[at];
            let change = state.layout.attempt(state.cluster, instance, how, force).ok()?;
            state.step(how, &change);
            if is_exact && let Some(step) = state.steps.last_mut() {
                step.score = state.running.balance.score();
            }
            if state.score() >= start {
                return None;
            }
        }
        if state.score() >= last {
            return None;
        }
        last = state.score();
        scheduled.push(state.steps[n_before..].to_vec());
    }
    Some(scheduled)
}
