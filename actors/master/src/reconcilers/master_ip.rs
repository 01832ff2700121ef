//! Who leads has the address of the master (rows P63, P81, O14, O15).
//!
//! One task for each reign. It gives the address to the node that it runs on, for some seconds at a
//! time, as long as this node leads for certain: a leader that is cut off takes it down when its
//! lease ends, without being told. What is set of it is configuration; the task follows within a
//! second, or at once when a job waits for that. Whatever fails is a warning, and is shown by
//! `cluster info`. Deliberately absent: how a machine gets an address, which its node knows.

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

/// How often it is looked whether this node still leads for certain, while it has the address. Two
/// nodes may have it for this long after a lease; lower wakes the master more often.
const LOOK_AT_LEASE: Duration = Duration::from_millis(100);

/// How often it is looked whether there is an address to be had. Lower wakes the master for
/// nothing; higher lets a change of the configuration wait, which jobs do not.
const LOOK: Duration = Duration::from_secs(1);

/// How often the node is asked to keep the address. It takes it down ten seconds after the last
/// time; lower runs `ip` more often, higher loses the address for one message that is late.
const KEEP_EVERY: Duration = Duration::from_secs(3);

/// Pause after a failure. Each attempt may run a script of the operator.
const AGAIN: Duration = Duration::from_secs(5);

/// How long this node may take to put the address up or down: a script of the operator may take
/// half a minute, and one that is to be replaced another.
const CHANGE: Duration = Duration::from_secs(70);

/// How long the node that led before may take to say that it has let go. It is dead or cut off in
/// most cases, and then loses the address by itself; nothing waits for its answer.
const FORMER: Duration = Duration::from_secs(5);

/// How long the end of a reign waits for the address to be taken down. The node does it in any
/// case; higher delays the end of a daemon, lower lets it end with the address up.
const END: Duration = Duration::from_secs(5);

/// How long a job waits until the address is as the configuration says.
const FOLLOW: Duration = Duration::from_secs(75);

/// What has become of the address in this reign. Shared by the task, which alone writes it, and
/// those who ask.
#[derive(Clone, Default)]
pub(crate) struct Address {
    now: Arc<Mutex<Standing>>,
    wanted: Arc<Notify>,
}

#[derive(Clone, Default)]
struct Standing {
    /// What the node has, and was asked for last.
    has: Option<Has>,
    trouble: Option<Fault>,
    /// The configuration was followed up to here, or that failed.
    followed: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Has {
    address: MasterIp,
    /// When it was asked to keep it, and whether that went well.
    asked: Instant,
    is_up: bool,
}

impl Address {
    fn standing(&self) -> Standing {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, standing: Standing) {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = standing;
    }

    /// For people.
    pub(crate) fn shown(&self) -> MasterIpStanding {
        let Standing { has, trouble, .. } = self.standing();
        let trouble = trouble.map(|fault| fault.one_line());
        MasterIpStanding { is_up: has.is_some_and(|has| has.is_up), trouble }
    }
}

/// What is to be done now.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    /// The node gets the address, or keeps it.
    Hold(MasterIp),
    /// The node takes down what it has.
    Release,
    /// Nothing, for so long.
    Wait(Duration),
}

/// Decides. `leads` says that no other node can have been elected yet.
fn next(wanted: Option<MasterIp>, has: Option<&Has>, leads: bool, now: Instant) -> Next {
    match (wanted.filter(|_| leads), has) {
        (Some(address), Some(has)) if has.address == address => {
            let every = if has.is_up { KEEP_EVERY } else { AGAIN };
            match (has.asked + every).checked_duration_since(now) {
                Some(left) if !left.is_zero() => Next::Wait(left.min(LOOK_AT_LEASE)),
                Some(_) | None => Next::Hold(address),
            }
        }
        (Some(address), _) => Next::Hold(address),
        (None, Some(_)) => Next::Release,
        (None, None) if leads => Next::Wait(LOOK),
        (None, None) => Next::Wait(LOOK_AT_LEASE),
    }
}

fn wanted(state: &ClusterState, context: &MasterContext) -> Option<MasterIp> {
    let cluster = state.cluster.as_ref().filter(|_| !state.destroyed)?;
    cluster.settings.wanted_master_ip(context.reign)
}

/// Empty before there is one.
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
        let leads = state.divergence().is_none() && context.store.holds_lease();
        let Standing { has, trouble, .. } = context.address.standing();
        let step = next(wanted(&state, context), has.as_ref(), leads, Instant::now());
        let followed = state.revision;
        if let Next::Wait(_) = step {
            context.address.set(Standing { has, trouble, followed });
        }
        match step {
            Next::Hold(address) => hold(context, address, followed).await,
            Next::Release => release(context, followed, CHANGE).await,
            // A job may want it followed at once.
            Next::Wait(wait) => {
                drop(tokio::time::timeout(wait, context.address.wanted.notified()).await);
            }
        }
    }
}

