//! Keeps the master IP on the current master.
//!
//! One task per master term assigns the address to the local node for a few seconds at a time,
//! while that node holds the leader lease. A partitioned leader therefore takes the address down by
//! itself when its lease expires. The task follows configuration changes within a second, or at
//! once if a job is waiting. Failures are logged as warnings and shown by `cluster info`. The node
//! agent does the actual network setup.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_model::config::MasterIp;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::messages::{HoldMasterIp, MasterIpStanding, ReleaseMasterIp, master_ip_path};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Duty;
use crate::context::MasterContext;
use crate::requests::becomes;

/// Interval of the leader lease check. Two nodes may both have the address for this long after a
/// lease expires. A lower value wakes the master more often.
const LOOK_AT_LEASE: Duration = Duration::from_millis(100);

/// Interval of the configuration check while there is no master IP. A lower value wakes the master
/// needlessly; a higher one delays configuration changes that no job waits for.
const LOOK: Duration = Duration::from_secs(1);

/// Interval at which the address is renewed; the node takes it down after ten seconds without a
/// renewal. A lower value runs `ip` more often; with a higher one, one late message loses it.
const KEEP_EVERY: Duration = Duration::from_secs(3);

/// Delay after a failure. Each attempt may run the operator's script.
const AGAIN: Duration = Duration::from_secs(5);

/// Timeout for bringing the address up or down. The operator's script may take 30 seconds, and
/// removing a previous address another 30.
const CHANGE: Duration = Duration::from_secs(70);

/// Timeout for the former master to confirm the release. Usually it is dead or partitioned and
/// loses the address by itself. Nothing waits for its reply.
const FORMER: Duration = Duration::from_secs(5);

/// How long the end of a master term waits for the release, which the node performs in any case. A
/// higher value delays the daemon's shutdown; a lower one lets it exit with the address still up.
const END: Duration = Duration::from_secs(5);

/// How long a job waits for the address to match the configuration.
const FOLLOW: Duration = Duration::from_secs(75);

/// The shared status of the master IP in this master term. Only the reconciler changes it.
#[derive(Clone, Default)]
pub(crate) struct Address {
    now: Arc<Mutex<Standing>>,
    wanted: Arc<Notify>,
}

#[derive(Clone, Default)]
struct Standing {
    /// The address that the node was last asked to hold.
    has: Option<Has>,
    trouble: Option<Fault>,
    /// The last revision that was reconciled, successfully or not.
    followed: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Has {
    address: MasterIp,
    /// When the node was last asked to hold the address.
    asked: Instant,
    is_up: bool,
}

impl Address {
    fn standing(&self) -> Standing {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, state: Standing) {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }

    /// The status that `cluster info` shows.
    pub(crate) fn shown(&self) -> MasterIpStanding {
        let current = self.standing();
        MasterIpStanding {
            is_up: current.has.is_some_and(|held| held.is_up),
            trouble: current.trouble.map(|fault| fault.one_line()),
        }
    }
}

/// What the reconciler does next.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    /// Bring the address up, or renew it.
    Hold(MasterIp),
    /// Take the address down.
    Release,
    /// Do nothing for this long.
    Wait(Duration),
}

/// Decides the next action. `has_lease` means that no other node can have been elected yet.
fn next(desired: Option<MasterIp>, held: Option<&Has>, has_lease: bool, now: Instant) -> Next {
    match (desired.filter(|_| has_lease), held) {
        (Some(address), Some(held)) if held.address == address => {
            let interval = if held.is_up { KEEP_EVERY } else { AGAIN };
            match (held.asked + interval).checked_duration_since(now) {
                Some(remaining) if !remaining.is_zero() => Next::Wait(remaining.min(LOOK_AT_LEASE)),
                Some(_) | None => Next::Hold(address),
            }
        }
        (Some(address), _) => Next::Hold(address),
        (None, Some(_)) => Next::Release,
        (None, None) if has_lease => Next::Wait(LOOK),
        (None, None) => Next::Wait(LOOK_AT_LEASE),
    }
}

fn wanted(state: &ClusterState, context: &MasterContext) -> Option<MasterIp> {
    let cluster = state.cluster.as_ref().filter(|_| !state.destroyed)?;
    cluster.settings.wanted_master_ip(context.reign)
}

/// The name of the cluster; empty before it is initialized.
pub(crate) fn cluster_name(state: &ClusterState) -> String {
    state.cluster.as_ref().map(|cluster| cluster.name.to_string()).unwrap_or_default()
}

/// Keeps the address on this node.
pub(super) struct Keeper {
    pub(super) context: MasterContext,
    /// The previous master.
    pub(super) former: Option<NodeUuid>,
}

impl Duty for Keeper {
    async fn begin(&mut self) {
        let context = &self.context;
        if wanted(&context.state(), context).is_some() {
            drop(context.system.spawn_task(let_go(context.clone(), self.former)));
        }
    }

    async fn round(&mut self) {
        let context = &self.context;
        let state = context.state();
        let has_lease = state.divergence().is_none() && context.store.holds_lease();
        let Standing { has, trouble, .. } = context.address.standing();
        let action = next(wanted(&state, context), has.as_ref(), has_lease, Instant::now());
        let followed = state.revision;
        if let Next::Wait(_) = action {
            context.address.set(Standing { has, trouble, followed });
        }
        match action {
            Next::Hold(address) => hold(context, address, followed).await,
            Next::Release => release(context, followed, CHANGE).await,
            // A waiting job can cut this short.
            Next::Wait(wait) => {
                drop(tokio::time::timeout(wait, context.address.wanted.notified()).await);
            }
        }
    }
}

