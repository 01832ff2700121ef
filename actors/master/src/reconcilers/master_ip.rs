//! Keeps the master IP on the current master.
//!
//! One task per master term assigns the address to the local node for a few seconds at a time,
//! while that node holds the leader lease. A partitioned leader therefore takes the address down by
//! itself when its lease expires. The task follows configuration changes within a second, or at
//! once if a job is waiting. Failures are logged as warnings and shown by `cluster info`. The node
//! agent does the actual network setup.

use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_model::config::MasterIp;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::messages::{HoldMasterIp, MasterIpStatus, ReleaseMasterIp, master_ip_path};
use gantry_model::tasks::TaskKind;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Reconciler;
use crate::context::MasterContext;
use crate::requests::poll_until;

/// Interval of the leader lease check. Two nodes may both have the address for this long after a
/// lease expires. A lower value wakes the master more often.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the configuration check while there is no master IP. A lower value wakes the master
/// needlessly; a higher one delays configuration changes that no job waits for.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the address is renewed; the node takes it down after ten seconds without a
/// renewal. A lower value runs `ip` more often; with a higher one, a single late message would take
/// the address down.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);

/// Delay after a failure. Each attempt may run the operator's script.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Timeout for bringing the address up or down. The operator's script may take 30 seconds, and
/// removing a previous address another 30.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(70);

/// Timeout for the former master to confirm the release. Usually it is dead or partitioned and
/// loses the address automatically. Nothing waits for its reply.
const FORMER_MASTER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the end of a master term waits for the release, which the node performs in any case. A
/// higher value delays the daemon's shutdown; a lower one lets it exit with the address still up.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a job waits for the address to match the configuration.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(75);

/// The shared status of the master IP in this master term. Only the reconciler changes it.
#[derive(Clone, Default)]
pub(crate) struct MasterIpHandle {
    state: Arc<Mutex<IpState>>,
    wakeup: Arc<Notify>,
}

#[derive(Clone, Default)]
struct IpState {
    /// The address that the node was last asked to hold.
    held: Option<HeldAddress>,
    failure: Option<Fault>,
    /// The last revision that was reconciled, successfully or not.
    reconciled: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct HeldAddress {
    address: MasterIp,
    /// When the node was last asked to hold the address.
    requested_at: Instant,
    is_up: bool,
}

impl MasterIpHandle {
    fn get(&self) -> IpState {
        self.state.lock().clone()
    }

    fn set(&self, state: IpState) {
        *self.state.lock() = state;
    }

    /// The status that `cluster info` shows.
    pub(crate) fn status(&self) -> MasterIpStatus {
        let current = self.get();
        MasterIpStatus {
            is_up: current.held.is_some_and(|held| held.is_up),
            trouble: current.failure.map(|fault| fault.one_line()),
        }
    }
}

/// What the reconciler does next.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NextAction {
    /// Bring the address up, or renew it.
    Hold(MasterIp),
    /// Take the address down.
    Release,
    /// Do nothing for this long.
    Wait(Duration),
}

/// Decides the next action. `has_lease` means that no other node can have been elected yet.
fn decide_next_action(
    desired: Option<MasterIp>,
    held: Option<&HeldAddress>,
    has_lease: bool,
    now: Instant,
) -> NextAction {
    match (desired.filter(|_| has_lease), held) {
        (Some(address), Some(held)) if held.address == address => {
            let interval = if held.is_up { RENEW_INTERVAL } else { RETRY_DELAY };
            match (held.requested_at + interval).checked_duration_since(now) {
                Some(remaining) if !remaining.is_zero() => {
                    NextAction::Wait(remaining.min(LEASE_POLL_INTERVAL))
                }
                Some(_) | None => NextAction::Hold(address),
            }
        }
        (Some(address), _) => NextAction::Hold(address),
        (None, Some(_)) => NextAction::Release,
        (None, None) if has_lease => NextAction::Wait(IDLE_POLL_INTERVAL),
        (None, None) => NextAction::Wait(LEASE_POLL_INTERVAL),
    }
}

