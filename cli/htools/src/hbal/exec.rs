//! Executes the moves (`-X`), one job set after the other.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_many_jobs;
use gantry_framework::options::{OpOptions, SubmitArgs};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceMigrate, InstanceReplaceDisks, NewJob, OpCode, ReplaceMode};
use gantry_placement::balance::{BalanceOptions, Step};
use gantry_placement::cluster::{Cluster, Move};
use gantry_placement::index::InstanceIdx;

use super::algorithm::{Solution, is_interrupted};
use super::report::MoveFormatter;
use super::{Args, InitialState, SelectedGroup};
use crate::commands::Job;
use crate::output::{error, print_line};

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

/// The opcodes of a move. A running guest is migrated as announced, never failed over.
pub(super) fn build_opcodes(cluster: &Cluster, step: &Step) -> Result<Vec<OpCode>, CommandError> {
    let instance = cluster.description.instance(step.instance);
    let name = InstanceName::new(&instance.name).map_err(error)?;
    let node = |node| NodeName::new(&cluster.description.node(node).name).map_err(error);
    let allow_failover = !instance.status.is_running();
    let migrate = |target_node| {
        OpCode::from(InstanceMigrate {
            target_node,
            allow_failover,
            ..InstanceMigrate::new(name.clone())
        })
    };
    let replace = |to| {
        Ok::<_, CommandError>(OpCode::from(InstanceReplaceDisks {
            instance_name: name.clone(),
            mode: ReplaceMode::NewSecondary,
            disks: Vec::new(),
            remote_node: Some(node(to)?),
            iallocator: None,
            early_release: false,
            ignore_ipolicy: false,
        }))
    };
    Ok(match step.action {
        Move::Failover => vec![migrate(None)],
        Move::FailoverToAny(to) => vec![migrate(Some(node(to)?))],
        Move::FailoverAndReplace(to) => vec![migrate(None), replace(to)?],
        Move::ReplaceSecondary(to) => vec![replace(to)?],
        Move::ReplaceAndFailover(to) => vec![replace(to)?, migrate(None)],
        Move::ReplacePrimary(to) => vec![migrate(None), replace(to)?, migrate(None)],
        Move::ReplaceBoth(primary, secondary) => {
            vec![replace(primary)?, migrate(None), replace(secondary)?]
        }
    })
}

/// Searches until the cluster would accept all moves, then prints them.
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
            MoveFormatter::new(cluster, group).print_all(ctx, cluster, &solution.steps)?;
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

/// Submits the job sets in order and waits for each. Ctrl-C stops after the current set.
pub(super) async fn execute_job_sets(
    ctx: &mut Context<'_>,
    options: &OpOptions,
    cluster: &Cluster,
    sets: &[Vec<Job>],
) -> Result<(), CommandError> {
    for (set, number) in sets.iter().zip(1..) {
        if number > 1 && is_interrupted(ctx).await {
            let n_left = sets.len() + 1 - number;
            return ctx.warn(&format!("Interrupted: {n_left} sets of jobs were not carried out."));
        }
        print_line(
            ctx,
            &format!("Executing jobset {number} of {}, {} jobs", sets.len(), set.len()),
        )?;
        let mut requests = Vec::with_capacity(set.len());
        for job in set {
            let name = cluster.description.instance(job.step.instance).name.clone();
            let ops =
                build_opcodes(cluster, &job.step)?.into_iter().map(|op| ctx.request(op, options));
            requests.push((name, ops.collect()));
        }
        run_many_jobs(ctx, requests, SubmitArgs::default(), true).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use gantry_placement::cluster::{Layout, N1Rules, PrepareOptions};
    use gantry_placement::text::{DuplicateNames, read};

    use super::*;

    #[test]
    fn a_running_guest_is_migrated_and_never_restarted() {
        let node = |name: &str| format!("{name}|1000|0|900|1000|900|4|N|g|1\n");
        let instance =
            |name: &str, status| format!("{name}|100|100|1|{status}|Y|n1||sharedfile||1\n");
        let nodes = ["n1", "n2"].map(node).concat();
        let instances = [instance("up", "running"), instance("down", "ADMIN_down")].concat();
        let text = format!("g|g|preferred||\n\n{nodes}\n{instances}\n");
        let description = read(&text, DuplicateNames::Reject).expect("a cluster");
        let cluster = Cluster::new(description, &PrepareOptions::default()).expect("all known");
        let layout = Layout::from_description(&cluster, N1Rules::default());
        let target = cluster.nodes().next_back().expect("two");
        let restarts: Vec<bool> = cluster
            .instances()
            .map(|instance| {
                let from = layout.placement(instance);
                let action = Move::FailoverToAny(target);
                let step = Step { instance, action, from, to: from, score: 0.0 };
                let ops = build_opcodes(&cluster, &step).expect("valid names");
                let [OpCode::InstanceMigrate(op)] = ops.as_slice() else { panic!("{ops:?}") };
                let op = op.clone();
                assert_eq!(op.target_node.expect("any node would do").as_str(), "n2");
                op.allow_failover
            })
            .collect();
        assert_eq!(restarts, [false, true]);
    }
}
