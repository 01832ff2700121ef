//! Keeps the table of a hypervisor's guests current by polling whenever something may have changed.
//!
//! An event only triggers a poll. Its content is not trusted, because it may be late, lost, or
//! about a guest that has since been restarted. At most one poll per guest is in flight; a change
//! during a poll schedules one more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::{GuestChange, HvError, HvEvent, Hypervisor, Listing};
use gantry_model::errors::Fault;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::report::{GuestReport, UnreadableGuest};
use gantry_runtime::{Backoff, Context, TimerHandle};
use gantry_wire::ErrorChain;
use tokio::sync::broadcast;

use super::HypervisorActor;
use super::guard::{ANSWER_TIMEOUT, GUEST_TIMEOUT, run_guarded, silence_fault};
use crate::faults::guest_fault;
use crate::reports::wait::ReportWaiter;

/// Interval of the periodic listing of all guests, which bounds how long a lost event matters. A
/// shorter one would query each guest's monitor needlessly; a longer one would leave the observed
/// state wrong for longer.
const RELIST_INTERVAL: Duration = Duration::from_secs(60);

/// The delays after a listing that failed or was late. Shorter ones would query a starting
/// hypervisor too often; longer ones would leave its guests unreadable for longer.
const RELIST_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };

/// The polls and listings that are in flight.
#[derive(Debug, Default)]
pub(super) struct GuestPolls {
    /// The guests that are being polled. One that needs another poll has that poll's waiters.
    in_flight: BTreeMap<InstanceUuid, Option<Vec<ReportWaiter>>>,
    listing: Option<RunningListing>,
    /// The timer of the next listing or, during a listing, the one that finds it overdue.
    listing_timer: Option<TimerHandle>,
    /// The number of consecutive listings that failed or were late.
    n_bad_listings: u32,
    /// The signals that killed guests whose exit has not been reported to the leader yet.
    signals: BTreeMap<InstanceUuid, i32>,
}

#[derive(Debug, Default)]
struct RunningListing {
    /// The guests whose entries have changed since the listing started.
    newer: BTreeSet<InstanceUuid>,
    is_overdue: bool,
    should_repeat: bool,
}

/// Lists the guests of a hypervisor. An unreadable guest does not hide the others.
pub(super) async fn list_guarded(
    hypervisor: Arc<dyn Hypervisor>,
    timeout: Duration,
) -> Result<Listing, Fault> {
    let kind = hypervisor.kind();
    let listed = run_guarded(kind, timeout, async move { hypervisor.list().await }).await?;
    listed.map_err(|error| guest_fault(&error, &format!("list the guests of hypervisor {kind}")))
}

impl HypervisorActor {
    /// Follows the events of the hypervisor.
    pub(super) fn follow_events(
        &self,
        mut events: broadcast::Receiver<HvEvent>,
        ctx: &mut Context<Self>,
    ) {
        let next = async move {
            let event = events.recv().await;
            (events, event)
        };
        ctx.spawn_then(next, |actor, (events, event), ctx| {
            match event {
                Ok(event) => actor.handle_event(&event, ctx),
                Err(broadcast::error::RecvError::Lagged(n_missed)) => {
                    tracing::info!(kind = %actor.kind, n_missed, "events of guests were missed");
                    actor.list_guests(ctx);
                }
                // No more events follow, so only the periodic listing notices changes.
                Err(broadcast::error::RecvError::Closed) => return,
            }
            actor.follow_events(events, ctx);
        });
    }

    fn handle_event(&mut self, event: &HvEvent, ctx: &mut Context<Self>) {
        let instance = event.instance;
        if let GuestChange::Shutdown { guest: true, requested: false } = event.change {
            self.view.send_modify(|view| view.guests.record_user_shutdown(instance, event.epoch));
            self.listener.guest_changed(instance, None, Vec::new());
        }
        if let GuestChange::Exited { signal: Some(signal), .. } = event.change {
            self.polls.signals.insert(instance, signal);
        }
        self.poll_guest(instance, Vec::new(), ctx);
    }

    /// Drops the record of a user shutdown. The next poll reports the change.
    pub(super) fn forget_user_shutdown(&mut self, instance: InstanceUuid) {
        self.protect_from_listing(instance);
        self.view.send_modify(|view| view.guests.forget_user_shutdown(instance));
    }

