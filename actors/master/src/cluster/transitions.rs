//! Writes guest status changes from node reports to the log in batches.

use std::time::Duration;

use gantry_engine::state::{ClusterState, Command};
use gantry_model::transitions::{GuestObservation, TransitionCause};
use gantry_runtime::Context;

use super::ClusterActor;

/// How long status changes are collected before they are written. A lower value creates more
/// entries when many guests start or one flaps; a higher one loses more when the leader dies.
const TRANSITION_WINDOW: Duration = Duration::from_millis(500);

impl ClusterActor {
    /// Schedules a write of the collected changes. Only one entry is in flight at a time.
    pub(super) fn schedule_transition_write(&mut self, ctx: &mut Context<Self>) {
        if self.status_changes.is_empty() || self.is_writing_transitions {
            return;
        }
        self.is_writing_transitions = true;
        ctx.after(TRANSITION_WINDOW, |actor, ctx| actor.write_transitions(ctx)).detach();
    }

    fn write_transitions(&mut self, ctx: &mut Context<Self>) {
        let context = self.context.clone();
        let seen = self.status_changes.take(&context.state(), &self.observed, context.now());
        if seen.is_empty() {
            self.is_writing_transitions = false;
            return self.schedule_transition_write(ctx);
        }
        let command = Command::Transitions { term: context.term, seen: seen.clone() };
        ctx.spawn_then(async move { context.commit(command).await }, move |actor, done, ctx| {
            match done {
                Ok(_) => log_guest_deaths(&actor.context.state(), &seen),
                Err(fault) => {
                    tracing::warn!(
                        fault = fault.one_line(),
                        "could not record guest state changes"
                    );
                    actor.status_changes.requeue(&seen);
                }
            }
            actor.is_writing_transitions = false;
            actor.schedule_transition_write(ctx);
        });
    }
}

/// Logs a warning for each guest that has died.
fn log_guest_deaths(state: &ClusterState, seen: &[GuestObservation]) {
    for guest in seen {
        let last = state.last_transition(guest.instance);
        let Some(instance) = state.instances.get(&guest.instance) else { continue };
        if let Some(last) = last.filter(|last| last.cause == TransitionCause::Died) {
            let node = state.name_of_node(guest.node);
            let signal = last.signal;
            tracing::warn!(instance = %instance.name, node, signal, "a guest has died");
        }
    }
}
