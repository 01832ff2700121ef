//! The node actor, at `/node/<uuid>`.

pub(crate) mod guests;
mod handle;
pub(crate) mod inspect;
pub(crate) mod merge;
pub(crate) mod monitoring;
mod pings;
pub(crate) mod reports;
pub(crate) mod run_once;
pub(crate) mod self_fence;
pub(crate) mod shell;
mod system;
mod usage_file;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::ids::MasterTerm;
use gantry_model::messages::{
    CallNode, FollowMaster, GatherFacts, InstallTerm, LeaveCluster, MembershipStatus,
    MoveToCluster, Ping, PingOthers, PutFile, QueryFlight, QueryLinks, QuerySystem, QueryUsage,
    QueryUsageHistory, RelayRenewal, RunOnce, RunShell, SelfFence, TermInstalled,
};
use gantry_model::rpc::calls::{CallTarget, NodeCall};
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::NodeInfo;
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply, TimerHandle};
use tokio::sync::watch;

pub(super) use self::handle::NodeHandle;
use crate::calls::CallRunner;
use crate::calls::queue::{Answer, CALLS_WAITING_MAX, CallActor, CallQueue, enqueue_call};
use crate::env::NodeEnv;
use crate::facts::{self, FactSources};
use crate::hypervisor::AllGuests;
use crate::instance::actor::InstanceActors;
use crate::reports::feed::{FeedEvent, FeedPosition, FeedState, KnownGuests};
use crate::reports::wait::{PendingReport, ReportWaiter};

/// Initial and maximum backoff when adopting guests fails at startup. Shorter delays would flood
/// the log; longer ones would keep the node out of the cluster for longer.
const ADOPT_RETRY_FIRST: Duration = Duration::from_millis(200);
const ADOPT_RETRY_MAX: Duration = Duration::from_secs(10);

/// How long the daemon keeps running after leaving the cluster, so that its reply can arrive. If
/// the reply were lost, the caller would have to guess the outcome.
const LEAVE_GRACE: Duration = Duration::from_secs(1);

/// The startup state of the node.
#[derive(Clone, Debug)]
pub(crate) enum Readiness {
    /// The node is looking for guests from an earlier run of the daemon.
    Adopting,
    /// Adopting the guests failed, and will be retried.
    Retrying(Fault),
    /// The node knows all its guests and accepts calls.
    Ready,
}

/// Tracks the node's guests and reports them to the leader.
///
/// It handles requests from the leader and from jobs, tells instance actors when to poll their
/// guests, and sends reports to `/cluster`. After a crash it is restarted and reads the actual
/// state again. Its new feed continues the old sequence numbers and starts with a full report.
pub(crate) struct NodeActor {
    pub(super) env: Arc<NodeEnv>,
    handle: Arc<NodeHandle>,
    instances: Arc<InstanceActors>,
    fact_sources: Arc<FactSources>,
    pub(super) queue: CallQueue,
    /// `None` until the guests are adopted: messages are held back until then.
    pub(super) feed: Option<FeedState>,
    /// Each waiter is dropped when the master has the events before its position.
    report_waiters: Vec<(FeedPosition, ReportWaiter)>,
    pub(super) measuring: bool,
    pub(super) usage: crate::reports::usage::UsageRecorder,
    pub(super) measure_timer: Option<TimerHandle>,
    pub(super) local_report_timer: Option<TimerHandle>,
    /// The newest master term that this node has seen since it started.
    term: Option<MasterTerm>,
    readiness: watch::Sender<Readiness>,
    /// Held while a `RunOnce` is checked or started.
    run_once_lock: Arc<tokio::sync::Mutex<()>>,
    is_self_fencing: bool,
}

impl NodeActor {
    pub(crate) fn new(
        handle: Arc<NodeHandle>,
        instances: Arc<InstanceActors>,
        fact_sources: Arc<FactSources>,
        readiness: watch::Sender<Readiness>,
    ) -> Self {
        Self {
            env: Arc::clone(&instances.host.env),
            handle,
            instances,
            fact_sources,
            queue: CallQueue::new(CALLS_WAITING_MAX),
            feed: None,
            report_waiters: Vec::new(),
            measuring: false,
            usage: Default::default(),
            measure_timer: None,
            local_report_timer: None,
            term: None,
            readiness,
            run_once_lock: Arc::default(),
            is_self_fencing: false,
        }
    }