    /// Polls a guest now, or again after the poll that is in flight.
    pub(super) fn poll_guest(
        &mut self,
        instance: InstanceUuid,
        waiters: Vec<ReportWaiter>,
        ctx: &mut Context<Self>,
    ) {
        if let Some(again) = self.polls.in_flight.get_mut(&instance) {
            again.get_or_insert_default().extend(waiters);
            return;
        }
        self.polls.in_flight.insert(instance, None);
        let hypervisor = Arc::clone(&self.hypervisor);
        let query = async move { hypervisor.query(instance).await };
        ctx.spawn_then(run_guarded(self.kind, GUEST_TIMEOUT, query), move |actor, result, ctx| {
            let again = actor.polls.in_flight.remove(&instance).flatten();
            actor.finish_poll(instance, result, waiters);
            if let Some(waiters) = again {
                actor.poll_guest(instance, waiters, ctx);
            }
        });
    }

    /// After a failure, the next event or the next listing polls the guest again.
    fn finish_poll(
        &mut self,
        instance: InstanceUuid,
        result: Result<Result<Option<GuestReport>, HvError>, Fault>,
        waiters: Vec<ReportWaiter>,
    ) {
        self.protect_from_listing(instance);
        let answer = match result {
            Ok(answer) => answer.map_err(|error| ErrorChain(&error).to_string()),
            Err(fault) => Err(fault.one_line()),
        };
        let mut signal = None;
        match answer {
            Ok(report) => {
                signal = self.polls.signals.remove(&instance);
                self.view.send_modify(|view| view.guests.apply_answer(instance, report));
            }
            Err(reason) => {
                let guest = UnreadableGuest { instance, hypervisor: self.kind, reason };
                self.log_if_new(&guest);
                self.view.send_modify(|view| view.guests.mark_unreadable(guest));
            }
        }
        self.listener.guest_changed(instance, signal, waiters);
    }

    /// Keeps the listing that is in flight from overwriting the entry of this guest.
    fn protect_from_listing(&mut self, instance: InstanceUuid) {
        if let Some(listing) = &mut self.polls.listing {
            listing.newer.insert(instance);
        }
    }

    /// Logs only new or changed entries, because all guests are listed every minute.
    fn log_if_new(&self, guest: &UnreadableGuest) {
        let UnreadableGuest { instance, hypervisor, reason } = guest;
        let is_known = self.view.borrow().guests.unreadable.get(instance) == Some(guest);
        if !is_known {
            tracing::error!(
                %instance,
                %hypervisor,
                reason,
                "could not determine the state of a guest"
            );
        }
    }

    /// Lists all guests now, or again after the listing that is in flight, and then periodically.
    pub(super) fn list_guests(&mut self, ctx: &mut Context<Self>) {
        if let Some(listing) = &mut self.polls.listing {
            listing.should_repeat = true;
            return;
        }
        self.polls.listing = Some(RunningListing::default());
        // An overdue listing keeps running, because each new one might block another thread.
        self.polls.listing_timer = Some(ctx.after(ANSWER_TIMEOUT, |actor, _| {
            if let Some(listing) = &mut actor.polls.listing {
                listing.is_overdue = true;
                actor.report_failed_listing(silence_fault(actor.kind, ANSWER_TIMEOUT));
            }
        }));
        let listing = list_guarded(Arc::clone(&self.hypervisor), GUEST_TIMEOUT);
        ctx.spawn_then(listing, Self::finish_listing);
    }

    fn finish_listing(&mut self, listed: Result<Listing, Fault>, ctx: &mut Context<Self>) {
        let running = self.polls.listing.take().unwrap_or_default();
        let mut delay = RELIST_INTERVAL;
        if listed.is_err() || running.is_overdue {
            self.polls.n_bad_listings = self.polls.n_bad_listings.saturating_add(1);
            delay = RELIST_BACKOFF.delay_for(self.polls.n_bad_listings);
        } else {
            self.polls.n_bad_listings = 0;
        }
        match listed {
            Ok(listing) => self.apply_listing(listing, &running.newer),
            Err(fault) => self.report_failed_listing(fault),
        }
        self.polls.listing_timer = Some(ctx.after(delay, Self::list_guests));
        if running.should_repeat {
            self.list_guests(ctx);
        }
    }

    fn apply_listing(&self, listing: Listing, newer: &BTreeSet<InstanceUuid>) {
        let mut unreadable = Vec::new();
        for (instance, error) in listing.unreadable {
            let reason = ErrorChain(&error).to_string();
            let guest = UnreadableGuest { instance, hypervisor: self.kind, reason };
            self.log_if_new(&guest);
            unreadable.push(guest);
        }
        let reports = listing.guests;
        self.view.send_modify(|view| {
            view.guests.apply_listing(reports, unreadable, newer);
            view.list_fault = None;
        });
        self.listener.all_guests_changed();
    }

    fn report_failed_listing(&self, fault: Fault) {
        let is_known = self.view.borrow().list_fault.as_ref() == Some(&fault);
        if !is_known {
            tracing::error!(reason = fault.one_line(), "the guests could not be listed");
        }
        self.mark_unlisted(fault);
    }
}