fn desired_address(state: &ClusterState, context: &MasterContext) -> Option<MasterIp> {
    let cluster = state.cluster.as_ref().filter(|_| !state.destroyed)?;
    cluster.settings.desired_master_ip(context.term)
}

/// The name of the cluster; empty before it is initialized.
pub(crate) fn cluster_name(state: &ClusterState) -> String {
    state.cluster.as_ref().map(|cluster| cluster.name.to_string()).unwrap_or_default()
}

/// Keeps the address on this node.
pub(super) struct MasterIpReconciler {
    pub(super) context: MasterContext,
    /// The previous master.
    pub(super) former: Option<NodeUuid>,
}

impl Reconciler for MasterIpReconciler {
    async fn init(&mut self) {
        let context = &self.context;
        if desired_address(&context.state(), context).is_some() {
            drop(context.system.spawn_task(release_on_former_master(context.clone(), self.former)));
        }
    }

    async fn run_once(&mut self) {
        let context = &self.context;
        let state = context.state();
        let has_lease = state.divergence().is_none() && context.store.holds_lease();
        let IpState { held, failure, .. } = context.master_ip.get();
        let action = decide_next_action(
            desired_address(&state, context),
            held.as_ref(),
            has_lease,
            Instant::now(),
        );
        let reconciled = state.revision;
        if let NextAction::Wait(_) = action {
            context.master_ip.set(IpState { held, failure, reconciled });
        }
        match action {
            NextAction::Hold(address) => hold_address(context, address, reconciled).await,
            NextAction::Release => release_address(context, reconciled, CHANGE_TIMEOUT).await,
            // A waiting job can cut this short.
            NextAction::Wait(wait) => {
                drop(tokio::time::timeout(wait, context.master_ip.wakeup.notified()).await);
            }
        }
    }
}

async fn hold_address(context: &MasterContext, address: MasterIp, reconciled: Revision) {
    let before = context.master_ip.get();
    let held_now =
        |is_up| Some(HeldAddress { address: address.clone(), requested_at: Instant::now(), is_up });
    if before.held.is_none() {
        // Record the attempt first, so that the address is released if the term ends right now.
        context.master_ip.set(IpState { held: held_now(false), ..before.clone() });
    }
    let term = context.term;
    let cluster = cluster_name(&context.state());
    let message = HoldMasterIp { term, address: address.clone(), cluster };
    let node = context.config.node;
    let agent = context.system.remote::<HoldMasterIp>(node.into(), master_ip_path(node));
    let reply = agent.ask(message, CHANGE_TIMEOUT).await;
    let failure = reply.unwrap_or_else(|error| Err(Fault::from_ask(&error))).err();
    warn_if_changed("the master IP is not up", failure.as_ref(), before.failure.as_ref());
    match &failure {
        Some(fault) => context.tasks.record_failure(TaskKind::MasterIp, fault.one_line()),
        None => context.tasks.record_success(TaskKind::MasterIp, context.now()),
    }
    context.master_ip.set(IpState { held: held_now(failure.is_none()), failure, reconciled });
}

async fn release_address(context: &MasterContext, reconciled: Revision, timeout: Duration) {
    let before = context.master_ip.get();
    let released = request_release(context, context.config.node, timeout).await;
    // `StaleToken` means that a newer master has already dealt with the address.
    let failure = released.err().filter(|fault| fault.code != FaultCode::StaleToken);
    warn_if_changed(
        "the master IP may still be up here",
        failure.as_ref(),
        before.failure.as_ref(),
    );
    context.tasks.clear_failure(TaskKind::MasterIp);
    // After a failure, the node keeps retrying without another request.
    context.master_ip.set(IpState { held: None, failure, reconciled });
}

/// Logs a warning unless the error is the same as last time.
fn warn_if_changed(text: &str, current: Option<&Fault>, previous: Option<&Fault>) {
    if let Some(fault) = current.filter(|_| current != previous) {
        tracing::warn!(fault = fault.one_line(), "{text}");
    }
}

async fn request_release(
    context: &MasterContext,
    node: NodeUuid,
    timeout: Duration,
) -> Result<(), Fault> {
    let agent = context.system.remote::<ReleaseMasterIp>(node.into(), master_ip_path(node));
    let message = ReleaseMasterIp { term: context.term };
    agent.ask(message, timeout).await.unwrap_or_else(|error| Err(Fault::from_ask(&error)))
}

