//! The first half of a merge: the other cluster ends, and this one adds its objects.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_model::messages::{HandOver, Holdings, Merge};
use gantry_model::objects::{AdminState, Instance, Successor};
use gantry_model::opcodes::{InstanceDeactivateDisks, InstanceShutdown};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Args, CONTINUE, Conflicts};
use crate::confirm::ask;
use crate::context::{Context, Destination};
use crate::error::CommandError;
use crate::jobs::run_quietly;

/// How long other people's jobs may delay the end of the old cluster, whose guests are down.
const OTHER_JOBS: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn take_over(
    ctx: &mut Context<'_>,
    other: &mut Destination,
    args: &Args,
) -> Result<(), CommandError> {
    let ours = ctx.client().await?.cluster().await?.cluster;
    let theirs = ctx.client_of(other).await?;
    let holdings = theirs.holdings().await?;
    offer(ctx, holdings.clone(), args, true).await?;
    check_nodes_answer(ctx, &holdings, args).await?;
    let (name, n_up) = (&holdings.cluster.name, running(&holdings).count());
    if let Some(instance) = running(&holdings).next().filter(|_| args.skip_stop_instances) {
        let text = format!("instance {} of cluster {name} is not stopped", instance.name);
        return Err(CommandError::failure(text).hint("stop it, or leave out --skip-stop-instances"));
    }
    let (n_nodes, n_instances) = (holdings.nodes.len(), holdings.instances.len());
    ctx.say(&format!(
        "Cluster {name} can be merged into {}: {n_nodes} node(s) and {n_instances} instance(s).",
        ours.name
    ))?;
    if args.dry_run {
        return Ok(());
    }
    if holdings.successor.is_none() {
        if !args.force {
            let question = format!(
                "This shuts down its {n_up} running instance(s), and ends it for good.\nContinue?"
            );
            ask(ctx, &question, "Merge the clusters").await?;
        }
        ctx.hint_if_interrupted = Some(CONTINUE.to_owned());
        let successor = Successor { uuid: ours.uuid, name: ours.name.clone() };
        ctx.swap_cluster(other);
        let ended = end(ctx, &holdings, successor, args).await;
        ctx.swap_cluster(other);
        let hints = vec![format!("this is the answer of cluster {name}"), CONTINUE.to_owned()];
        ended.map_err(|error| CommandError { hints, ..error })?;
    }
    ctx.say("Adding its configuration")?;
    let offered = offer(ctx, theirs.holdings().await?, args, false).await;
    offered.map_err(|error| error.hint(format!("cluster {name} has ended; {CONTINUE}")))
}

fn running(holdings: &Holdings) -> impl Iterator<Item = &Instance> {
    holdings.instances.iter().filter(|instance| instance.admin_state == AdminState::Up)
}

async fn offer(
    ctx: &mut Context<'_>,
    holdings: Box<Holdings>,
    args: &Args,
    dry_run: bool,
) -> Result<(), CommandError> {
    let (name, is_strict) =
        (holdings.cluster.name.clone(), args.parameter_conflicts == Conflicts::Strict);
    let merge = Merge { holdings, groups: args.same_groups(), is_strict, dry_run };
    let report = ctx.client().await?.merge(&merge).await?;
    ctx.set_document(json!(report));
    for warning in report.warnings.iter().filter(|_| dry_run) {
        ctx.warn(&format!("Warning: {warning}"))?;
    }
    for conflict in &report.conflicts {
        ctx.warn(&format!("Conflict: {conflict}"))?;
    }
    match report.conflicts.len() {
        0 => Ok(()),
        n => Err(CommandError::failure(format!("{n} conflict(s) prevent merging cluster {name}"))),
    }
}

/// A firewall between the clusters must show before the old one ends.
async fn check_nodes_answer(
    ctx: &mut Context<'_>,
    holdings: &Holdings,
    args: &Args,
) -> Result<(), CommandError> {
    for node in &holdings.nodes {
        let mut direct = args.destination(Some(&node.address));
        let reached = ctx.client_of(&mut direct).await;
        direct.close().await;
        reached.map_err(|error| {
            let hints = vec![format!("node {} must be reachable from this cluster", node.name)];
            CommandError { hints, ..error }
        })?;
    }
    Ok(())
}

/// Runs against the other cluster. If it fails, that cluster's watcher restarts the guests.
async fn end(
    ctx: &mut Context<'_>,
    holdings: &Holdings,
    successor: Successor,
    args: &Args,
) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let pause = holdings.cluster.settings.watcher_pause;
    let was_paused = pause.and_then(|it| it.in_force_until((ctx.io.now)())).is_some();
    if !was_paused {
        client.pause_watcher(Some(args.watcher_pause_period)).await?;
    }
    let ended = stop_and_hand_over(ctx, holdings, successor, args).await;
    if ended.is_err() && (was_paused || client.pause_watcher(None).await.is_err()) {
        ctx.warn("Its guests stay down until you run `gnt-cluster watcher continue` there.")?;
    }
    ended
}

async fn stop_and_hand_over(
    ctx: &mut Context<'_>,
    holdings: &Holdings,
    successor: Successor,
    args: &Args,
) -> Result<(), CommandError> {
    ctx.say("Shutting down its instances")?;
    // Also those that are marked as stopped: they may run nevertheless, or have active disks.
    let stop = |instance: &Instance| {
        let shutdown = InstanceShutdown {
            instance_name: instance.name.clone(),
            timeout: args.shutdown_timeout.into(),
            no_remember: true,
            force: true,
            ignore_offline_nodes: false,
        };
        let disks = InstanceDeactivateDisks { instance_name: instance.name.clone(), force: true };
        vec![shutdown.into(), disks.into()]
    };
    run_quietly(ctx, holdings.instances.iter().map(stop).collect()).await?;
    ctx.say(&format!("Ending cluster {}", holdings.cluster.name))?;
    let epochs = holdings.instances.iter().map(|it| (it.uuid, it.last_epoch())).collect();
    let (client, hand_over) = (ctx.client().await?, HandOver { successor, epochs });
    let until = Instant::now() + OTHER_JOBS;
    loop {
        let answer = client.hand_over(&hand_over).await;
        let code = answer.as_ref().err().and_then(|error| Some(error.fault()?.code));
        if code != Some(FaultCode::TempInsufficientResources) || Instant::now() >= until {
            return Ok(answer?);
        }
        sleep(PAUSE).await;
    }
}
