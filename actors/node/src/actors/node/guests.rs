//! Keeps the node's list of guests current by polling whenever something may have changed.
//!
//! An event only triggers a poll. Its content is not trusted, because it may be late, lost, or
//! about a guest that has since been restarted. At most one poll per guest is in flight; a change
//! during a poll schedules one more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::{GuestChange, HvError, HvEvent};
use gantry_model::errors::Fault;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::{GuestReport, GuestState, UnreadableGuest};
use gantry_runtime::Context;
use gantry_wire::ErrorChain;

use super::NodeActor;
use crate::actors::activate;
use crate::env::NodeEnv;
use crate::faults::guest_fault;
use crate::feed::{FeedEvent, FeedState};

/// Interval of the periodic listing of all guests, which bounds how long a lost event matters. A
/// shorter one would query each guest's monitor needlessly; a longer one would leave the observed
/// state wrong for longer.
const RELIST_INTERVAL: Duration = Duration::from_secs(60);

/// The polls and listings that are in flight.
#[derive(Debug, Default)]
pub(crate) struct GuestPolls {
    /// The guests that are being polled, and whether each needs another poll afterwards.
    in_flight: BTreeMap<InstanceUuid, bool>,
    /// While a listing is in flight: the guests that have changed since it started.
    changed_since_list: Option<BTreeSet<InstanceUuid>>,
    list_again: bool,
    /// The signals that killed guests whose exit has not been reported to the leader yet.
    signals: BTreeMap<InstanceUuid, i32>,
}

/// All guests of all hypervisors.
#[derive(Debug, Default)]
pub(crate) struct AllGuests {
    pub(crate) guests: Vec<GuestReport>,
    pub(crate) unreadable: Vec<UnreadableGuest>,
}

/// Lists the guests of all hypervisors. An unreadable guest does not hide the others, but the whole
/// listing fails if a hypervisor cannot enumerate its guests.
pub(crate) async fn list_all_guests(env: &NodeEnv) -> Result<AllGuests, Fault> {
    let mut all = AllGuests::default();
    for hypervisor in env.hypervisors.iter() {
        let kind = hypervisor.kind();
        let attempted = || format!("list the guests of hypervisor {kind}");
        let listing = hypervisor.list().await;
        let listing = listing.map_err(|error| guest_fault(&error, &attempted()))?;
        all.guests.extend(listing.guests);
        let unreadable = listing.unreadable.iter();
        all.unreadable.extend(unreadable.map(|(id, error)| unreadable_guest(*id, kind, error)));
    }
    Ok(all)
}

fn unreadable_guest(
    instance: InstanceUuid,
    hypervisor: HypervisorKind,
    error: &HvError,
) -> UnreadableGuest {
    let reason = ErrorChain(error).to_string();
    UnreadableGuest { instance, hypervisor, reason }
}

impl NodeActor {
    /// Handles a hypervisor event.
    pub(crate) fn handle_guest_event(
        &mut self,
        kind: HypervisorKind,
        event: &HvEvent,
        ctx: &mut Context<Self>,
    ) {
        if let GuestChange::Shutdown { guest: true, requested: false } = event.change {
            self.record_user_shutdown(event, ctx);
        }
        if let GuestChange::Exited { signal: Some(signal), .. } = event.change {
            self.polls.signals.insert(event.instance, signal);
        }
        self.poll_guest(kind, event.instance, ctx);
    }

    /// Records that a guest has shut itself down. The record is kept until the guest is restarted
    /// or a job stops it, because a shutdown by the user is not an error.
    fn record_user_shutdown(&mut self, event: &HvEvent, ctx: &mut Context<Self>) {
        let Some(known) = self.feed.as_ref().and_then(|feed| feed.guest(event.instance)) else {
            return;
        };
        if known.epoch == event.epoch {
            let report = GuestReport { state: GuestState::Shutdown, ..known.clone() };
            self.drive_feed(FeedEvent::Guest(report), ctx);
        }
    }

