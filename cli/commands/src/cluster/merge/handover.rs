//! The first half of a merge: the other cluster is retired, and this one imports its configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_client::Client;
use gantry_client::views::InstanceStatusView;
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::{Context, OtherCluster};
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_framework::output::join_names;
use gantry_model::config::{AdminState, Instance, Successor};
use gantry_model::errors::FaultCode;
use gantry_model::messages::{ClusterInventory, HandOver, Merge, MergeTags};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceDeactivateDisks, InstanceShutdown, TagsDel, TagsSet};
use gantry_model::query::InstanceStatus;
use gantry_model::tags::TagObject;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Args, Conflicts, RESUME_HINT, with_other_cluster_hint};

/// How long unrelated jobs may delay the handover while the old cluster's guests are down.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) async fn take_over(
    ctx: &mut Context<'_>,
    other: &mut OtherCluster,
    args: &Args,
    tags: &MergeTags,
) -> Result<(), CommandError> {
    let other_client = ctx.client_for(other).await.map_err(with_other_cluster_hint)?;
    let holdings = other_client
        .query_inventory()
        .await
        .map_err(|error| with_other_cluster_hint(error.into()))?;
    let warnings = submit_merge(ctx, holdings.clone(), args, true).await?;
    for warning in &warnings {
        ctx.warn(&format!("Warning: {warning}"))?;
    }
    check_nodes_answer(ctx, &holdings, args).await?;
    let name = &holdings.cluster.name;
    let up = Vec::from_iter(running_instances(&holdings));
    if args.skip_stop_instances && !up.is_empty() {
        let text = format!("these instances of cluster {name} are not stopped: {}", join_names(up));
        return Err(
            CommandError::failure(text).hint("stop them, or leave out --skip-stop-instances")
        );
    }
    let n_nodes = holdings.nodes.len();
    let n_instances = holdings.instances.len();
    ctx.print_line(&format!(
        "Cluster {name} can be merged: {n_nodes} node(s), {n_instances} instance(s)."
    ))?;
    if args.dry_run {
        return Ok(());
    }
    if holdings.successor.is_none() {
        if !args.force {
            let question = format!(
                "This shuts down its {} running instance(s), and ends it for good.\nContinue?",
                up.len()
            );
            confirm_or_abort(ctx, &question, "Merge the clusters").await?;
        }
        ctx.hint_if_interrupted = Some(RESUME_HINT.to_owned());
        retire_other_cluster(ctx, other, &holdings, args, tags).await?;
    }
    ctx.print_line("Adding its configuration")?;
    let result = submit_merge(ctx, other_client.query_inventory().await?, args, false).await;
    result.map(drop).map_err(|error| error.hint(format!("cluster {name} has ended; {RESUME_HINT}")))
}

fn running_instances(holdings: &ClusterInventory) -> impl Iterator<Item = &str> {
    let up = holdings.instances.iter().filter(|instance| instance.admin_state == AdminState::Up);
    up.map(|instance| instance.name.as_str())
}

/// Submits the other cluster's configuration for merging, and returns the warnings.
async fn submit_merge(
    ctx: &mut Context<'_>,
    inventory: Box<ClusterInventory>,
    args: &Args,
    dry_run: bool,
) -> Result<Vec<String>, CommandError> {
    let name = inventory.cluster.name.clone();
    let is_strict = args.parameter_conflicts == Conflicts::Strict;
    let merge = Merge { inventory, groups: args.group_conflict_policy(), is_strict, dry_run };
    let report = ctx.client().await?.merge(&merge).await?;
    ctx.set_document(json!(report));
    for conflict in &report.conflicts {
        ctx.warn(&format!("Conflict: {conflict}"))?;
    }
    match report.conflicts.len() {
        0 => Ok(report.warnings),
        n => Err(CommandError::failure(format!("{n} conflict(s) prevent merging cluster {name}"))),
    }
}

/// Detects a firewall between the clusters before the old cluster is retired.
async fn check_nodes_answer(
    ctx: &mut Context<'_>,
    holdings: &ClusterInventory,
    args: &Args,
) -> Result<(), CommandError> {
    for node in &holdings.nodes {
        let mut direct = args.destination(Some(&node.address));
        let result = ctx.client_for(&mut direct).await;
        direct.close().await;
        result.map_err(|error| {
            let hints = vec![format!("node {} must be reachable from this cluster", node.name)];
            CommandError { hints, ..error }
        })?;
    }
    Ok(())
}