    /// Adopts the guests of an earlier run. No other message is handled meanwhile.
    fn adopt(&mut self, backoff: Duration, ctx: &mut Context<Self>) {
        let discovery = discover_node(Arc::clone(&self.env), Arc::clone(&self.fact_sources));
        ctx.hold_then(discovery, move |actor, result, ctx| match result {
            Ok(info) => actor.finish_adoption(info, ctx),
            Err(fault) => {
                let reason = fault.one_line();
                tracing::error!(
                    reason,
                    "could not look for guests from before the daemon's restart"
                );
                actor.readiness.send_replace(Readiness::Retrying(fault));
                let wait = async move { tokio::time::sleep(backoff).await };
                ctx.hold_then(wait, move |actor, (), ctx| {
                    actor.adopt((backoff * 2).min(ADOPT_RETRY_MAX), ctx);
                });
            }
        });
    }

    fn finish_adoption(&mut self, info: NodeInfo, ctx: &mut Context<Self>) {
        let AllGuests { guests, unreadable } = self.env.hypervisor_actors.last_known_guests();
        tracing::info!(n_guests = guests.len(), "guests were adopted");
        for guest in &guests {
            self.notify_instance(guest.instance, true, ctx);
        }
        self.resolve_open_overrides(&guests, ctx);
        let is_info_incomplete = info.hypervisors.len() < self.env.hypervisors.iter().count();
        let first = self.handle.feed_next.load(Ordering::Relaxed);
        self.feed = Some(FeedState::new(info, guests, unreadable, first));
        self.begin_reports(ctx);
        if is_info_incomplete {
            self.measure(ctx);
        }
        self.begin_measuring_usage(ctx);
        self.report_local_later(ctx);
        self.readiness.send_replace(Readiness::Ready);
    }

    /// Reports to a new leader immediately, because it knows nothing about this node.
    fn report_to(&mut self, term: MasterTerm, ctx: &mut Context<Self>) {
        if self.term < Some(term) {
            self.term = Some(term);
            self.drive_feed(FeedEvent::NewMaster, ctx);
        }
    }

    /// Leaves the cluster after a short delay, so that the reply is sent first.
    fn leave_soon(&self, ctx: &mut Context<Self>) {
        ctx.after(LEAVE_GRACE, |actor, _| actor.env.membership.on_left()).detach();
    }

    /// All guests, as last seen.
    pub(super) fn guests(&self) -> KnownGuests {
        self.feed.as_ref().map(FeedState::shared_guests).unwrap_or_default()
    }
}

/// Waits until each hypervisor has listed its guests once in this run of the daemon, and measures
/// the node. Without that listing, a report would show the guests of a hypervisor as down.
async fn discover_node(env: Arc<NodeEnv>, sources: Arc<FactSources>) -> Result<NodeInfo, Fault> {
    for handle in env.hypervisor_actors.all() {
        handle.wait_until_adopted().await?;
    }
    let known = env.hypervisor_actors.last_known_guests();
    let guests = known.guests.into_iter().collect();
    facts::measure_node(&sources, guests, facts::STARTUP_VERSION_TIMEOUT).await
}

impl Actor for NodeActor {
    const KIND: &'static str = "node";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<CallNode>()
            .on::<InstallTerm>()
            .on::<FollowMaster>()
            .on::<LeaveCluster>()
            .on::<GatherFacts>()
            .on::<QueryFlight>()
            .on::<QueryLinks>()
            .on::<QuerySystem>()
            .on::<QueryUsage>()
            .on::<QueryUsageHistory>()
            .on::<RunShell>()
            .on::<RunOnce>()
            .on::<MoveToCluster>()
            .on::<SelfFence>()
            .on::<Ping>()
            .on::<PingOthers>()
            .on::<RelayRenewal>()
            .on::<PutFile>()
            .on::<gantry_model::messages::UploadImage>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.readiness.send_replace(Readiness::Adopting);
        // Set this before reading the guests, so that no change in between is missed.
        self.handle.actor.get_or_init(|| ctx.local());
        self.adopt(ADOPT_RETRY_FIRST, ctx);
    }
}

