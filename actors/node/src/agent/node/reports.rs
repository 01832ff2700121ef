//! Drives the report feed: measures the node and sends reports to the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_link::PeerEvent;
use gantry_model::errors::Fault;
use gantry_model::messages::{
    LocalReportAck, Report, ReportAck, ReportAnswer, ReportLocal, cluster_path,
};
use gantry_model::rpc::report::{GuestReport, ReportEvent};
use gantry_runtime::Context;
use gantry_wire::Role;
use tokio::sync::broadcast;

use super::NodeActor;
use crate::facts;
use crate::hypervisor::saved_memory;
use crate::instance::local_override::resolve_open_actions;
use crate::journal::Journal;
use crate::reports::feed::{FeedEffect, FeedEvent};
use crate::reports::wait::ReportWaiter;

/// Interval of the periodic measurement. The resulting report also reaches a new leader, which
/// would otherwise hear from this node only at its next event. A shorter interval costs more
/// messages; a longer one makes the free memory and disk space in lists more stale.
const INFO_INTERVAL: Duration = Duration::from_secs(10);

/// Debounce delay between a change of resources and the measurement. A shorter one would measure
/// once per disk of a new instance; a longer one would show stale numbers for longer.
const INFO_DELAY: Duration = Duration::from_millis(500);

/// Timeout for a report. The leader normally answers in milliseconds. The timeout outlasts a leader
/// change, so that a report that arrives during one is not resent needlessly.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval for asking the master which instances have left this node. A shorter one costs more
/// messages; a longer one keeps offering departed instances for a local start.
const LOCAL_REPORT_INTERVAL: Duration = Duration::from_secs(600);

impl NodeActor {
    /// Starts reporting. The feed's first effect is a full report.
    pub(crate) fn begin_reports(&mut self, ctx: &mut Context<Self>) {
        self.follow_peers(ctx.system().watch_nodes(), ctx);
        self.follow_resource_changes(ctx);
        self.measure_later(ctx);
        self.env.storage_actors.watch_replicas();
        self.drive_feed(FeedEvent::Reconnected, ctx);
    }

    /// Passes an event to the feed, and executes the resulting effects.
    pub(crate) fn drive_feed(&mut self, event: FeedEvent, ctx: &mut Context<Self>) {
        // The master would take the guests that now end for crashed, or for shut down by their
        // users. It learns the real cause from the first report after the reboot.
        if self.instances.host.fencing.is_host_shutting_down() {
            return;
        }
        let Some(feed) = &mut self.feed else { return };
        let effects = feed.step(event);
        self.report_waiters.retain(|(position, _)| feed.is_sending_up_to(*position));
        self.handle.feed_next.store(feed.next_event_number(), Ordering::Relaxed);
        for effect in effects {
            match effect {
                FeedEffect::Send { attempt, first, events } => {
                    let boot = ctx.system().boot();
                    let report = Report { node: self.env.node, boot, first, events };
                    self.report(attempt, report, ctx);
                }
                FeedEffect::Wake { timer, after } => {
                    ctx.after(after, move |actor, ctx| {
                        actor.drive_feed(FeedEvent::TimerFired { timer }, ctx);
                    })
                    .detach();
                }
            }
        }
    }

    /// Keeps the waiters until the master knows what this actor knows now, or a report fails.
    pub(crate) fn hold_until_reported(&mut self, waiters: Vec<ReportWaiter>) {
        if let Some(feed) = &self.feed
            && feed.is_sending_up_to(feed.end())
        {
            self.report_waiters.extend(waiters.into_iter().map(|waiter| (feed.end(), waiter)));
        }
    }

    fn report(&self, attempt: u64, report: Report, ctx: &mut Context<Self>) {
        // A leader that needs a full report does not know about local overrides either.
        let is_full = matches!(report.events.first(), Some(ReportEvent::Full { .. }));
        let cluster = ctx.system().actor_ref::<Report>(cluster_path());
        let request = cluster.ask(report, REPORT_TIMEOUT);
        ctx.spawn_then(request, move |actor, answer, ctx| {
            let event = match answer {
                Ok(Ok(ReportAnswer { ack, transfer_bandwidth })) => {
                    crate::streams::limit_bandwidth(&actor.env, transfer_bandwidth);
                    match ack {
                        ReportAck::NotAMember => {
                            tracing::warn!("the leader says that this node is not in the cluster");
                        }
                        ReportAck::Next(_) => {
                            actor.handle.reported.send_replace(true);
                            if is_full {
                                actor.report_local(ctx);
                            }
                        }
                        ReportAck::Full => {}
                    }
                    FeedEvent::Answered { attempt, ack }
                }
                Ok(Err(fault)) => {
                    let reason = fault.one_line();
                    tracing::debug!(reason, "the leader refused a report");
                    FeedEvent::Failed { attempt }
                }
                Err(error) => {
                    tracing::debug!(%error, "a report was not answered");
                    FeedEvent::Failed { attempt }
                }
            };
            actor.drive_feed(event, ctx);
        });
    }