/// Asks the former master to release the address, which it may still have if its daemon died.
async fn release_on_former_master(context: MasterContext, former: Option<NodeUuid>) {
    let Some(former) = former.filter(|node| *node != context.config.node) else { return };
    if let Err(fault) = request_release(&context, former, FORMER_MASTER_TIMEOUT).await {
        let node = context.state().name_of_node(former);
        let fault = fault.one_line();
        tracing::warn!(
            node,
            fault,
            "the former master has not confirmed that it released the master IP; if its daemon is \
             down, the address expires within seconds, unless your own script set it up"
        );
    }
}

/// Releases the address after the master term has ended and the reconciler has stopped.
pub(crate) async fn release_at_term_end(context: &MasterContext) {
    let state = context.master_ip.get();
    if state.held.is_some() {
        release_address(context, state.reconciled, SHUTDOWN_TIMEOUT).await;
    }
}

/// Waits until the address is up or down, as the current configuration requires.
pub(crate) async fn await_master_ip(context: &MasterContext) -> Result<(), Fault> {
    let revision = context.state().revision;
    let is_reconciled = || {
        context.master_ip.wakeup.notify_waiters();
        context.master_ip.get().reconciled >= revision
    };
    if !poll_until(is_reconciled, RECONCILE_TIMEOUT).await {
        let text = format!("no answer within {} seconds", RECONCILE_TIMEOUT.as_secs());
        return Err(Fault::new(FaultCode::TempInsufficientResources, text).into_retryable());
    }
    match context.master_ip.get().failure {
        Some(fault) => Err(fault),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn address(last: u8) -> MasterIp {
        let ip = [192, 0, 2, last].into();
        MasterIp { ip, netmask: 32, netdev: None, use_external_script: false }
    }

    fn held_address(is_up: bool, requested_at: Instant) -> HeldAddress {
        HeldAddress { address: address(9), requested_at, is_up }
    }

    // covers: P81
    #[test]
    fn a_master_without_a_lease_releases_the_address() {
        let now = Instant::now();
        let held = held_address(true, now);
        assert_eq!(
            decide_next_action(Some(address(9)), Some(&held), false, now),
            NextAction::Release
        );
        assert_eq!(
            decide_next_action(Some(address(9)), None, false, now),
            NextAction::Wait(LEASE_POLL_INTERVAL)
        );
        assert_eq!(
            decide_next_action(Some(address(9)), None, true, now),
            NextAction::Hold(address(9))
        );
    }

    #[test]
    fn the_address_is_renewed_periodically_with_lease_checks_in_between() {
        let start = Instant::now();
        let held = held_address(true, start);
        let action_after =
            |elapsed| decide_next_action(Some(address(9)), Some(&held), true, start + elapsed);
        assert_eq!(action_after(SECOND), NextAction::Wait(LEASE_POLL_INTERVAL));
        assert_eq!(action_after(RENEW_INTERVAL), NextAction::Hold(address(9)));
    }

    #[test]
    fn a_failed_attempt_is_retried_after_a_delay() {
        let start = Instant::now();
        let held = held_address(false, start);
        let action_after =
            |elapsed| decide_next_action(Some(address(9)), Some(&held), true, start + elapsed);
        assert_eq!(action_after(RENEW_INTERVAL), NextAction::Wait(LEASE_POLL_INTERVAL));
        assert_eq!(action_after(RETRY_DELAY), NextAction::Hold(address(9)));
    }

    // covers: P63
    #[test]
    fn a_changed_or_removed_address_takes_effect_at_once() {
        let now = Instant::now();
        let held = held_address(true, now);
        assert_eq!(
            decide_next_action(Some(address(8)), Some(&held), true, now),
            NextAction::Hold(address(8))
        );
        assert_eq!(decide_next_action(None, Some(&held), true, now), NextAction::Release);
        assert_eq!(decide_next_action(None, None, true, now), NextAction::Wait(IDLE_POLL_INTERVAL));
    }
}
