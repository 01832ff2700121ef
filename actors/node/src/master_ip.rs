//! The actor at `/node/<uuid>/master-ip`, which activates and deactivates the master IP on this
//! machine and runs the related hooks.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::MasterIp;
use gantry_model::errors::Fault;
use gantry_model::hooks::{HookPhase, MasterHook};
use gantry_model::ids::MasterTerm;
use gantry_model::messages::{HoldMasterIp, MasterHasChanged, ReleaseMasterIp};
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply, TimerHandle};
use tokio::time::Instant;

use crate::commands::hooks::run_as_master;
use crate::env::NodeEnv;
use crate::journal::Journal;

/// How long this machine keeps the address without a renewal. The leader renews every three
/// seconds. A shorter lease would lose the address during a brief stall; a longer one would leave
/// it on a machine whose daemon has died while another machine already has it.
const LEASE_DURATION: Duration = Duration::from_secs(10);

/// How long the address is announced to neighbors. If the daemon on another machine has crashed,
/// that machine may still have the address, and answer for it, for this long.
const ANNOUNCE_DURATION: Duration = Duration::from_secs(12);

/// Delay before retrying a failed deactivation. Each attempt logs a line and may run a script for
/// thirty seconds.
const RELEASE_RETRY_DELAY: Duration = Duration::from_secs(10);

type MasterIpResult = Result<(), Fault>;

/// Tracks whether the master IP is active on this machine.
///
/// The local leader renews the address periodically, and a new leader elsewhere asks for its
/// release. No other message is handled while the address changes. After a crash the actor is
/// restarted, and deactivates the address that the journal records.
pub(crate) struct MasterIpActor {
    env: Arc<NodeEnv>,
    held: Option<HeldAddress>,
    /// Releases the address unless the lease is renewed.
    expiry_timer: Option<TimerHandle>,
}

#[derive(Clone)]
struct HeldAddress {
    address: MasterIp,
    /// The cluster name; empty if unknown.
    cluster: String,
    /// When the address was activated. `None` if it may be active, but that is not certain.
    since: Option<Instant>,
}

impl MasterIpActor {
    pub(crate) fn new(env: Arc<NodeEnv>) -> Self {
        Self { env, held: None, expiry_timer: None }
    }

    /// Deactivates the address if it may be active, and schedules a retry if that fails.
    fn release(&mut self, on_done: impl FnOnce(MasterIpResult) + 'static, ctx: &mut Context<Self>) {
        self.expiry_timer = None;
        let Some(held) = self.held.clone() else { return on_done(Ok(())) };
        // Do not wait for the hooks: another machine may be about to activate the address.
        self.run_scripts(MasterHook::IpTurndown, HookPhase::Pre, &held, ctx);
        let released = release(Arc::clone(&self.env), held.address.clone());
        ctx.hold_then(released, move |actor, released, ctx| {
            match &released {
                Ok(()) => {
                    actor.held = None;
                    actor.run_scripts(MasterHook::IpTurndown, HookPhase::Post, &held, ctx);
                }
                Err(fault) => {
                    tracing::warn!(
                        fault = fault.one_line(),
                        "the master IP remains active on this node for now"
                    );
                    actor.release_after(RELEASE_RETRY_DELAY, ctx);
                }
            }
            on_done(released);
        });
    }

    /// Runs hook scripts in the background, and ignores their result.
    fn run_scripts(
        &self,
        hook: MasterHook,
        phase: HookPhase,
        held: &HeldAddress,
        ctx: &Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let cluster = held.cluster.clone();
        let variables = hook_variables(&held.address);
        let run = async move { drop(run_as_master(&env, hook, phase, &cluster, &variables).await) };
        drop(ctx.system().spawn_task(run));
    }

    fn release_after(&mut self, wait: Duration, ctx: &mut Context<Self>) {
        self.expiry_timer = Some(ctx.after(wait, |actor, ctx| actor.release(|_| {}, ctx)));
    }
}

/// The environment variables that describe the address to hook scripts, as in Ganeti.
fn hook_variables(address: &MasterIp) -> Vec<(&'static str, String)> {
    vec![
        ("MASTER_NETDEV", address.netdev.clone().unwrap_or_default()),
        ("MASTER_IP", address.ip.to_string()),
        ("MASTER_NETMASK", address.netmask.to_string()),
        ("CLUSTER_IP_VERSION", address.ip_version().to_string()),
    ]
}

async fn release(env: Arc<NodeEnv>, address: MasterIp) -> MasterIpResult {
    env.master_address.release(&address).await?;
    tracing::info!(ip = %address.ip, "deactivated the master IP on this node");
    with_journal(&env, "record that the master IP is gone", |journal| {
        journal.record_master_ip(None)
    })
    .await
}

async fn with_journal<T: Send + 'static>(
    env: &NodeEnv,
    attempted: &'static str,
    work: impl FnOnce(&Journal) -> Result<T, crate::journal::JournalError> + Send + 'static,
) -> Result<T, Fault> {
    env.run_with_journal(attempted, work).await.map_err(|error| error.to_fault(attempted))
}