async fn hold(context: &MasterContext, address: MasterIp, followed: Revision) {
    let before = context.address.standing();
    let held_now = |is_up| Some(Has { address: address.clone(), asked: Instant::now(), is_up });
    if before.has.is_none() {
        // Record the attempt first, so that the address is released if the term ends right now.
        context.address.set(Standing { has: held_now(false), ..before.clone() });
    }
    let reign = context.reign;
    let cluster = cluster_name(&context.state());
    let message = HoldMasterIp { reign, address: address.clone(), cluster };
    let node = context.config.node;
    let agent = context.system.remote::<HoldMasterIp>(node.into(), master_ip_path(node));
    let reply = agent.ask(message, CHANGE).await;
    let trouble = reply.unwrap_or_else(|error| Err(Fault::from_ask(&error))).err();
    report("the master IP is not up", trouble.as_ref(), before.trouble.as_ref());
    context.address.set(Standing { has: held_now(trouble.is_none()), trouble, followed });
}

async fn release(context: &MasterContext, followed: Revision, timeout: Duration) {
    let before = context.address.standing();
    let released = ask_to_release(context, context.config.node, timeout).await;
    // `StaleToken` means that a newer master has already dealt with the address.
    let trouble = released.err().filter(|fault| fault.code != FaultCode::StaleToken);
    report("the master IP may still be up here", trouble.as_ref(), before.trouble.as_ref());
    // After a failure, the node keeps retrying by itself.
    context.address.set(Standing { has: None, trouble, followed });
}

/// Logs a warning unless the error is the same as last time.
fn report(text: &str, current: Option<&Fault>, previous: Option<&Fault>) {
    if let Some(fault) = current.filter(|_| current != previous) {
        tracing::warn!(fault = fault.one_line(), "{text}");
    }
}

async fn ask_to_release(
    context: &MasterContext,
    node: NodeUuid,
    timeout: Duration,
) -> Result<(), Fault> {
    let agent = context.system.remote::<ReleaseMasterIp>(node.into(), master_ip_path(node));
    let message = ReleaseMasterIp { reign: context.reign };
    agent.ask(message, timeout).await.unwrap_or_else(|error| Err(Fault::from_ask(&error)))
}

/// Asks the former master to release the address, which it may still have if its daemon died.
async fn let_go(context: MasterContext, former: Option<NodeUuid>) {
    let Some(former) = former.filter(|node| *node != context.config.node) else { return };
    if let Err(fault) = ask_to_release(&context, former, FORMER).await {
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
pub(crate) async fn end(context: &MasterContext) {
    let state = context.address.standing();
    if state.has.is_some() {
        release(context, state.followed, END).await;
    }
}

/// Waits until the address is up or down, as the current configuration requires.
pub(crate) async fn await_master_ip(context: &MasterContext) -> Result<(), Fault> {
    let revision = context.state().revision;
    let is_reconciled = || {
        context.address.wanted.notify_waiters();
        context.address.standing().followed >= revision
    };
    if !becomes(is_reconciled, FOLLOW).await {
        let text = format!("no answer within {} seconds", FOLLOW.as_secs());
        return Err(Fault::new(FaultCode::TempInsufficientResources, text).retry_later());
    }
    match context.address.standing().trouble {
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

    fn has(is_up: bool, requested_at: Instant) -> Has {
        Has { address: address(9), asked: requested_at, is_up }
    }

    // covers: P81
    #[test]
    fn a_master_without_a_lease_releases_the_address() {
        let now = Instant::now();
        let held = has(true, now);
        assert_eq!(next(Some(address(9)), Some(&held), false, now), Next::Release);
        assert_eq!(next(Some(address(9)), None, false, now), Next::Wait(LOOK_AT_LEASE));
        assert_eq!(next(Some(address(9)), None, true, now), Next::Hold(address(9)));
    }

    #[test]
    fn the_address_is_renewed_periodically_with_lease_checks_in_between() {
        let start = Instant::now();
        let held = has(true, start);
        let action_after = |elapsed| next(Some(address(9)), Some(&held), true, start + elapsed);
        assert_eq!(action_after(SECOND), Next::Wait(LOOK_AT_LEASE));
        assert_eq!(action_after(KEEP_EVERY), Next::Hold(address(9)));
    }

    #[test]
    fn a_failed_attempt_is_retried_after_a_delay() {
        let start = Instant::now();
        let held = has(false, start);
        let action_after = |elapsed| next(Some(address(9)), Some(&held), true, start + elapsed);
        assert_eq!(action_after(KEEP_EVERY), Next::Wait(LOOK_AT_LEASE));
        assert_eq!(action_after(AGAIN), Next::Hold(address(9)));
    }

    // covers: P63
    #[test]
    fn a_changed_or_removed_address_takes_effect_at_once() {
        let now = Instant::now();
        let held = has(true, now);
        assert_eq!(next(Some(address(8)), Some(&held), true, now), Next::Hold(address(8)));
        assert_eq!(next(None, Some(&held), true, now), Next::Release);
        assert_eq!(next(None, None, true, now), Next::Wait(LOOK));
    }
}
