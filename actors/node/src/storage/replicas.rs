//! Reports this node's replicas to the master, and asks for permission before one is used alone.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::replicas::{DataState, ReplicaStatus};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::messages::{ReplicaReportAck, ReplicaVerdict, ReportReplicas, cluster_path};
use gantry_storage::{Arbiter, Mirror, ObservedReplica, StorageError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::actors::hypervisor::GUEST_TIMEOUT;
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};
use crate::tables::replicas::LastReport;

/// How often running replicas are inspected. A fenced guest pauses this much longer when its link
/// fails, and any other guest writes to one replica for this long before the master knows.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often an unchanged report is repeated, and how often a node without replicas checks for any.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// How long the master may take to commit one report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call waits for permission. A lower value fails jobs during an election.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The maximum number of attempts at one report. It is repeated immediately if the log or the
/// fencing policy has changed.
const ATTEMPTS_MAX: u32 = 5;

/// Why the node reports.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Poll,
    /// A job needs the Raft log to be up to date.
    Call,
    /// This replica is about to be used.
    Use(DiskUuid),
}

struct LogArbiter(Weak<NodeEnv>);

impl Arbiter for LogArbiter {
    fn request_use(&self, disk: DiskUuid) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(
            async move { permit(&*self.0.upgrade().ok_or_else(not_running_fault)?, disk).await },
        )
    }
}

fn mirrors(env: &NodeEnv) -> impl Iterator<Item = &dyn Mirror> {
    env.storage.iter().filter_map(|storage| storage.capabilities().mirror)
}

/// Makes the node's storage backends ask the master before they use a replica.
pub(crate) fn set_arbiters(env: &Arc<NodeEnv>) {
    for mirror in mirrors(env) {
        mirror.set_arbiter(Arc::new(LogArbiter(Arc::downgrade(env))));
    }
}