/// Rejects a leader that has been replaced, which it may not know yet.
async fn check_term(env: &NodeEnv, term: MasterTerm) -> MasterIpResult {
    with_journal(env, "follow the master", move |journal| journal.install_term(term, &[])).await?;
    Ok(())
}

/// Activates the address or renews its lease. Updates `held` at each step, so that it is accurate
/// even after a failure.
async fn activate_or_renew(
    env: &NodeEnv,
    held: &mut Option<HeldAddress>,
    request: HoldMasterIp,
) -> MasterIpResult {
    let HoldMasterIp { term, address, cluster } = request;
    check_term(env, term).await?;
    match held.as_ref() {
        Some(HeldAddress { address: current, since: Some(since), .. }) if *current == address => {
            let announce = since.elapsed() < ANNOUNCE_DURATION;
            return env.master_address.renew(&address, LEASE_DURATION, announce).await;
        }
        // A failed release must not block the new address: the operator may have replaced the
        // setup script because it fails.
        Some(previous) if previous.address != address => {
            if let Err(fault) = env.master_address.release(&previous.address).await {
                let ip = previous.address.ip;
                let fault = fault.one_line();
                tracing::warn!(%ip, fault, "the former master IP may still be active on this node");
            }
        }
        Some(_) | None => {}
    }
    let hook = MasterHook::IpTurnup;
    let variables = hook_variables(&address);
    let denials = run_as_master(env, hook, HookPhase::Pre, &cluster, &variables).await;
    if !denials.is_empty() {
        return Err(Fault::from_hook_failures(denials));
    }
    let recorded = address.clone();
    let record = move |journal: &Journal| journal.record_master_ip(Some(&recorded));
    with_journal(env, "record the master IP", record).await?;
    *held = Some(HeldAddress { address: address.clone(), cluster: cluster.clone(), since: None });
    env.master_address.acquire(&address, LEASE_DURATION).await?;
    tracing::info!(ip = %address.ip, %term, "activated the master IP on this node");
    *held = Some(HeldAddress { address, cluster, since: Some(Instant::now()) });
    Ok(())
}

impl Actor for MasterIpActor {
    const KIND: &'static str = "master-ip";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<HoldMasterIp>().on::<ReleaseMasterIp>().on::<MasterHasChanged>()
    }

    /// A starting node is not the master yet, so it releases any address that an earlier run left.
    fn started(&mut self, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let leftover = async move {
            with_journal(&env, "look for a master IP of an earlier run", Journal::master_ip).await
        };
        ctx.hold_then(leftover, |actor, leftover, ctx| match leftover {
            Ok(None) => {}
            Ok(Some(address)) => {
                actor.held = Some(HeldAddress { address, cluster: String::new(), since: None });
                actor.release(|_| {}, ctx);
            }
            Err(fault) => {
                tracing::warn!(
                    fault = fault.one_line(),
                    "a master IP may still be active on this node"
                );
            }
        });
    }
}

impl Handler<HoldMasterIp> for MasterIpActor {
    fn handle(
        &mut self,
        message: HoldMasterIp,
        reply: Reply<MasterIpResult>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let mut held = self.held.clone();
        let activate = async move {
            let result = activate_or_renew(&env, &mut held, message).await;
            (held, result)
        };
        ctx.hold_then(activate, move |actor, (held, result), ctx| {
            let before = std::mem::replace(&mut actor.held, held);
            let is_up = |held: &HeldAddress| held.since.is_some();
            if let Some(now) = actor.held.clone().filter(is_up)
                && before.is_none_or(|before| !is_up(&before) || before.address != now.address)
            {
                actor.run_scripts(MasterHook::IpTurnup, HookPhase::Post, &now, ctx);
            }
            // A failure does not extend the lease: unless a retry succeeds, the address expires.
            if result.is_ok() || actor.expiry_timer.is_none() {
                actor.release_after(LEASE_DURATION, ctx);
            }
            reply.send(result);
        });
    }
}

impl Handler<ReleaseMasterIp> for MasterIpActor {
    fn handle(
        &mut self,
        message: ReleaseMasterIp,
        reply: Reply<MasterIpResult>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let admitted = async move { check_term(&env, message.term).await };
        ctx.hold_then(admitted, move |actor, admitted, ctx| match admitted {
            Ok(()) => actor.release(move |released| reply.send(released), ctx),
            Err(fault) => reply.send(Err(fault)),
        });
    }
}

impl Handler<MasterHasChanged> for MasterIpActor {
    fn handle(&mut self, message: MasterHasChanged, reply: Reply<()>, ctx: &mut Context<Self>) {
        let MasterHasChanged { cluster, former } = message;
        let env = Arc::clone(&self.env);
        drop(ctx.system().spawn_task(async move {
            let former = [("OLD_MASTER", former)];
            let hook = MasterHook::Failover;
            let phase = HookPhase::Post;
            drop(run_as_master(&env, hook, phase, &cluster, &former).await);
        }));
        reply.send(());
    }
}
