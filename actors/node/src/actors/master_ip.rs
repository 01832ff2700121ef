//! `/node/<uuid>/master-ip`: whether this machine has the address of the master, and the scripts of
//! operators around that (X99).

use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::MasterIp;
use gantry_model::errors::Fault;
use gantry_model::hooks::{HookPhase, MasterHook};
use gantry_model::ids::ReignId;
use gantry_model::messages::{HoldMasterIp, MasterHasChanged, ReleaseMasterIp};
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply, TimerHandle};
use tokio::time::Instant;

use crate::calls::run_as_master;
use crate::env::NodeEnv;
use crate::journal::Journal;

/// How long this machine has the address without being asked again. A leader asks every three
/// seconds; lower loses the address when a machine has a slow moment, higher leaves it longer on
/// one whose daemon has died, while another has it already.
const TERM: Duration = Duration::from_secs(10);

/// How long neighbours are told again where the address is: as long as a daemon that died may have
/// left it on another machine, which answers them, too.
const ANNOUNCE_FOR: Duration = Duration::from_secs(12);

/// Pause before an address that could not be taken down is tried again. Each attempt is a line in
/// the log and may be a script of thirty seconds.
const AGAIN: Duration = Duration::from_secs(10);

type Done = Result<(), Fault>;

/// Owns the knowledge of what is up here; the leader on this machine sends it the address again and
/// again, a new leader elsewhere tells it to let go. Nothing else is done while the address
/// changes. When it dies it is made again, and takes down what is noted in the journal.
pub(crate) struct MasterIpActor {
    env: Arc<NodeEnv>,
    has: Option<Has>,
    /// Takes it down when nobody prolongs it.
    lapse: Option<TimerHandle>,
}

#[derive(Clone)]
struct Has {
    address: MasterIp,
    /// The name of the cluster, where that is known.
    cluster: String,
    /// Nothing while it is not known to be up, but may be.
    since: Option<Instant>,
}

impl MasterIpActor {
    pub(crate) fn new(env: Arc<NodeEnv>) -> Self {
        Self { env, has: None, lapse: None }
    }

    /// Takes it down, if it is up; goes on trying until it is.
    fn release(&mut self, then: impl FnOnce(Done) + 'static, ctx: &mut Context<Self>) {
        self.lapse = None;
        let Some(has) = self.has.clone() else { return then(Ok(())) };
        // Not waited for: another machine may be about to have the address.
        self.run_scripts(MasterHook::IpTurndown, HookPhase::Pre, &has, ctx);
        let released = release(Arc::clone(&self.env), has.address.clone());
        ctx.hold_then(released, move |actor, released, ctx| {
            match &released {
                Ok(()) => {
                    actor.has = None;
                    actor.run_scripts(MasterHook::IpTurndown, HookPhase::Post, &has, ctx);
                }
                Err(fault) => {
                    tracing::warn!(
                        fault = fault.one_line(),
                        "the master IP remains active on this node for now"
                    );
                    actor.release_after(AGAIN, ctx);
                }
            }
            then(released);
        });
    }

    /// Beside everything else.
    fn run_scripts(&self, hook: MasterHook, phase: HookPhase, has: &Has, ctx: &Context<Self>) {
        let env = Arc::clone(&self.env);
        let cluster = has.cluster.clone();
        let about = about(&has.address);
        let run = async move { drop(run_as_master(&env, hook, phase, &cluster, &about).await) };
        drop(ctx.system().spawn_task(run));
    }

    fn release_after(&mut self, wait: Duration, ctx: &mut Context<Self>) {
        self.lapse = Some(ctx.after(wait, |actor, ctx| actor.release(|_| {}, ctx)));
    }
}

/// What scripts are told of an address, as Ganeti tells it.
fn about(address: &MasterIp) -> Vec<(&'static str, String)> {
    vec![
        ("MASTER_NETDEV", address.netdev.clone().unwrap_or_default()),
        ("MASTER_IP", address.ip.to_string()),
        ("MASTER_NETMASK", address.netmask.to_string()),
        ("CLUSTER_IP_VERSION", address.ip_version().to_string()),
    ]
}