    /// Polls a guest now, or again after the poll that is in flight.
    pub(crate) fn poll_guest(
        &mut self,
        kind: HypervisorKind,
        instance: InstanceUuid,
        ctx: &mut Context<Self>,
    ) {
        if let Some(changed) = &mut self.polls.changed_since_list {
            changed.insert(instance);
        }
        if let Some(again) = self.polls.in_flight.get_mut(&instance) {
            *again = true;
            return;
        }
        self.polls.in_flight.insert(instance, false);
        let env = Arc::clone(&self.env);
        let query = async move {
            let hypervisor = env.hypervisors.get(kind)?;
            hypervisor.query(instance).await
        };
        ctx.spawn_then(query, move |actor, result, ctx| {
            let again = actor.polls.in_flight.remove(&instance).unwrap_or(false);
            match result {
                Ok(report) => actor.apply_poll(kind, instance, report, ctx),
                // The next event or the next listing polls the guest again.
                Err(error) => {
                    actor.report_unreadable(unreadable_guest(instance, kind, &error), ctx);
                }
            }
            if again {
                actor.poll_guest(kind, instance, ctx);
            }
        });
    }

    /// Reports an unreadable guest to the leader. Its last known state is kept.
    fn report_unreadable(&mut self, guest: UnreadableGuest, ctx: &mut Context<Self>) {
        self.log_unreadable(std::slice::from_ref(&guest));
        self.drive_feed(FeedEvent::Unreadable(guest), ctx);
    }

    /// Logs only new or changed entries, because all guests are listed every minute.
    pub(crate) fn log_unreadable(&self, guests: &[UnreadableGuest]) {
        let known = self.feed.as_ref().map(FeedState::unreadable);
        let is_new = |guest: &&UnreadableGuest| {
            known.and_then(|known| known.get(&guest.instance)) != Some(*guest)
        };
        for UnreadableGuest { instance, hypervisor, reason } in guests.iter().filter(is_new) {
            tracing::error!(
                %instance,
                %hypervisor,
                reason,
                "could not determine the state of a guest"
            );
        }
    }

    fn apply_poll(
        &mut self,
        kind: HypervisorKind,
        instance: InstanceUuid,
        current: Option<GuestReport>,
        ctx: &mut Context<Self>,
    ) {
        let is_running = current.is_some();
        let signal = self.polls.signals.remove(&instance);
        match current {
            Some(report) => {
                let known = self.feed.as_ref().and_then(|feed| feed.guest(instance));
                // A guest that has shut down lingers briefly. Do not overwrite the record of that.
                if !known
                    .is_some_and(|known| is_user_shutdown(known) && known.epoch == report.epoch)
                {
                    self.drive_feed(FeedEvent::Guest(report), ctx);
                }
            }
            None => {
                let known = self.feed.as_ref().and_then(|feed| feed.guest(instance));
                let unreadable =
                    self.feed.as_ref().and_then(|feed| feed.unreadable().get(&instance));
                // It may run under another hypervisor by now.
                if known.is_some_and(|known| known.hypervisor == kind && !is_user_shutdown(known))
                    || unreadable.is_some_and(|unreadable| unreadable.hypervisor == kind)
                {
                    self.drive_feed(FeedEvent::Gone(instance, signal), ctx);
                }
            }
        }
        self.notify_instance(instance, is_running, ctx);
    }

    /// Drops the record of a user shutdown, because a job has now stopped the guest.
    pub(crate) fn clear_user_shutdown(&mut self, instance: InstanceUuid, ctx: &mut Context<Self>) {
        let known = self.feed.as_ref().and_then(|feed| feed.guest(instance));
        if known.is_some_and(is_user_shutdown) {
            self.drive_feed(FeedEvent::Gone(instance, None), ctx);
        }
    }

    /// Schedules the periodic listing of all guests.
    pub(crate) fn relist_later(&mut self, ctx: &mut Context<Self>) {
        self.relist_timer = Some(ctx.after(RELIST_INTERVAL, |actor, ctx| {
            actor.list_guests(ctx);
            actor.relist_later(ctx);
        }));
    }

