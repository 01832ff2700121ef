//! The node actor, at `/node/<uuid>`.

pub(crate) mod guests;
pub(crate) mod inspect;
pub(crate) mod merge;
pub(crate) mod monitoring;
pub(crate) mod reports;
pub(crate) mod run_once;
pub(crate) mod self_fence;
pub(crate) mod shell;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_hv::HvEvent;
use gantry_model::errors::Fault;
use gantry_model::ids::ReignId;
use gantry_model::messages::{
    ActorRow, CallNode, Depart, FollowMaster, GatherFacts, InstallReign, LogHeld, MoveToCluster,
    PutFile, QueryActors, QueryFlight, QueryLinks, QueryUsage, QueryUsageHistory, ReignInstalled,
    RunOnce, RunShell, StallRow, StandDown,
};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{CallTarget, NodeCall};
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::{Millis, Timestamp};
use gantry_runtime::{Actor, ActorInfo, Context, Handler, Protocol, Reply, TimerHandle};
use guests::{AllGuests, GuestLooks, list_all};
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

use super::ActorRefs;
use crate::calls::{Answer, CALLS_WAITING_MAX, CallActor, CallCallQueue, take_call};
use crate::env::NodeEnv;
use crate::facts;
use crate::feed::{FeedEvent, FeedState};

/// Initial and maximum backoff when adopting guests fails at startup. Shorter delays would query a
/// starting hypervisor too often; longer ones would keep the node out of the cluster for longer.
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
    NotYet(Fault),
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
    refs: Arc<ActorRefs>,
    pub(super) queue: CallCallQueue,
    /// `None` until the guests are adopted: messages are held back until then.
    pub(super) feed: Option<FeedState>,
    pub(super) looks: GuestLooks,
    pub(super) measuring: bool,
    pub(super) usage: crate::usage::UsageBook,
    pub(super) tick: Option<TimerHandle>,
    pub(super) relist: Option<TimerHandle>,
    pub(super) local_tick: Option<TimerHandle>,
    /// The newest master term that this node has seen since it started.
    reign: Option<ReignId>,
    readiness: watch::Sender<Readiness>,
}

impl NodeActor {
    pub(crate) fn new(
        env: Arc<NodeEnv>,
        refs: Arc<ActorRefs>,
        readiness: watch::Sender<Readiness>,
    ) -> Self {
        Self {
            env,
            refs,
            queue: CallCallQueue::new(CALLS_WAITING_MAX),
            feed: None,
            looks: GuestLooks::default(),
            measuring: false,
            usage: Default::default(),
            tick: None,
            relist: None,
            local_tick: None,
            reign: None,
            readiness,
        }
    }

    /// Adopts the guests of an earlier run. No other message is handled meanwhile.
    fn adopt(&mut self, retry: Duration, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        ctx.hold_then(find_all(env), move |actor, found, ctx| match found {
            Ok((info, all)) => actor.adopted(info, all, ctx),
            Err(fault) => {
                let why = fault.one_line();
                tracing::error!(why, "could not look for guests from before the daemon's restart");
                actor.readiness.send_replace(Readiness::NotYet(fault));
                let wait = async move { tokio::time::sleep(retry).await };
                ctx.hold_then(wait, move |actor, (), ctx| {
                    actor.adopt((retry * 2).min(ADOPT_RETRY_MAX), ctx);
                });
            }
        });
    }

    fn adopted(&mut self, info: NodeInfo, all: AllGuests, ctx: &mut Context<Self>) {
        let AllGuests { guests, unreadable } = all;
        tracing::info!(n_guests = guests.len(), "guests were adopted");
        self.log_unreadable(&unreadable);
        for guest in &guests {
            self.tell_instance(guest.instance, true, ctx);
        }
        self.settle_local_acts(&guests, ctx);
        let some_left_out = info.hypervisors.len() < self.env.hypervisors.iter().count();
        let first = self.env.feed_next.load(Ordering::Relaxed);
        self.feed = Some(FeedState::new(info, guests, unreadable, first));
        self.begin_reports(ctx);
        if some_left_out {
            self.measure(ctx);
        }
        self.relist_later(ctx);
        self.meter_later(monitoring::INTERVAL_FIRST, ctx);
        self.report_local_later(ctx);
        self.readiness.send_replace(Readiness::Ready);
    }

