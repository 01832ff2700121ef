//! The queue of node calls. It limits concurrency, and never runs the same step twice at once.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use gantry_host::OutstandingWork;
use gantry_hv::DeadlineHandle;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepId;
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{CallOutcome, CallTarget, NodeCall};
use gantry_runtime::{Actor, Context, Reply};
use gantry_wire::TraceId;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::CallRunner;
use super::deadline::with_deadline_handle;
use super::flow::{CallEnd, perform, roll_back_dropped};
use crate::fencing::run_while_awaited;
use crate::reports::wait::PendingReport;

/// The maximum number of calls that may wait at one actor. The master sends one call at a time per
/// job, and locks keep most jobs apart, so a guest has one or two, and a node has one per running
/// job. A lower value refuses valid calls; a higher one lets a faulty master exhaust memory.
pub(crate) const CALLS_WAITING_MAX: usize = 256;

/// The answer to a call.
pub(crate) type Answer = Result<CallOutcome, Fault>;

struct WaitingCall {
    message: CallNode,
    reply: Reply<Answer>,
    deadline: Instant,
    /// The trace of the command that caused the call.
    trace: Option<TraceId>,
}

/// The calls of one actor.
pub(crate) struct CallQueue {
    running_max: usize,
    running: BTreeSet<StepId>,
    waiting: VecDeque<WaitingCall>,
    /// Set while other work runs that no call may overlap with.
    is_paused: bool,
}

impl CallQueue {
    /// Creates a queue that runs a limited number of calls at once.
    pub(crate) fn new(running_max: usize) -> Self {
        Self { running_max, running: BTreeSet::new(), waiting: VecDeque::new(), is_paused: false }
    }

    /// Takes the next call that may start. A resent step waits until its earlier call has ended.
    fn take_next(&mut self) -> Option<WaitingCall> {
        if self.is_paused || self.running.len() >= self.running_max {
            return None;
        }
        let can_start = |waiting: &WaitingCall| !self.running.contains(&waiting.message.step);
        let next_idx = self.waiting.iter().position(can_start)?;
        let next = self.waiting.remove(next_idx);
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        next
    }

    pub(crate) fn is_running(&self, step: StepId) -> bool {
        self.running.contains(&step)
    }

    /// Removes a call that has not started yet, and returns its reply handle.
    pub(crate) fn withdraw(&mut self, step: StepId) -> Option<Reply<Answer>> {
        let idx = self.waiting.iter().position(|waiting| waiting.message.step == step)?;
        self.waiting.remove(idx).map(|waiting| waiting.reply)
    }

    /// Marks a call as finished. An idle queue frees its memory, because every instance has one.
    fn finish(&mut self, step: &StepId) {
        self.running.remove(step);
        if self.running.is_empty() {
            self.running = BTreeSet::new();
        }
    }
}

/// An actor that node calls are sent to.
pub(crate) trait CallActor: Actor {
    fn queue(&mut self) -> &mut CallQueue;

    fn runner(&self) -> &Arc<CallRunner>;

    /// The target that calls to this actor must have.
    fn target(&self) -> CallTarget;

    /// Where the threads and storage commands of a call are counted.
    fn outstanding_work(&self, call: &NodeCall) -> OutstandingWork {
        let _ = call;
        OutstandingWork::default()
    }

    /// Called when a call starts.
    fn on_call_started(&mut self, message: &CallNode) {
        let _ = message;
    }

    /// The handle with which this actor can shorten or cancel the call that has just started.
    fn deadline_handle(&self) -> Option<Arc<DeadlineHandle>> {
        None
    }

    /// Called when a call has ended, before the answer is sent. `None` means an unknown outcome.
    /// Returns the report that the master must get before the answer.
    fn on_call_ended(
        &mut self,
        message: &CallNode,
        answer: Option<&Answer>,
        ctx: &mut Context<Self>,
    ) -> Option<PendingReport>;

