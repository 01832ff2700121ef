//! The task that renews the lease and feeds the watchdog.
//!
//! It is not an actor, because a restart could reorder its operations on the device. If it panics,
//! its supervisor starts it again.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::Revision;
use gantry_model::lease::{GRANT_AGE_MAX, Lease, LeaseVerdict, WatchdogStatus};
use gantry_model::messages::{RelayRenewal, RenewLease, cluster_path};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::System;
use gantry_wire::{ErrorChain, NodeId, Role};
use tokio::time::Instant;

use super::NodeFencing;

/// The pause between renewals. Each costs the master a round trip to the voters; a higher value
/// shortens the outage that a node survives.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a request that has failed. A higher value wastes the rest of the lease.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a hypervisor may take to show that it has no guests. Renewals wait meanwhile.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks for a lease and renews it until it is released, unless that is already happening.
pub(crate) fn start_renewals(system: &System, fencing: &Arc<NodeFencing>) {
    let Ok(turn) = Arc::clone(&fencing.renewing).try_lock_owned() else { return };
    let own_system = system.clone();
    let fencing = Arc::clone(fencing);
    system.supervise("lease", move || {
        let _kept_across_restarts = &turn;
        let system = own_system.clone();
        let fencing = Arc::clone(&fencing);
        LeaseHolder { system, fencing, armed_for: None, relay: None }.run()
    });
}

struct LeaseHolder {
    system: System,
    fencing: Arc<NodeFencing>,
    /// The lease for which this task has started the watchdog.
    armed_for: Option<Revision>,
    /// The Raft member that passes the requests on, if the master itself was unreachable.
    relay: Option<NodeId>,
}

impl LeaseHolder {
    async fn run(mut self) {
        while !self.fencing.env.is_closing() {
            let pause = self.renew().await;
            if !self.fencing.may_hold_lease() && self.armed_for.is_none() {
                self.allow_starts(true);
                return;
            }
            tokio::time::sleep(pause).await;
        }
        if self.fencing.may_hold_lease() && !self.disarm_if_idle().await {
            self.fencing.watchdog.close();
            tracing::warn!(
                "the watchdog stays armed, and resets this machine unless the daemon returns and \
                 reaches a master in time"
            );
        }
    }

    /// Asks once, acts on the answer, and returns how long to wait before the next request.
    async fn renew(&mut self) -> Duration {
        let asked_at = Instant::now();
        match self.ask().await {
            Ok(LeaseVerdict::Feed(lease)) => {
                if let Err(fault) = self.feed(lease, asked_at).await {
                    tracing::error!(fault = fault.one_line(), "giving up the watchdog lease");
                    *self.fencing.failure.lock() = Some((Instant::now(), fault.one_line()));
                }
                if lease.is_armed { RENEW_INTERVAL } else { RETRY_DELAY }
            }
            Ok(LeaseVerdict::Disarm) => {
                if let Err(fault) = self.release().await {
                    tracing::error!(fault = fault.one_line(), "could not stop using the watchdog");
                }
                RENEW_INTERVAL
            }
            Ok(LeaseVerdict::Expired) => {
                self.handle_refusal("it has expired").await;
                RENEW_INTERVAL
            }
            Err(fault) => {
                self.relay = self.next_relay();
                self.handle_refusal(&fault.one_line()).await;
                RETRY_DELAY
            }
        }
    }

    async fn ask(&self) -> Result<LeaseVerdict, Fault> {
        let watchdog = if self.fencing.is_watchdog_broken() {
            WatchdogStatus::Broken
        } else {
            self.armed_for.map_or(WatchdogStatus::Ready, WatchdogStatus::Armed)
        };
        let answer = match self.relay {
            Some(relay) => {
                let agent = self.system.remote::<RelayRenewal>(relay, node_path(relay.into()));
                agent.ask(RelayRenewal { watchdog }, GRANT_AGE_MAX).await
            }
            None => {
                let cluster = self.system.actor_ref::<RenewLease>(cluster_path());
                cluster
                    .ask(RenewLease { node: self.fencing.env.node, watchdog }, GRANT_AGE_MAX)
                    .await
            }
        };
        answer.map_err(|error| Fault::from_ask(&error))?
    }

