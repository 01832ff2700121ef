//! Finds moves that the cluster accepts, and lets the master carry them out (`-X`).

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::OpOptions;
use gantry_framework::workflows::{job_defaults, run_workflow};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::NewJob;
use gantry_model::workflows::{JobDefaults, WorkflowSpec};
use gantry_placement::balance::{BalanceOptions, Step};
use gantry_placement::cluster::Cluster;
use gantry_placement::index::InstanceIdx;

use super::algorithm::{Solution, is_interrupted};
use super::{Args, InitialState, SelectedGroup};
use crate::commands::Job;
use crate::move_plan::{build_opcodes, build_plan};
use crate::output::error;

/// Maximum number of searches for moves that the cluster accepts. Each search excludes the
/// instances whose moves were rejected before, so even a second one is rare. A lower limit gives up
/// on clusters where few instances can move; a higher one loads a cluster that rejects everything.
const SEARCHES_MAX: usize = 10;

/// Rejects `-X` for any source other than the local cluster, before the search starts.
pub(super) fn check_source(args: &Args) -> Result<(), CommandError> {
    if args.exec && !args.source.is_local() {
        Err(error("hbal: Execution of commands possible only on LUXI"))
    } else {
        Ok(())
    }
}

/// Searches until the cluster would accept all moves.
pub(super) async fn find_moves(
    ctx: &mut Context<'_>,
    args: &Args,
    cluster: &mut Arc<Cluster>,
    start: &InitialState,
    group: &SelectedGroup,
    options: &BalanceOptions,
) -> Result<Solution, CommandError> {
    for _ in 0..SEARCHES_MAX {
        let solution = args.algorithm.solve(ctx, cluster, start, group, options, false).await?;
        let rejected = if solution.was_interrupted {
            Vec::new()
        } else {
            find_rejected_moves(ctx, cluster, &solution.steps).await?
        };
        if rejected.is_empty() {
            return Ok(solution);
        }
        for (instance, fault) in rejected {
            let name = &cluster.description.instance(instance).name;
            ctx.warn(&format!("{name} stays where it is: {}", fault.one_line()))?;
            Arc::make_mut(cluster).pin(instance);
        }
    }
    Err(error("the cluster has refused too many of the moves"))
}

/// Returns the instances that the cluster would refuse to move now, with the reasons. Only the
/// first opcode of each instance is checked, because the later ones depend on its result.
async fn find_rejected_moves(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    steps: &[Step],
) -> Result<Vec<(InstanceIdx, Fault)>, CommandError> {
    let client = ctx.client().await?;
    let mut seen = BTreeSet::new();
    let mut rejected = Vec::new();
    for step in steps.iter().filter(|step| seen.insert(step.instance)) {
        let first = build_opcodes(cluster, step)?.into_iter().take(1);
        let ops = first.map(|op| ctx.request(op, &OpOptions::default())).collect();
        let Err(error) = client.plan(NewJob { ops }).await else { continue };
        match error.fault() {
            // Earlier moves will free the resources.
            Some(fault) if fault.code == FaultCode::InsufficientResources => {}
            Some(fault) => rejected.push((step.instance, fault.clone())),
            None => return Err(error.into()),
        }
    }
    Ok(rejected)
}

/// Starts the workflow that runs the job sets in order, and watches it.
pub(super) async fn execute_job_sets(
    ctx: &mut Context<'_>,
    priority: i8,
    cluster: &Cluster,
    sets: &[Vec<Job>],
) -> Result<(), CommandError> {
    if sets.is_empty() {
        return Ok(());
    }
    if is_interrupted(ctx).await {
        return ctx.warn("Interrupted: nothing was carried out.");
    }
    let spec = WorkflowSpec::Moves(build_plan(cluster, sets)?);
    let defaults = JobDefaults { priority, ..job_defaults(ctx) };
    run_workflow(ctx, spec, defaults).await
}
