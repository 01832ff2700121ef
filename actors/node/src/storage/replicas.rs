//! Reports a backend's replicas to the master, and asks for permission before one is used alone.

use std::time::Duration;

use gantry_model::config::replicas::{DataState, ReplicaStatus};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, Revision};
use gantry_model::messages::{ReplicaReportAck, ReplicaVerdict, ReportReplicas, cluster_path};
use gantry_runtime::System;
use gantry_storage::{Mirror, ObservedReplica, StorageError};
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use super::GuardedStorage;
use super::handle::Trigger;
use crate::faults::{disk_fault, guest_fault};
use crate::hypervisor::{GUEST_TIMEOUT, HypervisorActors};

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

#[derive(Default)]
struct LastReport {
    revision: Revision,
    /// `None` until a master has answered.
    wants_fencing: Option<bool>,
    /// The replicas as last observed.
    seen: Vec<ReplicaStatus>,
    /// When the master acknowledged `seen`, unless the report must be repeated.
    acknowledged: Option<Instant>,
}

/// The exchange with the master about the replicas of one backend. The backend's actor owns it, and
/// not the disk actors: one command lists all replicas, and does not say whose disks they are.
pub(crate) struct ReplicaReporter {
    system: System,
    hypervisors: HypervisorActors,
    mirror: GuardedStorage,
    /// Locked from observing the replicas until the master has answered.
    last: Mutex<LastReport>,
    changed: Notify,
}

impl ReplicaReporter {
    pub(crate) fn new(
        system: System,
        hypervisors: HypervisorActors,
        mirror: GuardedStorage,
    ) -> Self {
        Self { system, hypervisors, mirror, last: Mutex::default(), changed: Notify::new() }
    }

    /// Makes [`Self::watch`] look for replicas soon, because a call may have started one.
    pub(crate) fn notify_change(&self) {
        self.changed.notify_one();
    }

    /// Reports each change, until the future is dropped.
    pub(crate) async fn watch(&self) {
        let mut was_waiting = false;
        loop {
            let mut last = self.last.lock().await;
            let outcome = self.exchange(&mut last, Trigger::Poll).await;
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
                    tokio::time::timeout(REPEAT_INTERVAL, self.changed.notified()).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reports now. For [`Trigger::Use`], fails unless the replica may be used.
    pub(crate) async fn report(&self, trigger: Trigger) -> Result<(), Fault> {
        let verdict = self.exchange_with_retries(trigger).await?;
        if !matches!(trigger, Trigger::Use(_)) {
            return Ok(());
        }
        let text = match verdict {
            Some(ReplicaVerdict::Recorded | ReplicaVerdict::Unknown) => return Ok(()),
            Some(ReplicaVerdict::Refused(fault)) => return Err(fault),
            Some(ReplicaVerdict::Superseded(_)) => "the instance has failed over to another node",
            Some(ReplicaVerdict::Obsolete) | None => "the replica was stopped meanwhile",
        };
        Err(Fault::new(FaultCode::WrongState, text))
    }

    /// Repeats the exchange until a master answers.
    async fn exchange_with_retries(
        &self,
        trigger: Trigger,
    ) -> Result<Option<ReplicaVerdict>, Fault> {
        self.notify_change();
        let deadline = Instant::now() + PERMIT_TIMEOUT;
        loop {
            let mut last = self.last.lock().await;
            let fault = match self.exchange(&mut last, trigger).await {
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
        &self,
        last: &mut LastReport,
        trigger: Trigger,
    ) -> Result<Option<ReplicaVerdict>, Fault> {
        for _ in 0..ATTEMPTS_MAX {
            let previous = std::mem::take(&mut last.seen);
            let observed = observe(&self.mirror, last.wants_fencing, trigger).await;
            let observed = observed.map_err(|error| disk_fault(&error, "inspect the replicas"))?;
            last.seen = observed.iter().map(|replica| replica.status).collect();
            let is_known = last.seen == previous
                && last.acknowledged.is_some_and(|at| at.elapsed() < REPEAT_INTERVAL);
            if observed.is_empty() || (trigger == Trigger::Poll && is_known) {
                return Ok(None);
            }

            last.acknowledged = None;
            let report = ReportReplicas {
                node: self.system.node().into(),
                seen_after: last.revision,
                replicas: last.seen.clone(),
            };
            let ReplicaReportAck { revision, wants_fencing, verdicts } = self.send(report).await?;
            last.revision = revision;
            let is_policy_new = last.wants_fencing.replace(wants_fencing) != Some(wants_fencing);
            let mut requested_verdict = None;
            for (replica, verdict) in observed.iter().zip(&verdicts) {
                end_suspensions(&self.hypervisors, &self.mirror, replica, verdict).await?;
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

    async fn send(&self, report: ReportReplicas) -> Result<ReplicaReportAck, Fault> {
        let master = self.system.actor_ref::<ReportReplicas>(cluster_path());
        master.ask(report, REPORT_TIMEOUT).await.map_err(|error| Fault::from_ask(&error))?
    }
}

/// Applies the fencing policy to the running replicas, and returns their state.
async fn observe(
    mirror: &dyn Mirror,
    wants_fencing: Option<bool>,
    trigger: Trigger,
) -> Result<Vec<ObservedReplica>, StorageError> {
    let mut observed = mirror.observe().await?;
    let mut has_changed = false;
    for ObservedReplica { status, .. } in &observed {
        // Until a master has answered, the policy is unknown. Only a replica that is about to be
        // used is changed then: it gets fenced, which is the safe choice.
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
    for replica in &mut observed {
        let status = &mut replica.status;
        status.is_request |= trigger == Trigger::Use(status.disk);
        if !status.is_primary || status.data == DataState::Diskless {
            // This replica cannot write alone, and gets the policy before it can.
            status.is_fenced = wants_fencing.unwrap_or(true);
        }
    }
    Ok(observed)
}

async fn end_suspensions(
    hypervisors: &HypervisorActors,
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
        ReplicaVerdict::Superseded(instance) => kill_guest(hypervisors, *instance).await?,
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
async fn kill_guest(hypervisors: &HypervisorActors, instance: InstanceUuid) -> Result<(), Fault> {
    tracing::warn!(%instance, "killing a suspended guest whose instance has failed over");
    for handle in hypervisors.candidates(instance) {
        let request = async { handle.hypervisor.stop(instance, Duration::ZERO.into()).await };
        if let Err(error) = handle.guard(GUEST_TIMEOUT, request).await? {
            let reason = guest_fault(&error, "kill the guest").one_line();
            tracing::debug!(%instance, reason, "a suspended guest has not ended yet");
        }
    }
    Ok(())
}