impl CallActor for NodeActor {
    fn queue(&mut self) -> &mut CallQueue {
        &mut self.queue
    }

    fn runner(&self) -> &Arc<CallRunner> {
        &self.instances.runner
    }

    fn target(&self) -> CallTarget {
        CallTarget::Node
    }

    fn on_call_ended(
        &mut self,
        message: &CallNode,
        answer: Option<&Answer>,
        ctx: &mut Context<Self>,
    ) -> Option<PendingReport> {
        if let (NodeCall::NodeLeave(_), Some(Ok(_))) = (&message.call, answer) {
            self.leave_soon(ctx);
        }
        None
    }
}

impl Handler<CallNode> for NodeActor {
    fn handle(&mut self, message: CallNode, reply: Reply<Answer>, ctx: &mut Context<Self>) {
        if !matches!(message.call, NodeCall::NodePowerCycle(_)) {
            return enqueue_call(self, message, reply, ctx);
        }
        // A power cycle is meant for a hung node, so it bypasses the call queue and the journal.
        let runner = Arc::clone(self.runner());
        let power_cycle = async move { runner.handlers.execute(&message.call).await };
        ctx.spawn_then(power_cycle, |_, answer, _| reply.send(answer));
    }
}

impl Handler<InstallTerm> for NodeActor {
    fn handle(
        &mut self,
        message: InstallTerm,
        reply: Reply<Result<TermInstalled, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let term = message.term;
        let install = async move {
            let install = move |journal: &crate::journal::Journal| {
                journal.install_term(message.term, &message.steps)
            };
            env.run_with_journal("record the new master", install).await
        };
        ctx.spawn_then(install, move |actor, installed, ctx| {
            if installed.is_ok() {
                tracing::info!(%term, "accepted a new master");
                actor.report_to(term, ctx);
            }
            let answer = match installed {
                Ok(results) => Ok(TermInstalled { results }),
                Err(error) => Err(error.to_fault(&format!("install master term {term}"))),
            };
            reply.send(answer);
        });
    }
}

impl Handler<FollowMaster> for NodeActor {
    fn handle(
        &mut self,
        message: FollowMaster,
        reply: Reply<Result<MembershipStatus, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let term = message.term;
        let following = async move {
            accept_term(&env, term).await?;
            env.membership.follow_master(message).await
        };
        ctx.spawn_then(following, move |actor, result, ctx| {
            if result.is_ok() {
                actor.report_to(term, ctx);
            }
            reply.send(result);
        });
    }
}

impl Handler<LeaveCluster> for NodeActor {
    fn handle(
        &mut self,
        message: LeaveCluster,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let host = Arc::clone(&self.instances.host);
        let leave = async move {
            accept_term(&host.env, message.term).await?;
            tracing::warn!("this node was removed from its cluster, and leaves it");
            crate::network::private::remove_all(&host.network).await;
            host.env.membership.forget().await
        };
        ctx.spawn_then(leave, move |actor, result, ctx| {
            if result.is_ok() {
                actor.leave_soon(ctx);
            }
            reply.send(result);
        });
    }
}

/// Accepts the leader of this term, unless the journal has a newer term. A former leader may not
/// know yet that it has been replaced.
pub(super) async fn accept_term(env: &NodeEnv, term: MasterTerm) -> Result<(), Fault> {
    let install = move |journal: &crate::journal::Journal| journal.install_term(term, &[]);
    let installed = env.run_with_journal("record the new master", install).await;
    installed.map_err(|error| error.to_fault(&format!("follow the master of term {term}")))?;
    Ok(())
}

impl Handler<GatherFacts> for NodeActor {
    fn handle(
        &mut self,
        message: GatherFacts,
        reply: Reply<Result<Vec<Fact>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let sources = Arc::clone(&self.fact_sources);
        let deadline = ctx.delivery().deadline;
        let gather = facts::gather(sources, message.queries, self.guests(), deadline);
        ctx.spawn_then(gather, move |_, facts, _| reply.send(facts));
    }
}
