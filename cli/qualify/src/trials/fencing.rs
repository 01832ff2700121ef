//! Switches a node off under a test guest, and puts the node back into service.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_client::views::InstanceView;
use gantry_model::names::NodeName;
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{NodeSetParams, OobCommand, OobOutcome, TagsDel, TagsSet};
use gantry_model::query::InstanceStatus;
use gantry_model::tags::TagObject;
use tokio::time::{Instant, sleep};

use crate::guest::Guest;
use crate::outcome::{Failure, Problem};
use crate::run_id::RunId;
use crate::session::{Cluster, Session};
use crate::site::NodeRow;

/// How long the cluster may take to fence the node and restart the guest. Half a minute is usual.
const FAILOVER_TIMEOUT: Duration = Duration::from_mins(5);

/// How long a machine may take from power-on until its daemon answers. Large servers test their
/// memory for many minutes.
const BOOT_TIMEOUT: Duration = Duration::from_mins(20);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A node cannot be marked online for a while after it was fenced. Each attempt is a job.
const ONLINE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the seconds from the power-off until the guest runs on another node.
pub(super) async fn test(session: &Session<'_>, guest: &mut Guest<'_>) -> Result<f64, Failure> {
    let cluster = session.cluster;
    let node = &session.site.node(guest.placement.node).name;
    let row: NodeRow = cluster.client.get(node.as_str()).await?;
    if row.drained || row.offline {
        return Err(Problem::NodeInUse.with("somebody else has drained it or marked it offline"));
    }
    // The tag tells a cleanup to put the node back into service.
    let object = TagObject::Node(node.clone());
    cluster.execute(TagsSet { object, tags: vec![session.run.tag()] }).await?;
    let mut substitutes = Vec::new();
    let trial = async {
        // No instance can arrive at a drained node, so what is checked next stays true.
        substitutes = drain(cluster, node).await?;
        switch_off_and_verify(session, guest, node).await
    };
    let result = trial.await;
    let restored = async {
        restore_node(cluster, session.run, node).await?;
        restore_roles(cluster, node, substitutes).await
    };
    let restored = restored.await;
    result.and_then(|seconds| restored.map(|()| seconds))
}

async fn list_candidates(cluster: &Cluster) -> Result<BTreeSet<NodeName>, Failure> {
    let nodes = cluster.client.list::<NodeRow>(&[]).await?.into_iter();
    Ok(nodes.filter(|node| node.master_candidate).map(|node| node.name).collect())
}

/// Returns the nodes that the drain has promoted to master candidate.
async fn drain(cluster: &Cluster, node: &NodeName) -> Result<Vec<NodeName>, Failure> {
    let before = list_candidates(cluster).await?;
    let op = NodeSetParams {
        drained: Some(true),
        auto_promote: true,
        ..NodeSetParams::new(node.clone())
    };
    cluster.execute(op).await?;
    Ok(list_candidates(cluster).await?.difference(&before).cloned().collect())
}

/// The operator may have chosen the candidates, for example one in each room.
async fn restore_roles(
    cluster: &Cluster,
    node: &NodeName,
    substitutes: Vec<NodeName>,
) -> Result<(), Failure> {
    let set_candidate = |node, is_candidate| {
        let op = NodeSetParams { master_candidate: Some(is_candidate), ..NodeSetParams::new(node) };
        cluster.execute(op)
    };
    if !substitutes.is_empty() {
        set_candidate(node.clone(), true).await?;
    }
    for substitute in substitutes {
        set_candidate(substitute, false).await?;
    }
    Ok(())
}

async fn switch_off_and_verify(
    session: &Session<'_>,
    guest: &mut Guest<'_>,
    node: &NodeName,
) -> Result<f64, Failure> {
    let cluster = session.cluster;
    let row: NodeRow = cluster.client.get(node.as_str()).await?;
    if let Some(other) =
        row.pinst_list.iter().chain(&row.sinst_list).find(|name| **name != guest.name)
    {
        return Err(Problem::NodeInUse.with(other));
    }
    let members = cluster.client.query_cluster().await?.raft_members;
    if let Some(silent) = members.silent.first() {
        return Err(
            Problem::NodeSilent.with(format!("{silent} holds the log, and does not answer"))
        );
    }

    let expected = guest.expect_from_now().await?;
    switch_power(cluster, node, OobAction::PowerOff).await?;
    let switched_at = Instant::now();
    loop {
        let instance: InstanceView = cluster.client.get(guest.name.as_str()).await?;
        let is_running = instance.status == Some(InstanceStatus::Running);
        if is_running && instance.primary_node != *node {
            break;
        }
        if switched_at.elapsed() > FAILOVER_TIMEOUT {
            return Err(Problem::NoFailover.with(if is_running {
                "the node still answers, so its controller may belong to another machine"
            } else {
                "`gantry job list` shows what the cluster has tried"
            }));
        }
        sleep(POLL_INTERVAL).await;
    }
    let seconds = switched_at.elapsed().as_secs_f64();
    guest.await_boot().await?;
    guest.verify(&expected).await?;
    Ok(seconds)
}

async fn switch_power(
    cluster: &Cluster,
    node: &NodeName,
    action: OobAction,
) -> Result<(), Failure> {
    let op = OobCommand { ignore_status: true, ..OobCommand::new(action, vec![node.clone()]) };
    let reports = cluster.execute(op).await?;
    if reports.iter().all(|report| matches!(report.outcome, OobOutcome::Done(_))) {
        Ok(())
    } else {
        Err(Problem::PowerControl.with(format!("`gantry node power status {node}` may say why")))
    }
}

/// Switches a node with the run's tag on, marks it online, ends its drain and removes the tag.
pub(crate) async fn restore_node(
    cluster: &Cluster,
    run: RunId,
    node: &NodeName,
) -> Result<(), Failure> {
    let query = async || cluster.client.get::<NodeRow>(node.as_str()).await;
    let row = query().await?;
    if row.powered == Some(false) {
        switch_power(cluster, node, OobAction::PowerOn).await?;
    }
    let deadline = Instant::now() + BOOT_TIMEOUT;
    loop {
        let row = query().await?;
        let change = NodeSetParams {
            offline: row.offline.then_some(false),
            drained: row.drained.then_some(false),
            ..NodeSetParams::new(node.clone())
        };
        let attempt = if change.changes_nothing() {
            match cluster.client.query_usage(row.uuid).await {
                Ok(_) => break,
                Err(error) => Err(Failure::from(error)),
            }
        } else {
            cluster.execute(change).await.map_err(Failure::from)
        };
        if let Err(failure) = attempt {
            if Instant::now() > deadline {
                return Err(Problem::NodeStaysDown.with(failure.details));
            }
            sleep(ONLINE_RETRY_INTERVAL).await;
            // The cluster may have fenced it only after it was switched on.
            if query().await?.powered == Some(false) {
                switch_power(cluster, node, OobAction::PowerOn).await?;
            }
        }
    }
    let object = TagObject::Node(node.clone());
    Ok(cluster.execute(TagsDel { object, tags: vec![run.tag()] }).await?)
}