/// Retires the other cluster. If that fails, its watcher restarts the guests.
async fn retire_other_cluster(
    ctx: &mut Context<'_>,
    other: &mut OtherCluster,
    holdings: &ClusterInventory,
    args: &Args,
    tags: &MergeTags,
) -> Result<(), CommandError> {
    // This tag prevents this cluster from being merged into another one in the meantime.
    let object = TagObject::Cluster;
    let pending = vec![tags.pending.clone()];
    let mark = TagsSet { object: object.clone(), tags: pending.clone() };
    run_quietly(ctx, vec![vec![mark.into()]]).await?;
    let other_client = ctx.client_for(other).await?;
    let pause = holdings.cluster.settings.watcher_pause;
    let was_paused = pause.and_then(|pause| pause.in_force_until((ctx.io.now)())).is_some();
    if !was_paused {
        other_client.pause_watcher(Some(args.watcher_pause_period)).await?;
    }
    ctx.print_line("Shutting down its instances")?;
    ctx.swap_cluster(other);
    let stopped = stop_instances(ctx, holdings, args).await;
    ctx.swap_cluster(other);
    let result = match stopped {
        Ok(()) => hand_over(ctx, &other_client, holdings, args).await,
        Err(error) => Err(CommandError { hints: Vec::new(), ..error }),
    };
    let Err(error) = result else { return Ok(()) };
    if !other_client.query_inventory().await.is_ok_and(|current| current.successor.is_none()) {
        return Err(error.hint(RESUME_HINT));
    }
    if was_paused || other_client.pause_watcher(None).await.is_err() {
        ctx.warn("Its guests stay down until you run `gnt-cluster watcher continue` there.")?;
    }
    run_quietly(ctx, vec![vec![TagsDel { object, tags: pending }.into()]]).await?;
    Err(error.hint(format!("cluster {} stays in service", holdings.cluster.name)))
}

/// Stops all instances of the other cluster, to which `ctx` must point. Instances that were running
/// stay marked as up.
async fn stop_instances(
    ctx: &mut Context<'_>,
    holdings: &ClusterInventory,
    args: &Args,
) -> Result<(), CommandError> {
    let instances: Vec<InstanceStatusView> = ctx.client().await?.list(&[]).await?;
    let user_down: BTreeSet<InstanceName> = instances
        .into_iter()
        .filter(|instance| instance.status == Some(InstanceStatus::UserDown))
        .map(|instance| instance.name)
        .collect();
    // Include instances that are marked as down: they may be running anyway, or have active disks.
    let stop = |instance: &Instance| {
        let shutdown = InstanceShutdown {
            instance_name: instance.name.clone(),
            timeout: args.shutdown_timeout.into(),
            no_remember: !user_down.contains(&instance.name),
            force: true,
            ignore_offline_nodes: false,
        };
        let disks = InstanceDeactivateDisks { instance_name: instance.name.clone(), force: true };
        vec![shutdown.into(), disks.into()]
    };
    run_quietly(ctx, holdings.instances.iter().map(stop).collect()).await.map(drop)
}

/// Hands the other cluster over at exactly the revision that this cluster has checked, because its
/// configuration cannot be changed afterwards.
async fn hand_over(
    ctx: &mut Context<'_>,
    other_client: &Client,
    before: &ClusterInventory,
    args: &Args,
) -> Result<(), CommandError> {
    ctx.print_line(&format!("Ending cluster {}", before.cluster.name))?;
    let ours = ctx.client().await?.query_cluster().await?.cluster;
    let successor = Successor { uuid: ours.uuid, name: ours.name.clone() };
    let epochs =
        before.instances.iter().map(|instance| (instance.uuid, instance.last_epoch())).collect();
    let mut request = HandOver { successor, expected: before.revision, epochs };
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    loop {
        let current = other_client.query_inventory().await?;
        request.expected = current.revision;
        submit_merge(ctx, current, args, true).await?;
        let result = other_client.hand_over(&request).await;
        let code = result.as_ref().err().and_then(|error| Some(error.fault()?.code));
        if code != Some(FaultCode::TempInsufficientResources) || Instant::now() >= deadline {
            return Ok(result?);
        }
        sleep(RETRY_DELAY).await;
    }
}