    /// Follows the events of one hypervisor.
    fn follow(
        &self,
        kind: HypervisorKind,
        mut events: broadcast::Receiver<HvEvent>,
        ctx: &mut Context<Self>,
    ) {
        let next = async move {
            let event = events.recv().await;
            (events, event)
        };
        ctx.spawn_then(next, move |actor, (events, event), ctx| {
            match event {
                Ok(event) => actor.guest_changed(kind, &event, ctx),
                Err(broadcast::error::RecvError::Lagged(n_missed)) => {
                    tracing::info!(%kind, n_missed, "events of guests were missed");
                    actor.list_guests(ctx);
                }
                // The hypervisor was dropped with the node's configuration; no more events follow.
                Err(broadcast::error::RecvError::Closed) => return,
            }
            actor.follow(kind, events, ctx);
        });
    }

    /// Reports to a new leader immediately, because it knows nothing about this node.
    fn report_to(&mut self, reign: ReignId, ctx: &mut Context<Self>) {
        if self.reign < Some(reign) {
            self.reign = Some(reign);
            self.feed(FeedEvent::NewMaster, ctx);
        }
    }

    /// Leaves the cluster after a short delay, so that the reply is sent first.
    fn leave_soon(&self, ctx: &mut Context<Self>) {
        ctx.after(LEAVE_GRACE, |actor, _| actor.env.membership.left()).detach();
    }

    /// All guests, as last seen.
    pub(super) fn guests(&self) -> facts::Guests {
        self.feed.as_ref().map(FeedState::shared_guests).unwrap_or_default()
    }
}

async fn find_all(env: Arc<NodeEnv>) -> Result<(NodeInfo, AllGuests), Fault> {
    let all = list_all(&env).await?;
    let guests = all.guests.iter().cloned().map(Arc::new).collect();
    Ok((facts::node_info(&env, guests, facts::START_PATIENCE).await?, all))
}

impl Actor for NodeActor {
    const KIND: &'static str = "node";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<CallNode>()
            .on::<InstallReign>()
            .on::<FollowMaster>()
            .on::<Depart>()
            .on::<GatherFacts>()
            .on::<QueryActors>()
            .on::<QueryFlight>()
            .on::<QueryLinks>()
            .on::<QueryUsage>()
            .on::<QueryUsageHistory>()
            .on::<RunShell>()
            .on::<RunOnce>()
            .on::<MoveToCluster>()
            .on::<StandDown>()
            .on::<PutFile>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.readiness.send_replace(Readiness::Adopting);
        // Subscribe before listing the guests, so that no change in between is missed.
        for hypervisor in self.env.hypervisors.iter() {
            self.follow(hypervisor.kind(), hypervisor.events(), ctx);
        }
        self.adopt(ADOPT_RETRY_FIRST, ctx);
    }
}

impl CallActor for NodeActor {
    fn queue(&mut self) -> &mut CallCallQueue {
        &mut self.queue
    }

    fn env(&self) -> &Arc<NodeEnv> {
        &self.env
    }

    fn target(&self) -> CallTarget {
        CallTarget::Node
    }

    fn call_ended(&mut self, message: &CallNode, answer: Option<&Answer>, ctx: &mut Context<Self>) {
        if let (NodeCall::NodeLeave(_), Some(Ok(_))) = (&message.call, answer) {
            self.leave_soon(ctx);
        }
    }
}

impl Handler<CallNode> for NodeActor {
    fn handle(&mut self, message: CallNode, reply: Reply<Answer>, ctx: &mut Context<Self>) {
        if !matches!(message.call, NodeCall::NodePowerCycle(_)) {
            return take_call(self, message, reply, ctx);
        }
        // A power cycle is meant for a hung node, so it bypasses the call queue and the journal.
        let env = Arc::clone(&self.env);
        let acting = async move { crate::calls::handler(&message.call).act(&env).await };
        ctx.spawn_then(acting, |_, answer, _| reply.send(answer));
    }
}

impl Handler<InstallReign> for NodeActor {
    fn handle(
        &mut self,
        message: InstallReign,
        reply: Reply<Result<ReignInstalled, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let reign = message.reign;
        let install = async move {
            let install = move |journal: &crate::journal::Journal| {
                journal.install_reign(message.reign, &message.steps)
            };
            env.journal("record the new master", install).await
        };
        ctx.spawn_then(install, move |actor, installed, ctx| {
            if installed.is_ok() {
                tracing::info!(%reign, "accepted a new master");
                actor.report_to(reign, ctx);
            }
            let answer = match installed {
                Ok(results) => Ok(ReignInstalled { results }),
                Err(error) => Err(error.fault(&format!("install reign {reign}"))),
            };
            reply.send(answer);
        });
    }
}