    /// Lists all guests now, or again after the listing that is in flight.
    pub(crate) fn list_guests(&mut self, ctx: &mut Context<Self>) {
        if self.polls.changed_since_list.is_some() {
            self.polls.list_again = true;
            return;
        }
        self.polls.changed_since_list = Some(BTreeSet::new());
        let env = Arc::clone(&self.env);
        ctx.spawn_then(async move { list_all_guests(&env).await }, |actor, listed, ctx| {
            let changed = actor.polls.changed_since_list.take().unwrap_or_default();
            match listed {
                Ok(listing) => actor.apply_listing(listing, &changed, ctx),
                Err(fault) => {
                    let reason = fault.one_line();
                    tracing::warn!(reason, "the guests could not be listed");
                }
            }
            if std::mem::take(&mut actor.polls.list_again) {
                actor.list_guests(ctx);
            }
        });
    }

    /// Applies a listing. It may be stale for the `changed` guests, so they keep their known state.
    fn apply_listing(
        &mut self,
        listed: AllGuests,
        changed: &BTreeSet<InstanceUuid>,
        ctx: &mut Context<Self>,
    ) {
        let AllGuests { guests, mut unreadable } = listed;
        unreadable.retain(|guest| !changed.contains(&guest.instance));
        self.log_unreadable(&unreadable);
        let Some(feed) = &self.feed else { return };
        unreadable.extend(changed.iter().filter_map(|id| feed.unreadable().get(id).cloned()));
        let known: BTreeMap<_, _> =
            feed.guests().map(|guest| (guest.instance, guest.clone())).collect();
        let mut current: BTreeMap<_, _> =
            guests.into_iter().map(|guest| (guest.instance, guest)).collect();
        // Unreadable guests keep their last known state.
        for guest in &unreadable {
            current.extend(known.get(&guest.instance).map(|known| (guest.instance, known.clone())));
        }
        for shut_down in known.values().filter(|report| is_user_shutdown(report)) {
            let listed = current.get(&shut_down.instance);
            if listed.is_none_or(|listed| listed.epoch == shut_down.epoch) {
                current.insert(shut_down.instance, shut_down.clone());
            }
        }
        for instance in changed {
            match known.get(instance) {
                Some(report) => drop(current.insert(*instance, report.clone())),
                None => drop(current.remove(instance)),
            }
        }
        let differing: BTreeSet<_> = known
            .keys()
            .chain(current.keys())
            .filter(|instance| known.get(instance) != current.get(instance))
            .copied()
            .collect();
        let is_running = |instance: &InstanceUuid| {
            current.get(instance).is_some_and(|report| !is_user_shutdown(report))
        };
        for instance in &differing {
            self.notify_instance(*instance, is_running(instance), ctx);
        }
        let guests = current.into_values().collect();
        self.drive_feed(FeedEvent::Listed { guests, unreadable }, ctx);
    }

    /// Tells an instance actor to poll its guest. Spawns the actor if the guest is running, so that
    /// its console is captured from the beginning.
    pub(crate) fn notify_instance(
        &self,
        instance: InstanceUuid,
        is_running: bool,
        ctx: &mut Context<Self>,
    ) {
        if let Some(actor) = self.refs.instance(instance) {
            match actor.act(|actor, ctx| actor.poll_guest(ctx)) {
                Ok(()) => return,
                // The actor is passivated or restarting. Drop the ref, so that a new one is
                // spawned.
                Err(error) => {
                    tracing::debug!(%instance, %error, "could not notify an instance actor");
                    self.refs.remove_instance(instance);
                }
            }
        }
        if is_running && let Err(error) = activate(ctx.system(), &self.env, &self.refs, instance) {
            tracing::warn!(%instance, %error, "a running guest has no actor");
        }
    }
}

/// Whether the report records that the guest has shut itself down.
fn is_user_shutdown(report: &GuestReport) -> bool {
    report.state == GuestState::Shutdown
}