async fn release(env: Arc<NodeEnv>, address: MasterIp) -> Done {
    env.master_address.release(&address).await?;
    tracing::info!(ip = %address.ip, "deactivated the master IP on this node");
    journal(&env, "record that the master IP is gone", |journal| journal.note_master_ip(None)).await
}

async fn journal<T: Send + 'static>(
    env: &NodeEnv,
    attempted: &'static str,
    work: impl FnOnce(&Journal) -> Result<T, crate::journal::JournalError> + Send + 'static,
) -> Result<T, Fault> {
    env.journal(attempted, work).await.map_err(|error| error.fault(attempted))
}

/// Refuses a leader that was replaced. It may not know.
async fn admit(env: &NodeEnv, reign: ReignId) -> Done {
    journal(env, "follow the master", move |journal| journal.install_reign(reign, &[])).await?;
    Ok(())
}

/// Puts an address up, or keeps it; changes what is known of this machine with every step.
async fn hold(env: &NodeEnv, has: &mut Option<Has>, wanted: HoldMasterIp) -> Done {
    let HoldMasterIp { reign, address, cluster } = wanted;
    admit(env, reign).await?;
    match has.as_ref() {
        Some(Has { address: present, since: Some(since), .. }) if *present == address => {
            let announce = since.elapsed() < ANNOUNCE_FOR;
            return env.master_address.keep(&address, TERM, announce).await;
        }
        // It must not keep the new one away: a script may have been replaced because it fails.
        Some(former) if former.address != address => {
            if let Err(fault) = env.master_address.release(&former.address).await {
                let ip = former.address.ip;
                let fault = fault.one_line();
                tracing::warn!(%ip, fault, "the former master IP may still be active on this node");
            }
        }
        Some(_) | None => {}
    }
    let hook = MasterHook::IpTurnup;
    let told = about(&address);
    let denials = run_as_master(env, hook, HookPhase::Pre, &cluster, &told).await;
    if !denials.is_empty() {
        return Err(Fault::denied_by(denials));
    }
    let noted = address.clone();
    let note = move |journal: &Journal| journal.note_master_ip(Some(&noted));
    journal(env, "record the master IP", note).await?;
    *has = Some(Has { address: address.clone(), cluster: cluster.clone(), since: None });
    env.master_address.take(&address, TERM).await?;
    tracing::info!(ip = %address.ip, %reign, "activated the master IP on this node");
    *has = Some(Has { address, cluster, since: Some(Instant::now()) });
    Ok(())
}

impl Actor for MasterIpActor {
    const KIND: &'static str = "master-ip";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<HoldMasterIp>().on::<ReleaseMasterIp>().on::<MasterHasChanged>()
    }

    /// Whoever starts leads nobody yet: what an earlier run has left goes.
    fn started(&mut self, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let left = async move {
            journal(&env, "look for a master IP of an earlier run", Journal::master_ip).await
        };
        ctx.hold_then(left, |actor, left, ctx| match left {
            Ok(None) => {}
            Ok(Some(address)) => {
                actor.has = Some(Has { address, cluster: String::new(), since: None });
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
    fn handle(&mut self, message: HoldMasterIp, reply: Reply<Done>, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let mut has = self.has.clone();
        let held = async move {
            let held = hold(&env, &mut has, message).await;
            (has, held)
        };
        ctx.hold_then(held, move |actor, (has, held), ctx| {
            let before = std::mem::replace(&mut actor.has, has);
            let is_up = |has: &Has| has.since.is_some();
            if let Some(now) = actor.has.clone().filter(is_up)
                && before.is_none_or(|before| !is_up(&before) || before.address != now.address)
            {
                actor.run_scripts(MasterHook::IpTurnup, HookPhase::Post, &now, ctx);
            }
            // What failed is taken down when its time is over, if it does not succeed before.
            if held.is_ok() || actor.lapse.is_none() {
                actor.release_after(TERM, ctx);
            }
            reply.send(held);
        });
    }
}

impl Handler<ReleaseMasterIp> for MasterIpActor {
    fn handle(&mut self, message: ReleaseMasterIp, reply: Reply<Done>, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let admitted = async move { admit(&env, message.reign).await };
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
