//! Stops of a guest that are under way while somebody wants it down sooner, or no longer.
//!
//! A part of the guest's actor. A call of a job is the only one that stops the guest; whoever comes
//! later shortens its patience, and has its own turn afterwards, which then finds the guest down.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepId;
use gantry_model::messages::{CallNode, Haste, HastenStop};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::units::Millis;
use gantry_runtime::{Context, Handler, Reply};
use tokio::time::Instant;

use super::InstanceActor;
use crate::calls::PastMaster;

/// Most people that wait at one guest for the stop that is under way. Each is somebody at this
/// machine who has lost patience; lower refuses one of several, higher is no use to anybody.
const LOCAL_STOPS_MAX: usize = 16;

/// Somebody at this machine wants the guest down while a stop of it is under way.
pub(crate) struct LocalStop {
    until: Instant,
    forced: bool,
    reply: Reply<Result<Vec<String>, Fault>>,
}

impl InstanceActor {
    /// Something else acts on the guest. If that is a stop, it gets no more time than this act
    /// would give, which then has its turn; anything else is not interrupted.
    pub(crate) fn act_later(
        &mut self,
        what: PastMaster,
        forced: bool,
        reply: Reply<Result<Vec<String>, Fault>>,
    ) {
        if let PastMaster::Stop { timeout, .. } = what
            && self.local_stops.len() < LOCAL_STOPS_MAX
            && self.env.stops.hurry(self.instance, timeout.into())
        {
            let until = Instant::now() + timeout.into();
            self.local_stops.push(LocalStop { until, forced, reply });
            return;
        }
        let text = format!("a job or another user is operating on instance {}", self.instance);
        reply.send(Err(Fault::new(FaultCode::WrongState, text).retry_later()));
    }

    /// A stop is over, and perhaps somebody waits for that.
    pub(crate) fn next_local_stop(&mut self, ctx: &mut Context<Self>) {
        let Some(LocalStop { until, forced, reply }) = self.local_stops.pop() else { return };
        let left = until.saturating_duration_since(Instant::now());
        let timeout = Millis(u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        let what = PastMaster::Stop { timeout, after_another: true };
        self.act_past_master(what, forced, reply, ctx);
    }

    /// Somebody at this machine is stopping the guest, and a job that waits for that is canceled.
    /// False if the call is not here, or a crash has interrupted it: then it has its turn.
    fn withdraw(&mut self, step: StepId) -> bool {
        if self.env.journal_memory().may_have_begun(step) {
            return false;
        }
        let Some(reply) = self.queue.withdraw(step) else { return false };
        let text =
            "the guest is being stopped locally on its node; this job did not ask it to shut down";
        reply.send(Err(Fault::new(FaultCode::Canceled, text)));
        true
    }

    /// A job wants the guest down, and something else may be stopping it: somebody at this machine
    /// did not wait for a master.
    pub(crate) fn hurry_for(&self, message: &CallNode) {
        if let NodeCall::InstanceStop(stop) = &message.call
            && stop.epoch.is_none()
        {
            self.env.stops.hurry(self.instance, stop.timeout.into());
        }
    }
}

impl Handler<HastenStop> for InstanceActor {
    fn handle(&mut self, message: HastenStop, reply: Reply<bool>, _: &mut Context<Self>) {
        let stops = &self.env.stops;
        reply.send(match message.haste {
            Haste::Within(timeout) => stops.hurry(self.instance, timeout.into()),
            Haste::GiveUp(step) if self.queue.is_at_work(step) => {
                stops.give_up(self.instance) || self.env.departures.give_up(self.instance)
            }
            Haste::GiveUp(step) => self.withdraw(step),
        });
    }
}