    /// Reports local overrides to the master, and learns which records and saved memory are
    /// obsolete. After a failure, the next full report triggers a retry.
    pub(crate) fn report_local(&self, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let cluster = ctx.system().actor_ref::<ReportLocal>(cluster_path());
        let send = async move {
            let read = env.run_with_journal("read the local records", |journal| {
                Ok((journal.local_actions()?, journal.last_starts()?))
            });
            let (actions, starts) = read
                .await
                .map_err(|error| error.to_fault("read what was done without the master"))?;
            let saved_memory = saved_memory::list_all(&env.hypervisor_actors).await;
            if actions.is_empty() && starts.is_empty() && saved_memory.is_empty() {
                return Ok(());
            }
            let known = starts.iter().map(|start| (start.spec.instance, start.spec.epoch));
            let report =
                ReportLocal { node: env.node, actions, known: known.collect(), saved_memory };
            let answer = cluster.ask(report, REPORT_TIMEOUT).await;
            let LocalReportAck { term, left, obsolete_memory } =
                answer.map_err(|error| Fault::from_ask(&error))??;
            if left.is_empty() && obsolete_memory.is_empty() {
                return Ok(());
            }
            let forget = move |journal: &Journal| journal.forget_starts(term, left);
            let forgotten = env.run_with_journal("forget instances that have left", forget).await;
            forgotten.map_err(|error| error.to_fault("forget instances that have left"))?;
            // The journal has just checked that the answer is not that of a former master.
            saved_memory::discard_all(&env.hypervisor_actors, &obsolete_memory).await
        };
        ctx.spawn_then(send, |_, result: Result<(), Fault>, _| {
            if let Err(fault) = result {
                tracing::debug!(
                    reason = fault.one_line(),
                    "could not report local events to the master"
                );
            }
        });
    }

    /// Schedules the periodic [`Self::report_local`]. It is needed because a diskless instance can
    /// leave without any call to this node.
    pub(crate) fn report_local_later(&mut self, ctx: &mut Context<Self>) {
        self.local_report_timer = Some(ctx.after(LOCAL_REPORT_INTERVAL, |actor, ctx| {
            actor.report_local(ctx);
            actor.report_local_later(ctx);
        }));
    }

    /// Resolves the outcome of local overrides that an earlier run of the daemon left open.
    pub(crate) fn resolve_open_overrides(&self, guests: &[GuestReport], ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let guests = guests.to_vec();
        let resolve_all = async move {
            let resolve = move |journal: &Journal| {
                for (number, end) in resolve_open_actions(&journal.local_actions()?, &guests) {
                    journal.end_local(number, end)?;
                }
                Ok(())
            };
            env.run_with_journal("settle local actions", resolve).await
        };
        ctx.spawn_then(resolve_all, |_, result, _| {
            if let Err(error) = result {
                let reason = error.to_fault("find out how local actions ended").one_line();
                tracing::warn!(reason, "the outcome of some local actions is still unknown");
            }
        });
    }

    /// Resumes reporting when a master candidate connects, because it may be a new leader.
    fn follow_peers(&self, mut peers: broadcast::Receiver<PeerEvent>, ctx: &mut Context<Self>) {
        let next = async move {
            let event = peers.recv().await;
            (peers, event)
        };
        ctx.spawn_then(next, |actor, (peers, event), ctx| {
            let reconnected = match event {
                Ok(PeerEvent::Up(peer)) => peer.role == Role::Candidate,
                Ok(PeerEvent::Down { .. }) => false,
                Err(broadcast::error::RecvError::Lagged(_)) => true,
                Err(broadcast::error::RecvError::Closed) => return,
            };
            if reconnected {
                actor.drive_feed(FeedEvent::Reconnected, ctx);
            }
            actor.follow_peers(peers, ctx);
        });
    }

    /// Measures the node whenever a call has changed its resources.
    fn follow_resource_changes(&self, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let changed = async move {
            env.resources_changed.notified().await;
            tokio::time::sleep(INFO_DELAY).await;
        };
        ctx.spawn_then(changed, |actor, (), ctx| {
            actor.measure(ctx);
            actor.follow_resource_changes(ctx);
        });
    }

    fn measure_later(&mut self, ctx: &mut Context<Self>) {
        self.measure_timer = Some(ctx.after(INFO_INTERVAL, |actor, ctx| {
            actor.measure(ctx);
            actor.measure_later(ctx);
        }));
    }

    pub(crate) fn measure(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.measuring, true) {
            return;
        }
        let sources = Arc::clone(&self.fact_sources);
        let guests = self.guests();
        let measure =
            async move { facts::measure_node(&sources, guests, facts::VERSION_TIMEOUT).await };
        ctx.spawn_then(measure, |actor, measured, ctx| {
            actor.measuring = false;
            match measured {
                Ok(info) => actor.drive_feed(FeedEvent::Info(info), ctx),
                Err(fault) => {
                    let reason = fault.one_line();
                    tracing::warn!(reason, "could not measure the node's resources");
                }
            }
        });
    }
}
