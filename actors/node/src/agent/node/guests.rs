//! Passes what the hypervisor actors know about their guests to the feed and the instance actors.
//!
//! A notification only names what to read. The state comes from the actors' views, so a
//! notification that has waited in the mailbox never brings back an old state.

use std::collections::BTreeMap;

use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_runtime::Context;

use super::NodeActor;
use crate::hypervisor::AllGuests;
use crate::reports::feed::FeedEvent;

impl NodeActor {
    /// Reports the current state of one guest. `signal` is the one that killed it, if known.
    pub(crate) fn report_guest(
        &mut self,
        instance: InstanceUuid,
        signal: Option<i32>,
        ctx: &mut Context<Self>,
    ) {
        match self.env.hypervisor_actors.last_known_guest(instance) {
            Ok(Some(report)) => {
                let is_running = !has_shut_down(&report);
                self.drive_feed(FeedEvent::Guest(report), ctx);
                self.notify_instance(instance, is_running, ctx);
            }
            Ok(None) => {
                self.drive_feed(FeedEvent::Gone(instance, signal), ctx);
                self.notify_instance(instance, false, ctx);
            }
            Err(guest) => self.drive_feed(FeedEvent::Unreadable(guest), ctx),
        }
    }

    /// Reports the current state of all guests.
    pub(crate) fn report_all_guests(&mut self, ctx: &mut Context<Self>) {
        let Some(feed) = &self.feed else { return };
        let AllGuests { guests, unreadable } = self.env.hypervisor_actors.last_known_guests();
        let mut reported: BTreeMap<InstanceUuid, &GuestReport> =
            feed.guests().map(|guest| (guest.instance, guest)).collect();
        for guest in &guests {
            if reported.remove(&guest.instance) != Some(guest) {
                self.notify_instance(guest.instance, !has_shut_down(guest), ctx);
            }
        }
        for instance in reported.into_keys() {
            self.notify_instance(instance, false, ctx);
        }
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
        if let Some(actor) = self.instances.get(instance) {
            match actor.act(|actor, ctx| actor.poll_guest(ctx)) {
                Ok(()) => return,
                // The actor is passivated or restarting. Drop the ref, so that a new one is
                // spawned.
                Err(error) => {
                    tracing::debug!(%instance, %error, "could not notify an instance actor");
                    self.instances.forget(instance);
                }
            }
        }
        if is_running && let Err(error) = self.instances.activate(ctx.system(), instance) {
            tracing::warn!(%instance, %error, "a running guest has no actor");
        }
    }
}

fn has_shut_down(report: &GuestReport) -> bool {
    report.state == GuestState::Shutdown
}
