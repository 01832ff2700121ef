//! Expediting and canceling a stop of a guest that is already in progress.
//!
//! Only one call stops a guest at a time. A later request shortens the timeout of the running stop,
//! and runs afterwards, when it finds the guest already down.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepId;
use gantry_model::messages::{CallNode, Expedite, ExpediteStop};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::units::Millis;
use gantry_runtime::{Context, Handler, Reply};
use tokio::time::Instant;

use super::InstanceActor;
use crate::instance::local_override::LocalOverride;

/// Maximum number of local stop requests that wait for the running stop of one guest. Each comes
/// from an impatient operator on this machine, so a few are enough.
const LOCAL_STOPS_MAX: usize = 16;

/// A local stop request that waits for the running stop to finish.
pub(crate) struct LocalStop {
    deadline: Instant,
    forced: bool,
    reply: Reply<Result<Vec<String>, Fault>>,
}

impl InstanceActor {
    /// Handles a local override while the guest is busy. If both are stops, the running one gets no
    /// more time than the new one allows, and the new one is queued. Anything else is rejected.
    pub(crate) fn queue_local_override(
        &mut self,
        action: LocalOverride,
        forced: bool,
        reply: Reply<Result<Vec<String>, Fault>>,
    ) {
        if let LocalOverride::Stop { timeout, .. } = action
            && self.local_stops.len() < LOCAL_STOPS_MAX
            && self.shorten_running_call(timeout.into())
        {
            let deadline = Instant::now() + timeout.into();
            self.local_stops.push(LocalStop { deadline, forced, reply });
            return;
        }
        let text = format!("a job or another user is operating on instance {}", self.instance);
        reply.send(Err(Fault::new(FaultCode::WrongState, text).into_retryable()));
    }

    /// Gives the running call at most `timeout` from now. Returns `false` if no call is running
    /// whose deadline can change.
    pub(crate) fn shorten_running_call(&self, timeout: Duration) -> bool {
        let Some(handle) = &self.deadline_handle else { return false };
        handle.shorten(timeout);
        true
    }

    /// Cancels the running call, and answers whether that was possible.
    fn cancel_running_call(&self, reply: Reply<bool>, ctx: &mut Context<Self>) {
        if let Some(handle) = &self.deadline_handle {
            handle.cancel();
            return reply.send(true);
        }
        let env = Arc::clone(&self.env);
        let instance = self.instance;
        let canceling = async move { env.hypervisor_actors.cancel_outgoing(instance).await };
        ctx.spawn_then(canceling, move |_, is_canceled, _| reply.send(is_canceled));
    }

    /// Runs the next queued local stop, if there is one.
    pub(crate) fn run_next_local_stop(&mut self, ctx: &mut Context<Self>) {
        let Some(LocalStop { deadline, forced, reply }) = self.local_stops.pop() else { return };
        let remaining = deadline.saturating_duration_since(Instant::now());
        let timeout = Millis(u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX));
        let action = LocalOverride::Stop { timeout, after_another: true };
        self.start_local_override(action, forced, reply, ctx);
    }

    /// Cancels a job's call that is queued behind a local stop. Returns `false` if the call is not
    /// queued here, or if a crash has interrupted it, in which case it must still run.
    fn cancel_queued_call(&mut self, step: StepId) -> bool {
        if self.env.journal_memory().may_have_begun(step) {
            return false;
        }
        let Some(reply) = self.queue.withdraw(step) else { return false };
        let text =
            "the guest is being stopped locally on its node; this job did not ask it to shut down";
        reply.send(Err(Fault::new(FaultCode::Canceled, text)));
        true
    }

    /// If the call is a stop, applies its timeout to a stop that is already running, such as a
    /// local override.
    pub(crate) fn expedite_running_stop(&self, message: &CallNode) {
        if let NodeCall::InstanceStop(stop) = &message.call
            && stop.epoch.is_none()
        {
            self.shorten_running_call(stop.timeout.into());
        }
    }
}

impl Handler<ExpediteStop> for InstanceActor {
    fn handle(&mut self, message: ExpediteStop, reply: Reply<bool>, ctx: &mut Context<Self>) {
        match message.expedite {
            Expedite::KillWithin(timeout) => reply.send(self.shorten_running_call(timeout.into())),
            Expedite::Abort(step) if self.queue.is_running(step) => {
                self.cancel_running_call(reply, ctx);
            }
            Expedite::Abort(step) => reply.send(self.cancel_queued_call(step)),
        }
    }
}