    /// Called when no call is running, so that other work can go ahead of the waiting calls.
    fn on_idle(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }
}

/// Queues an incoming call. Dropping the reply tells the caller *outcome unknown*, so it resends
/// the step. That is also the right response to a call that was never started.
pub(crate) fn enqueue_call<A: CallActor>(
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
    if actor.runner().env.is_closing() {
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
    queue.waiting.push_back(WaitingCall { message, reply, deadline, trace });
    start_calls(actor, ctx);
}

/// Stops starting calls. Returns `false`, and changes nothing, if a call is running, the queue is
/// already paused, or the node is shutting down.
pub(crate) fn pause_calls<A: CallActor>(actor: &mut A) -> bool {
    let is_open = !actor.runner().env.is_closing();
    let queue = actor.queue();
    let can_pause = is_open && queue.running.is_empty() && !queue.is_paused;
    queue.is_paused |= can_pause;
    can_pause
}

/// Starts calls again, including those that have been waiting.
pub(crate) fn resume_calls<A: CallActor>(actor: &mut A, ctx: &mut Context<A>) {
    actor.queue().is_paused = false;
    actor.on_idle(ctx);
    start_calls(actor, ctx);
}

fn start_calls<A: CallActor>(actor: &mut A, ctx: &mut Context<A>) {
    while let Some(waiting) = actor.queue().take_next() {
        let WaitingCall { message, reply, deadline, trace } = waiting;
        if Instant::now() >= deadline || actor.runner().env.is_closing() {
            tracing::info!(
                step = %message.step,
                "call not started: the caller is no longer waiting"
            );
            continue;
        }
        actor.queue().running.insert(message.step);
        actor.on_call_started(&message);
        let deadline_handle = actor.deadline_handle();
        let runner = Arc::clone(actor.runner());
        let system = ctx.system().clone();
        let outstanding = actor.outstanding_work(&message.call);
        let step = message.step;
        let call = message.call.wire_name();
        // The span identifies the call in all log lines, down to those of the guest's monitor.
        let span = tracing::info_span!("node_call", trace = trace.map(display), %step, call);
        let answer_span = span.clone();
        let work = async move {
            let guard = runner.env.track_call();
            let performing = perform(&runner, &message, &outstanding);
            let performing = with_deadline_handle(deadline_handle, performing);
            let ended = run_while_awaited(&system, &runner.fencing, &message, performing).await;
            if ended.is_err() {
                roll_back_dropped(&runner, &message.call).await;
            }
            let ended = ended.unwrap_or_else(CallEnd::OutcomeUnknown);
            (message, ended, guard)
        };
        ctx.spawn_then(work.instrument(span), move |actor, (message, ended, guard), ctx| {
            actor.queue().finish(&message.step);
            answer_span.in_scope(|| send_answer(actor, &message, ended, reply, ctx));
            drop(guard);
            if actor.queue().running.is_empty() {
                actor.on_idle(ctx);
            }
            start_calls(actor, ctx);
        });
    }
}

fn send_answer<A: CallActor>(
    actor: &mut A,
    message: &CallNode,
    ended: CallEnd,
    reply: Reply<Answer>,
    ctx: &mut Context<A>,
) {
    match ended {
        CallEnd::Answer(answer) => {
            match &answer {
                Ok(_) => tracing::info!("node call done"),
                Err(fault) => tracing::info!(fault = fault.one_line(), "node call failed"),
            }
            let Some(report) = actor.on_call_ended(message, Some(&answer), ctx) else {
                return reply.send(answer);
            };
            let guard = actor.runner().env.track_call();
            ctx.spawn_then(report.wait().in_current_span(), move |_, (), _| {
                reply.send(answer);
                drop(guard);
            });
        }
        CallEnd::OutcomeUnknown(fault) => {
            let reason = fault.one_line();
            tracing::error!(reason, "the outcome of a node call is unknown");
            actor.on_call_ended(message, None, ctx);
        }
    }
}