impl Handler<FollowMaster> for NodeActor {
    fn handle(
        &mut self,
        message: FollowMaster,
        reply: Reply<Result<LogHeld, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let reign = message.reign;
        let following = async move {
            obey(&env, reign).await?;
            env.membership.follow_master(message).await
        };
        ctx.spawn_then(following, move |actor, held, ctx| {
            if held.is_ok() {
                actor.report_to(reign, ctx);
            }
            reply.send(held);
        });
    }
}

impl Handler<Depart> for NodeActor {
    fn handle(
        &mut self,
        message: Depart,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let departing = async move {
            obey(&env, message.reign).await?;
            tracing::warn!("this node was removed from its cluster, and leaves it");
            env.membership.forget().await
        };
        ctx.spawn_then(departing, move |actor, departed, ctx| {
            if departed.is_ok() {
                actor.leave_soon(ctx);
            }
            reply.send(departed);
        });
    }
}

/// Accepts the leader of this term, unless the journal has a newer term. A former leader may not
/// know yet that it has been replaced.
pub(super) async fn obey(env: &NodeEnv, reign: ReignId) -> Result<(), Fault> {
    let install = move |journal: &crate::journal::Journal| journal.install_reign(reign, &[]);
    let installed = env.journal("record the new master", install).await;
    installed.map_err(|error| error.fault(&format!("follow the master of reign {reign}")))?;
    Ok(())
}

impl Handler<GatherFacts> for NodeActor {
    fn handle(
        &mut self,
        message: GatherFacts,
        reply: Reply<Result<Vec<Fact>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let until = ctx.delivery().deadline;
        let gather = facts::gather(env, message.queries, self.guests(), until);
        ctx.spawn_then(gather, move |_, facts, _| reply.send(facts));
    }
}

impl Handler<QueryActors> for NodeActor {
    fn handle(
        &mut self,
        _: QueryActors,
        reply: Reply<Result<Vec<ActorRow>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let node = self.env.name.as_str();
        let clock = ctx.system().platform().clock();
        let now = (clock.now(), clock.wall());
        reply.send(Ok(ctx.system().actors().iter().map(|info| row(node, info, now)).collect()));
    }
}

/// `now` and `wall` are the current time on the monotonic clock and on the wall clock. They are
/// used to convert instants into timestamps.
fn row(node: &str, info: &ActorInfo, (now, wall): (Instant, Duration)) -> ActorRow {
    let in_us = |took: Duration| u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    ActorRow {
        node: node.to_owned(),
        path: info.path.to_string(),
        mailbox: info.mailbox_messages,
        handled: info.handled,
        restarts: u64::from(info.restarts),
        slowest: info.slowest.first().map(|(name, took)| ((*name).to_owned(), in_us(*took))),
        stalls: u64::from(info.stalls),
        last_stall: info.last_stall.map(|stall| StallRow {
            during: stall.during.to_owned(),
            since: Timestamp(in_us(wall.saturating_sub(now.duration_since(stall.since)))),
            took: Millis(in_us(stall.took) / 1000),
            is_over: stall.is_over,
        }),
    }
}

#[cfg(test)]
mod tests {
    use gantry_runtime::{Stall, Thread};
    use gantry_wire::ActorPath;

    use super::*;

    #[test]
    fn people_are_told_of_a_stall_in_wall_time() {
        let since = Instant::now();
        let stall = Stall {
            during: "node.call",
            since,
            took: Duration::from_micros(700_900),
            is_over: true,
        };
        let info = ActorInfo {
            path: ActorPath::new("/node/1").expect("valid"),
            kind: "node",
            parent: None,
            thread: Thread::Control,
            mailbox_messages: 0,
            mailbox_bytes: 0,
            handled: 7,
            restarts: 0,
            stalls: 3,
            last_stall: Some(stall),
            is_down: false,
            busy: None,
            slowest: Vec::new(),
        };
        let later = Duration::from_secs(40);
        let row = row("node1.example", &info, (since + later, Duration::from_secs(1000)));
        let expected = StallRow {
            during: "node.call".to_owned(),
            since: Timestamp(960_000_000),
            took: Millis(700),
            is_over: true,
        };
        assert_eq!((row.stalls, row.last_stall), (3, Some(expected)));
    }
}
