//! Scheduling of moves into sets that run in parallel.

use std::time::Duration;

use super::cost::Cost;
use super::state::PlanState;
use crate::balance::{BalanceOptions, Step};
use crate::cluster::{Cluster, Layout, to_f64};
use crate::index::NodeIdx;

/// The limit on moves × nodes up to which each step's score is recomputed exactly, which takes
/// under a second. The incremental scores differ in the eighth digit when they are close to zero.
const EXACT_SCORE_WORK_MAX: usize = 50_000_000;

/// Sets of moves. The moves in a set share no node and can run in parallel. Each set starts when
/// the previous one has finished.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    /// The sets, in execution order. Running all moves in sequence is also valid.
    pub sets: Vec<Vec<Step>>,
    /// The estimated total time at the given copy rate.
    pub duration: Duration,
}

/// A move and its dependencies.
struct Job {
    nodes: Vec<NodeIdx>,
    mib: f64,
    /// The data transferred by this job and by the longest chain of jobs that wait for it.
    chain_mib: f64,
    n_predecessors: usize,
    successors: Vec<usize>,
}

fn build_jobs(cluster: &Cluster, n_nodes: usize, steps: &[Step]) -> Vec<Job> {
    let mut last: Vec<Option<usize>> = vec![None; n_nodes];
    let mut jobs: Vec<Job> = Vec::with_capacity(steps.len());
    for (index, step) in steps.iter().enumerate() {
        let mut nodes: Vec<NodeIdx> = step.from.nodes().chain(step.to.nodes()).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let mut before: Vec<usize> =
            nodes.iter().filter_map(|node| last[node.index()].replace(index)).collect();
        before.sort_unstable();
        before.dedup();
        for &other in &before {
            jobs[other].successors.push(index);
        }
        let cost = Cost::for_move(cluster.demand(step.instance), step.action);
        let mib = to_f64(cost.copied_mib + cost.migrated_mib);
        let n_predecessors = before.len();
        jobs.push(Job { nodes, mib, chain_mib: mib, n_predecessors, successors: Vec::new() });
    }
    for index in (0..jobs.len()).rev() {
        let longest = jobs[index].successors.iter().map(|&other| jobs[other].chain_mib);
        jobs[index].chain_mib += longest.fold(0.0, f64::max);
    }
    jobs
}

/// Groups the jobs into sets of indices, and returns the sum of each set's largest transfer in MiB.
/// With `defer_large`, jobs that are larger than the next job on the critical path are postponed.
fn build_parallel_sets(jobs: &[Job], defer_large: bool) -> (Vec<Vec<usize>>, f64) {
    let mut n_waiting_for: Vec<usize> = jobs.iter().map(|job| job.n_predecessors).collect();
    let mut ready: Vec<usize> =
        (0..jobs.len()).filter(|&index| n_waiting_for[index] == 0).collect();
    let mut sets = Vec::new();
    let mut total = 0.0;
    while !ready.is_empty() {
        let critical =
            ready.iter().max_by(|&&a, &&b| jobs[a].chain_mib.total_cmp(&jobs[b].chain_mib));
        let limit_mib = critical.map_or(0.0, |&index| jobs[index].mib);
        let (set, later): (Vec<usize>, Vec<usize>) =
            ready.iter().partition(|&&index| !defer_large || jobs[index].mib <= limit_mib);
        ready = later;
        for other in set.iter().flat_map(|&index| &jobs[index].successors) {
            n_waiting_for[*other] -= 1;
            if n_waiting_for[*other] == 0 {
                ready.push(*other);
            }
        }
        total += set.iter().map(|&index| jobs[index].mib).fold(0.0, f64::max);
        sets.push(set);
    }
    (sets, total)
}

/// Groups the jobs into sets without reordering them. A set ends when a node would be used twice.
fn build_consecutive_sets(jobs: &[Job]) -> (Vec<Vec<usize>>, f64) {
    let mut sets: Vec<Vec<usize>> = Vec::new();
    let mut busy: Vec<NodeIdx> = Vec::new();
    for (index, job) in jobs.iter().enumerate() {
        match sets.last_mut() {
            Some(set) if !job.nodes.iter().any(|node| busy.contains(node)) => set.push(index),
            _ => {
                busy.clear();
                sets.push(vec![index]);
            }
        }
        busy.extend(&job.nodes);
    }
    let largest = |set: &Vec<usize>| set.iter().map(|&index| jobs[index].mib).fold(0.0, f64::max);
    let total = sets.iter().map(largest).sum();
    (sets, total)
}

/// Schedules the moves of a plan to finish early, assuming that nodes copy `mib_per_second`.
#[must_use]
pub fn schedule(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    steps: &[Step],
    options: &BalanceOptions,
    mib_per_second: f64,
) -> Schedule {
    let jobs = build_jobs(cluster, layout.loads.len(), steps);
    let mut groupings = [
        build_consecutive_sets(&jobs),
        build_parallel_sets(&jobs, false),
        build_parallel_sets(&jobs, true),
    ];
    groupings.sort_by(|a, b| a.1.total_cmp(&b.1));
    let start = PlanState::new(cluster, layout, nodes);
    let duration = |mib| Duration::try_from_secs_f64(mib / mib_per_second).unwrap_or(Duration::MAX);
    for (sets, mib) in groupings {
        if let Some(sets) = replay(start.clone(), steps, &sets, options) {
            return Schedule { sets, duration: duration(mib) };
        }
    }
    let sets = steps.iter().map(|&step| vec![step]).collect();
    Schedule { sets, duration: duration(jobs.iter().map(|job| job.mib).sum()) }
}

/// Replays the moves in the order of `sets` and recomputes their scores. Returns `None` if a move
/// is infeasible, a set does not lower the score, or a move reaches the initial score.
fn replay(
    mut state: PlanState<'_>,
    steps: &[Step],
    sets: &[Vec<usize>],
    options: &BalanceOptions,
) -> Option<Vec<Vec<Step>>> {
    let force = options.ignore_soft_errors;
    let start = state.score();
    let mut last = start;
    let is_exact = steps.len() * state.layout.loads.len() <= EXACT_SCORE_WORK_MAX;
    let mut scheduled = Vec::with_capacity(sets.len());
    for set in sets {
        let n_before = state.steps.len();
        for &index in set {
            let Step { instance, action, .. } = steps[index];
            let change = state.layout.try_move(state.cluster, instance, action, force).ok()?;
            state.add_step(action, &change);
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