    /// Takes the connected Raft members in turn, and then the master again. The voters connect to
    /// a node as soon as the master misses it.
    fn next_relay(&self) -> Option<NodeId> {
        let link = self.system.link()?;
        let members = link.peers().into_iter().filter(|peer| peer.role == Role::Candidate);
        let members = members.map(|peer| peer.node);
        members.filter(|member| Some(*member) > self.relay && link.is_connected(*member)).min()
    }

    async fn feed(&mut self, lease: Lease, asked_at: Instant) -> Result<(), Fault> {
        let fencing = &self.fencing;
        // An earlier daemon may have died before it had flushed the marker.
        if !fencing.may_hold_lease() || (self.armed_for.is_none() && !lease.is_armed) {
            self.set_marker(true).await?;
        }
        if asked_at.elapsed() > GRANT_AGE_MAX {
            return Ok(());
        }
        let fed = fencing.watchdog.feed(lease.timeout.duration());
        if asked_at.elapsed() > GRANT_AGE_MAX {
            // The process was frozen after the check. The master allows for one late feed, and
            // closing the device at some later time would be a second one.
            fencing.watchdog.close();
            return Ok(());
        }
        fed.map_err(|error| {
            Fault::new(FaultCode::EnvironmentError, ErrorChain(&error).to_string())
        })?;
        *fencing.failure.lock() = None;
        let was_renewed = self.allow_starts(true);
        if self.armed_for.replace(lease.id) != Some(lease.id) || !was_renewed {
            tracing::info!(timeout = ?lease.timeout.duration(), "holding a watchdog lease");
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<(), Fault> {
        self.allow_starts(true);
        if self.armed_for.is_none() && !self.fencing.may_hold_lease() {
            return Ok(());
        }
        self.disarm()?;
        tracing::info!("the watchdog lease is released");
        self.set_marker(false).await
    }

    async fn handle_refusal(&mut self, reason: &str) {
        if !self.fencing.may_hold_lease() {
            return;
        }
        if self.allow_starts(false) {
            tracing::warn!(reason, "cannot renew the watchdog lease; the machine may be reset");
        }
        if self.fencing.env.hypervisor_actors.last_known_guests().guests.is_empty() {
            self.disarm_if_idle().await;
        }
    }

    /// Spares a machine that runs nothing. That needs no permission, because the marker stays.
    async fn disarm_if_idle(&mut self) -> bool {
        self.allow_starts(false);
        if self.fencing.env.has_calls() {
            return false;
        }
        for handle in self.fencing.env.hypervisor_actors.all() {
            let Ok(listing) = handle.list(LIST_TIMEOUT).await else { return false };
            if !listing.guests.is_empty() || !listing.unreadable.is_empty() {
                return false;
            }
        }
        self.disarm().is_ok()
    }

    fn disarm(&mut self) -> Result<(), Fault> {
        self.fencing.watchdog.disarm().map_err(|error| {
            Fault::from_error(FaultCode::EnvironmentError, "disarm the watchdog", &error)
        })?;
        self.armed_for = None;
        Ok(())
    }

    /// Returns the previous value.
    fn allow_starts(&self, is_allowed: bool) -> bool {
        self.fencing.may_start_guests.send_replace(is_allowed)
    }

    async fn set_marker(&self, is_set: bool) -> Result<(), Fault> {
        let watchdog = Arc::clone(&self.fencing.watchdog);
        let attempted = "record the watchdog lease";
        self.fencing
            .env
            .run_path_io(attempted, &self.fencing.env.state_dir, move |_| {
                watchdog.set_marker(is_set)
            })
            .await
    }
}
