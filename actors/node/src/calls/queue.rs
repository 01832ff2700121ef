//! The queue of node calls. It limits concurrency, and never runs the same step twice at once.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepId;
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{CallOutcome, CallTarget};
use gantry_runtime::{Actor, Context, Reply};
use gantry_wire::TraceId;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::flow::{Ended, perform};
use crate::env::NodeEnv;

/// The most calls that may wait at one actor. The master sends one call at a time per job, and
/// locks keep most jobs apart, so a guest has one or two, and a node has one per running job. Lower
/// refuses valid calls; higher lets a faulty master exhaust memory.
pub(crate) const CALLS_WAITING_MAX: usize = 256;

/// The answer to a call.
pub(crate) type Answer = Result<CallOutcome, Fault>;

struct Waiting {
    message: CallNode,
    reply: Reply<Answer>,
    deadline: Instant,
    /// The trace of the command that caused the call.
    trace: Option<TraceId>,
}

/// The calls of one actor.
pub(crate) struct CallCallQueue {
    at_once_max: usize,
    at_work: BTreeSet<StepId>,
    waiting: VecDeque<Waiting>,
    /// Set while other work runs that no call may overlap with.
    held: bool,
}

impl CallCallQueue {
    /// Creates a queue that runs a limited number of calls at once.
    pub(crate) fn new(at_once_max: usize) -> Self {
        Self { at_once_max, at_work: BTreeSet::new(), waiting: VecDeque::new(), held: false }
    }

    /// Takes the next call that may start. A resent step waits until its earlier call has ended.
    fn next(&mut self) -> Option<Waiting> {
        if self.held || self.at_work.len() >= self.at_once_max {
            return None;
        }
        let can_start = |waiting: &Waiting| !self.at_work.contains(&waiting.message.step);
        let next_idx = self.waiting.iter().position(can_start)?;
        let next = self.waiting.remove(next_idx);
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        next
    }

    pub(crate) fn is_at_work(&self, step: StepId) -> bool {
        self.at_work.contains(&step)
    }

    /// Removes a call that has not started yet, and returns its reply handle.
    pub(crate) fn withdraw(&mut self, step: StepId) -> Option<Reply<Answer>> {
        let idx = self.waiting.iter().position(|waiting| waiting.message.step == step)?;
        self.waiting.remove(idx).map(|waiting| waiting.reply)
    }

    /// Marks a call as finished. An idle queue frees its memory, because every instance has one.
    fn leaves(&mut self, step: &StepId) {
        self.at_work.remove(step);
        if self.at_work.is_empty() {
            self.at_work = BTreeSet::new();
        }
    }
}

/// An actor that node calls are sent to.
pub(crate) trait CallActor: Actor {
    fn queue(&mut self) -> &mut CallCallQueue;

    /// The state that all actors of the node share.
    fn env(&self) -> &Arc<NodeEnv>;

    /// The target that calls to this actor must have.
    fn target(&self) -> CallTarget;

    /// Called when a call starts.
    fn call_begins(&mut self, message: &CallNode) {
        let _ = message;
    }

    /// Called when a call has ended, before the answer is sent. `None` means an unknown outcome.
    fn call_ended(&mut self, message: &CallNode, answer: Option<&Answer>, ctx: &mut Context<Self>);

    /// Called when no call is running, so that other work can go ahead of the waiting calls.
    fn is_free(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }
}

/// Queues an incoming call. Dropping the reply tells the caller *outcome unknown*, so it resends
/// the step. That is also the right response to a call that was never started.
pub(crate) fn take_call<A: CallActor>(
    actor: &mut A,
    message: CallNode,
    reply: Reply<Answer>,
    ctx: &mut Context<A>,
) {
    let target = message.call.target();
    if target != actor.target() {
        let text = format!(
            "{} for {target:?} was sent to {}",
            message.call.wire_name(),
            ctx.path().as_str()
        );
        return reply.send(Err(Fault::new(FaultCode::InternalError, text)));
    }
    if actor.env().is_closing() {
        return tracing::info!(step = %message.step, "call not started: the node is shutting down");
    }
    let queue = actor.queue();
    // The master repeats a long call after each timeout.
    queue.waiting.retain(|waiting| waiting.deadline > Instant::now());
    if queue.waiting.len() >= CALLS_WAITING_MAX {
        return tracing::warn!(step = %message.step, "call not started: too many calls are waiting");
    }
    let deadline = ctx.delivery().deadline;
    let trace = ctx.delivery().trace.map(|context| context.trace);
    queue.waiting.push_back(Waiting { message, reply, deadline, trace });
    start_calls(actor, ctx);
}

/// Stops starting calls. Returns `false`, and changes nothing, if a call is running, the queue is
/// already paused, or the node is shutting down.
pub(crate) fn hold_calls<A: CallActor>(actor: &mut A) -> bool {
    let is_open = !actor.env().is_closing();
    let queue = actor.queue();
    let can_pause = is_open && queue.at_work.is_empty() && !queue.held;
    queue.held |= can_pause;
    can_pause
}

/// Starts calls again, including those that have been waiting.
pub(crate) fn release_calls<A: CallActor>(actor: &mut A, ctx: &mut Context<A>) {
    actor.queue().held = false;
    actor.is_free(ctx);
    start_calls(actor, ctx);
}

fn start_calls<A: CallActor>(actor: &mut A, ctx: &mut Context<A>) {
    while let Some(waiting) = actor.queue().next() {
        let Waiting { message, reply, deadline, trace } = waiting;
        if Instant::now() >= deadline || actor.env().is_closing() {
            tracing::info!(
                step = %message.step,
                "call not started: the caller is no longer waiting"
            );
            continue;
        }
        actor.queue().at_work.insert(message.step);
        actor.call_begins(&message);
        let env = Arc::clone(actor.env());
        let step = message.step;
        let call = message.call.wire_name();
        // The span identifies the call in all log lines, down to those of the guest's monitor.
        let span = tracing::info_span!("node_call", trace = trace.map(display), %step, call);
        let answer_span = span.clone();
        let work = async move {
            let guard = env.call_at_work();
            let ended = perform(&env, &message).await;
            (message, ended, guard)
        };
        ctx.spawn_then(work.instrument(span), move |actor, (message, ended, guard), ctx| {
            actor.queue().leaves(&message.step);
            answer_span.in_scope(|| answer(actor, &message, ended, reply, ctx));
            drop(guard);
            if actor.queue().at_work.is_empty() {
                actor.is_free(ctx);
            }
            start_calls(actor, ctx);
        });
    }
}

fn answer<A: CallActor>(
    actor: &mut A,
    message: &CallNode,
    ended: Ended,
    reply: Reply<Answer>,
    ctx: &mut Context<A>,
) {
    match ended {
        Ended::Answer(answer) => {
            match &answer {
                Ok(_) => tracing::info!("node call done"),
                Err(fault) => tracing::info!(fault = fault.one_line(), "node call failed"),
            }
            actor.call_ended(message, Some(&answer), ctx);
            reply.send(answer);
        }
        Ended::Unsettled(fault) => {
            let reason = fault.one_line();
            tracing::error!(reason, "the outcome of a node call is unknown");
            actor.call_ended(message, None, ctx);
        }
    }
}
