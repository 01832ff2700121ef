//! Health and quorum checks before nodes go out of service and after they return.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_model::messages::ClusterInfo;
use gantry_model::names::GroupName;
use gantry_model::opcodes::ClusterVerifyGroup;
use gantry_model::verify::Code;
use tokio::time::{Instant, sleep};

use super::progress::{RollingNode, join_names, query_nodes};
use super::rounds::n_spare_voters;

/// The interval between checks. Each health check runs a job.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// An error message lists at most this many findings.
const SHOWN_MAX: usize = 5;

/// Fails if `gnt-cluster verify` reports an error whose code is not in `ignored`.
pub(super) async fn check_health(
    ctx: &mut Context<'_>,
    ignored: &[Code],
) -> Result<(), CommandError> {
    let verdict = ctx.client().await?.query_health(None).await?;
    let findings = verdict.parts.iter().flat_map(|part| &part.findings);
    let errors = findings
        .filter(|finding| finding.problem.is_error && !ignored.contains(&finding.problem.code));
    let lines = errors.take(SHOWN_MAX).map(|finding| {
        format!(
            "\n  {} {}: {}",
            finding.problem.code.as_str(),
            finding.object,
            finding.problem.text
        )
    });
    match lines.collect::<String>() {
        lines if lines.is_empty() => Ok(()),
        lines => Err(CommandError::failure(format!("the cluster is not healthy:{lines}"))
            .hint("`gnt-cluster verify` says what to do; --ignore-errors CODE accepts a finding")),
    }
}

/// Verifies the groups of `nodes` repeatedly until the cluster is healthy or `timeout` expires.
pub(super) async fn await_health(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    ignored: &[Code],
    timeout: Duration,
) -> Result<(), CommandError> {
    let deadline = Instant::now() + timeout;
    // The nodes still count as out of service, so the N+1 check would require an extra spare node.
    let ignored = [ignored, &[Code::NodeN1]].concat();
    let groups: BTreeSet<_> = nodes.iter().map(|node| node.group.clone()).collect();
    let job = |group_name: &GroupName| {
        let op = ClusterVerifyGroup {
            group_name: group_name.clone(),
            debug_simulate_errors: false,
            error_codes: false,
            ignore_errors: ignored.clone(),
            verbose: false,
            skip_checks: Vec::new(),
        };
        vec![op.into()]
    };
    loop {
        let ends = run_quietly(ctx, groups.iter().map(job).collect()).await?;
        let mut result = check_health(ctx, &ignored).await;
        // Hook failures appear only in the job's result.
        let failed =
            ends.iter().find(|end| matches!(end.output::<ClusterVerifyGroup>(), Ok(Some(false))));
        if let (Ok(()), Some(end)) = (&result, failed) {
            result = Err(CommandError::failure("the verification has found an error")
                .hint(format!("for details, run `gantry job info {}`", end.job)));
        }
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the voters outside `nodes` form a quorum. A voter that has just restarted needs some
/// time to respond again.
pub(super) async fn await_quorum(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    timeout: Duration,
) -> Result<ClusterInfo, CommandError> {
    let deadline = Instant::now() + timeout;
    loop {
        let mut info = ctx.client().await?.query_cluster().await?;
        let is_leaving = |name: &String| nodes.iter().any(|node| node.name.as_str() == name);
        info.raft_members.silent.retain(|name| !is_leaving(name));
        let n_leaving = info.raft_members.voters.iter().filter(|name| is_leaving(name)).count();
        // A single voter has no quorum to lose: it hands over, or the cluster waits for its return.
        if n_leaving <= n_spare_voters(&info.raft_members) || info.raft_members.voters.len() == 1 {
            return Ok(info);
        }
        if Instant::now() >= deadline {
            let text = format!("the cluster would have no master without {}", join_names(nodes));
            return Err(CommandError::failure(text)
                .hint("`gnt-cluster info` shows which voting nodes do not answer"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Makes another candidate the master if the current master is one of `nodes`.
pub(super) async fn hand_over(
    ctx: &mut Context<'_>,
    info: &ClusterInfo,
    nodes: &[RollingNode],
) -> Result<(), CommandError> {
    if nodes.iter().all(|node| node.uuid != info.master.uuid) {
        return Ok(());
    }
    // Reload the nodes, because the others in this round have been tagged since it was planned.
    let all_nodes = query_nodes(ctx).await?;
    let is_in =
        |names: &[String], node: &RollingNode| names.iter().any(|name| name == node.name.as_str());
    let is_eligible = |node: &&RollingNode| {
        node.is_candidate
            && !node.is_offline
            && !node.progress.is_out_of_service
            && node.uuid != info.master.uuid
            && !is_in(&info.raft_members.silent, node)
    };
    let rank = |node: &&RollingNode| {
        (!is_in(&info.raft_members.voters, node), node.progress.todo.is_some())
    };
    let Some(next) = all_nodes.iter().filter(is_eligible).min_by_key(rank) else {
        return ctx.warn(
            "  Warning: there is no other master candidate; no job runs while this one is down",
        );
    };
    ctx.print_line(&format!("  Making {} the master", next.name))?;
    Ok(ctx.client().await?.fail_over_master(next.uuid).await?)
}