/// Reports each change, until the future is dropped.
pub(crate) async fn watch(env: Arc<NodeEnv>) {
    let mut was_waiting = false;
    loop {
        let mut last = env.replicas.last.lock().await;
        let outcome = exchange(&env, &mut last, Trigger::Poll).await;
        let is_waiting = outcome.is_err() && last.seen.iter().any(|status| status.is_request);
        match outcome {
            Err(fault) if is_waiting && !was_waiting => tracing::warn!(
                reason = fault.one_line(),
                "writes are suspended until a replica reaches its peer or the master"
            ),
            Err(fault) => {
                tracing::debug!(reason = fault.one_line(), "could not report the replicas");
            }
            Ok(_) => {}
        }
        was_waiting = is_waiting;
        let is_idle = last.seen.is_empty();
        drop(last);
        if is_idle {
            let _changed_or_timed_out =
                tokio::time::timeout(REPEAT_INTERVAL, env.replicas.changed.notified()).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns once the Raft log has the replicas' current state and they follow the fencing policy.
pub(crate) async fn report(env: &NodeEnv) -> Result<(), Fault> {
    exchange_with_retries(env, Trigger::Call).await.map(drop)
}

/// See [`Arbiter::request_use`].
pub(crate) async fn permit(env: &NodeEnv, disk: DiskUuid) -> Result<(), Fault> {
    let text = match exchange_with_retries(env, Trigger::Use(disk)).await? {
        Some(ReplicaVerdict::Recorded | ReplicaVerdict::Unknown) => return Ok(()),
        Some(ReplicaVerdict::Refused(fault)) => return Err(fault),
        Some(ReplicaVerdict::Superseded(_)) => "the instance has failed over to another node",
        Some(ReplicaVerdict::Obsolete) | None => "the replica was stopped meanwhile",
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Repeats the exchange until a master answers.
async fn exchange_with_retries(
    env: &NodeEnv,
    trigger: Trigger,
) -> Result<Option<ReplicaVerdict>, Fault> {
    env.replicas.changed.notify_one();
    let deadline = Instant::now() + PERMIT_TIMEOUT;
    loop {
        let mut last = env.replicas.last.lock().await;
        let fault = match exchange(env, &mut last, trigger).await {
            Ok(verdict) => return Ok(verdict),
            Err(fault) => fault,
        };
        // Two replicas that agree need no master, so `gantry local start` works without one.
        let is_safe = |status: &ReplicaStatus| {
            trigger == Trigger::Use(status.disk)
                && status.is_in_sync()
                && (status.is_fenced || last.wants_fencing == Some(false))
        };
        if last.seen.iter().any(is_safe) {
            return Ok(Some(ReplicaVerdict::Unknown));
        }
        drop(last);
        if Instant::now() >= deadline {
            let fault = fault.context("ask the master which replica is current");
            return Err(Fault { code: FaultCode::EnvironmentError, ..fault });
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Reports once. Returns the verdict on the replica that is about to be used, if there is one.
async fn exchange(
    env: &NodeEnv,
    last: &mut LastReport,
    trigger: Trigger,
) -> Result<Option<ReplicaVerdict>, Fault> {
    for _ in 0..ATTEMPTS_MAX {
        let previous = std::mem::take(&mut last.seen);
        let observed = observe(env, last.wants_fencing, trigger).await;
        let observed = observed.map_err(|error| disk_fault(&error, "inspect the replicas"))?;
        last.seen = observed.iter().map(|(_, replica)| replica.status).collect();
        let is_known = last.seen == previous
            && last.acknowledged.is_some_and(|at| at.elapsed() < REPEAT_INTERVAL);
        if observed.is_empty() || (trigger == Trigger::Poll && is_known) {
            return Ok(None);
        }

        last.acknowledged = None;
        let report = ReportReplicas {
            node: env.node,
            seen_after: last.revision,
            replicas: last.seen.clone(),
        };
        let ReplicaReportAck { revision, wants_fencing, verdicts } = send(env, report).await?;
        last.revision = revision;
        let is_policy_new = last.wants_fencing.replace(wants_fencing) != Some(wants_fencing);
        let mut requested_verdict = None;
        for ((mirror, replica), verdict) in observed.iter().zip(&verdicts) {
            end_suspensions(env, *mirror, replica, verdict).await?;
            if trigger == Trigger::Use(replica.status.disk) {
                requested_verdict = Some(verdict.clone());
            }
        }
        if is_policy_new || verdicts.contains(&ReplicaVerdict::Obsolete) {
            continue;
        }
        let is_pending = verdicts.contains(&ReplicaVerdict::Unknown)
            || last.seen.iter().any(|status| status.is_request);
        last.acknowledged = (!is_pending).then(Instant::now);
        return Ok(requested_verdict);
    }
    Err(Fault::new(FaultCode::WrongState, "the state of the replicas keeps changing"))
}

/// Applies the fencing policy to the running replicas, and returns their state.
async fn observe(
    env: &NodeEnv,
    wants_fencing: Option<bool>,
    trigger: Trigger,
) -> Result<Vec<(&dyn Mirror, ObservedReplica)>, StorageError> {
    let mut replicas = Vec::new();
    for mirror in mirrors(env).collect::<Vec<_>>() {
        let mut observed = mirror.observe().await?;
        let mut has_changed = false;
        for ObservedReplica { status, .. } in &observed {
            // Until a master has answered, the policy is unknown. Only a replica that is about to
            // be used is changed then: it gets fenced, which is the safe choice.
            let should_fence =
                wants_fencing.unwrap_or(status.is_fenced || trigger == Trigger::Use(status.disk));
            let should_fence = should_fence && status.is_primary;
            if status.is_fenced == should_fence || status.data == DataState::Diskless {
                continue;
            }
            has_changed = true;
            // On failure the report shows it as unfenced, which prevents an automatic failover.
            if let Err(error) = mirror.set_fencing(status.disk, should_fence).await {
                let reason = disk_fault(&error, "set the fencing policy").one_line();
                tracing::warn!(
                    disk = %status.disk,
                    reason,
                    "a replica has the wrong fencing policy"
                );
            }
        }
        if has_changed {
            observed = mirror.observe().await?;
        }
        for mut replica in observed {
            let status = &mut replica.status;
            status.is_request |= trigger == Trigger::Use(status.disk);
            if !status.is_primary || status.data == DataState::Diskless {
                // This replica cannot write alone, and gets the policy before it can.
                status.is_fenced = wants_fencing.unwrap_or(true);
            }
            replicas.push((mirror, replica));
        }
    }
    Ok(replicas)
}

async fn end_suspensions(
    env: &NodeEnv,
    mirror: &dyn Mirror,
    replica: &ObservedReplica,
    verdict: &ReplicaVerdict,
) -> Result<(), Fault> {
    if replica.suspensions.is_empty() {
        return Ok(());
    }
    match verdict {
        ReplicaVerdict::Recorded | ReplicaVerdict::Unknown => {}
        ReplicaVerdict::Obsolete | ReplicaVerdict::Refused(_) => return Ok(()),
        ReplicaVerdict::Superseded(instance) => kill_guest(env, *instance).await?,
    }
    tracing::warn!(disk = %replica.status.disk, "a replica continues without its peer");
    for suspension in &replica.suspensions {
        mirror.resume(*suspension).await.map_err(|error| disk_fault(&error, "resume writes"))?;
    }
    Ok(())
}

/// Kills a guest, which must not see its suspended writes complete. Its process cannot exit until
/// they do, so the stop is expected to fail after it has sent its signal. If the hypervisor does
/// not answer at all, the signal may not have been sent, and this fails.
async fn kill_guest(env: &NodeEnv, instance: InstanceUuid) -> Result<(), Fault> {
    tracing::warn!(%instance, "killing a suspended guest whose instance has failed over");
    for handle in env.hypervisor_actors.candidates(instance) {
        let request = async { handle.hypervisor.stop(instance, Duration::ZERO.into()).await };
        if let Err(error) = handle.guard(GUEST_TIMEOUT, request).await? {
            let reason = guest_fault(&error, "kill the guest").one_line();
            tracing::debug!(%instance, reason, "a suspended guest has not ended yet");
        }
    }
    Ok(())
}

/// Sends the report through the node's actor, because [`NodeEnv`] holds no actor system.
async fn send(env: &NodeEnv, report: ReportReplicas) -> Result<ReplicaReportAck, Fault> {
    let (sender, answer) = oneshot::channel();
    let sent = env.tasks.get().ok_or_else(not_running_fault)?.spawn_with(move |system| {
        let master = system.actor_ref::<ReportReplicas>(cluster_path());
        let request = master.ask(report, REPORT_TIMEOUT);
        async move { drop(sender.send(request.await)) }
    });
    sent.map_err(|_| not_running_fault())?;
    answer.await.map_err(|_| not_running_fault())?.map_err(|error| Fault::from_ask(&error))?
}

fn not_running_fault() -> Fault {
    Fault::new(FaultCode::EnvironmentError, "the node is starting or stopping")
}