async fn hold(context: &MasterContext, address: MasterIp, followed: Revision) {
    let before = context.address.standing();
    let has = |is_up| Some(Has { address: address.clone(), asked: Instant::now(), is_up });
    if before.has.is_none() {
        // Should this end here, whoever ends the reign takes down what may have come up.
        context.address.set(Standing { has: has(false), ..before.clone() });
    }
    let reign = context.reign;
    let cluster = cluster_name(&context.state());
    let message = HoldMasterIp { reign, address: address.clone(), cluster };
    let node = context.config.node;
    let asked = context.system.remote::<HoldMasterIp>(node.into(), master_ip_path(node));
    let held = asked.ask(message, CHANGE).await;
    let trouble = held.unwrap_or_else(|error| Err(Fault::from_ask(&error))).err();
    report("the master IP is not up", trouble.as_ref(), before.trouble.as_ref());
    context.address.set(Standing { has: has(trouble.is_none()), trouble, followed });
}

async fn release(context: &MasterContext, followed: Revision, within: Duration) {
    let before = context.address.standing();
    let released = ask_to_release(context, context.config.node, within).await;
    // A newer master has been there already.
    let trouble = released.err().filter(|fault| fault.code != FaultCode::StaleToken);
    report("the master IP may still be up here", trouble.as_ref(), before.trouble.as_ref());
    // The node goes on trying.
    context.address.set(Standing { has: None, trouble, followed });
}

/// Says the same thing once.
fn report(what: &str, trouble: Option<&Fault>, before: Option<&Fault>) {
    if let Some(fault) = trouble.filter(|_| trouble != before) {
        tracing::warn!(fault = fault.one_line(), "{what}");
    }
}

async fn ask_to_release(
    context: &MasterContext,
    node: NodeUuid,
    within: Duration,
) -> Result<(), Fault> {
    let asked = context.system.remote::<ReleaseMasterIp>(node.into(), master_ip_path(node));
    let message = ReleaseMasterIp { reign: context.reign };
    asked.ask(message, within).await.unwrap_or_else(|error| Err(Fault::from_ask(&error)))
}

/// The node that led before may have the address yet: its daemon may have died.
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

/// The reign is over, and its task has ended: this node takes down what it has.
pub(crate) async fn end(context: &MasterContext) {
    let standing = context.address.standing();
    if standing.has.is_some() {
        release(context, standing.followed, END).await;
    }
}

/// Waits until the address is up, or is not, as the configuration says now.
pub(crate) async fn await_master_ip(context: &MasterContext) -> Result<(), Fault> {
    let revision = context.state().revision;
    let is_followed = || {
        context.address.wanted.notify_waiters();
        context.address.standing().followed >= revision
    };
    if !becomes(is_followed, FOLLOW).await {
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

    fn has(is_up: bool, asked: Instant) -> Has {
        Has { address: address(9), asked, is_up }
    }

    // covers: P81
    #[test]
    fn whoever_may_have_been_replaced_takes_the_address_down() {
        let now = Instant::now();
        let has = has(true, now);
        assert_eq!(next(Some(address(9)), Some(&has), false, now), Next::Release);
        assert_eq!(next(Some(address(9)), None, false, now), Next::Wait(LOOK_AT_LEASE));
        assert_eq!(next(Some(address(9)), None, true, now), Next::Hold(address(9)));
    }

    #[test]
    fn the_address_is_kept_again_and_again_and_the_lease_looked_at_between() {
        let then = Instant::now();
        let has = has(true, then);
        let next = |after| next(Some(address(9)), Some(&has), true, then + after);
        assert_eq!(next(SECOND), Next::Wait(LOOK_AT_LEASE));
        assert_eq!(next(KEEP_EVERY), Next::Hold(address(9)));
    }

    #[test]
    fn what_failed_is_tried_again_later() {
        let then = Instant::now();
        let has = has(false, then);
        let next = |after| next(Some(address(9)), Some(&has), true, then + after);
        assert_eq!(next(KEEP_EVERY), Next::Wait(LOOK_AT_LEASE));
        assert_eq!(next(AGAIN), Next::Hold(address(9)));
    }

    // covers: P63
    #[test]
    fn another_address_is_taken_at_once_and_none_is_none() {
        let now = Instant::now();
        let has = has(true, now);
        assert_eq!(next(Some(address(8)), Some(&has), true, now), Next::Hold(address(8)));
        assert_eq!(next(None, Some(&has), true, now), Next::Release);
        assert_eq!(next(None, None, true, now), Next::Wait(LOOK));
    }
}
