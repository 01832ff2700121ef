//! The state machine of one actor: handles messages, catches panics, restarts and stops the actor.
//!
//! A *turn* is one uninterrupted run of actor code: a handler, a continuation or a hook.
//!
//! ```text
//!        factory + started                       stop, passivated
//!  New ────────────────────▶ Up ──────────────────────────────────▶ Ended
//!   │ panic                  │  ▲                                     ▲
//!   ▼        panic, escalated│  │ back-off over                       │ restart limit, stop
//!  Down ◀────────────────────┘  │                                     │
//!   └───────────────────────────┴─────────────────────────────────────┘
//! ```
//!
//! The state machine does not depend on actix. It only needs to be polled with a waker.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use futures_util::Stream;
use tokio::time::{Instant, Sleep};

use super::DispatchOutcome;
use super::turn_clock::TurnClock;
use crate::actor::Actor;
use crate::context::{Context, ReadyContinuation};
use crate::mailbox::{Batch, FetchOutcome, Mailbox, QueuedEntry, SLOTS_KEPT, Signals, WaitState};
use crate::names::NameId;
use crate::platform::Heartbeat;
use crate::reply::{Panic, catch, with_drop_reason};
use crate::supervision::{RestartDecision, RestartHistory, Supervision};
use crate::system::{ExitReason, System};

/// Turns per poll, after which the actor yields its thread. A lower value goes through the
/// scheduler more often; a higher one lets a flooded actor delay its neighbours for longer.
const TURNS_PER_POLL: u32 = 128;

/// Creates the actor. Runs on the actor's thread, at the start and at each restart.
type Factory<A> = Box<dyn Fn() -> A + Send>;

/// An actor with its mailbox, context and supervision state.
pub(crate) struct Core<A: Actor> {
    mailbox: Arc<Mailbox<A>>,
    system: System,
    factory: Factory<A>,
    /// `None` means the default policy, which saves memory in the many idle actors that use it.
    supervision: Option<Box<Supervision>>,
    /// Boxed, because few actors ever fail.
    history: Option<Box<RestartHistory>>,
    context: Context<A>,
    phase: Phase<A>,
    /// Entries that were taken out of the mailbox but have not started yet.
    batch: Batch<A>,
    /// Whether the waker was registered when the batch was taken in this poll. The mailbox wakes
    /// the actor only once per registration, so the flag is reset at the start of each poll.
    is_parked: bool,
    clock: TurnClock,
    passivation: Option<Box<Passivation>>,
    /// The heartbeat of the actor's thread, which the watchdog reads.
    heartbeat: Arc<Heartbeat>,
}

enum Phase<A> {
    New,
    Up(A),
    /// Waiting for the back-off to end.
    Down(Pin<Box<Sleep>>),
    Ended,
}

/// When an actor is restarted, and when it is passivated.
pub(crate) struct LifecyclePolicy {
    pub(crate) supervision: Supervision,
    pub(crate) passivate_after: Option<Duration>,
}

/// Why an actor is created. Only a start after a failure counts as a restart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartReason {
    Fresh,
    AfterFailure,
}

struct Passivation {
    after: Duration,
    idle_since: Instant,
    timer: Pin<Box<Sleep>>,
    /// The timer expired while tasks were running. It is restarted when they have finished.
    waits_for_work: bool,
}

/// What the poll loop does after a step.
enum NextStep {
    Continue,
    Park(WaitState),
    /// Return `Pending`; the waker is already registered.
    AlreadyParked,
    /// Let other tasks run, then continue.
    Yield,
    End(ExitReason),
}

impl<A: Actor> Core<A> {
    pub(crate) fn new(
        mailbox: Arc<Mailbox<A>>,
        system: System,
        factory: impl Fn() -> A + Send + 'static,
        lifetime: LifecyclePolicy,
        heartbeat: Arc<Heartbeat>,
    ) -> Self {
        let LifecyclePolicy { supervision, passivate_after } = lifetime;
        let passivation = passivate_after.map(|after| {
            let idle_since = Instant::now();
            let timer = Box::pin(tokio::time::sleep_until(idle_since + after));
            Box::new(Passivation { after, idle_since, timer, waits_for_work: false })
        });
        Self {
            context: Context::new(mailbox.clone(), system.clone()),
            clock: TurnClock::new(mailbox.metadata.coarse_clock),
            is_parked: false,
            mailbox,
            system,
            factory: Box::new(factory),
            supervision: (supervision != Supervision::default()).then(|| Box::new(supervision)),
            history: None,
            phase: Phase::New,
            batch: Batch::new(),
            passivation,
            heartbeat,
        }
    }

    /// Runs until the actor is idle or must yield. Returns `Ready` when the actor has ended.
    pub(crate) fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        self.report_activity(NameId::BETWEEN_TURNS);
        let result = self.run(cx);
        self.heartbeat.end();
        result
    }

    /// Tells the watchdog what the thread is about to run.
    fn report_activity(&self, name: NameId) {
        self.heartbeat.begin(self.mailbox.metadata.id, name);
    }

    fn run(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        self.clock.resume();
        self.is_parked = false;
        let mut turns_left = TURNS_PER_POLL;
        loop {
            let next = match self.handle_signals() {
                Some(next) => next,
                None => self.step(cx, &mut turns_left),
            };
            match next {
                NextStep::Continue => {}
                NextStep::Park(wait_state) => {
                    self.is_parked = false;
                    if self.mailbox.park(wait_state, cx.waker()) {
                        return Poll::Pending;
                    }
                }
                NextStep::AlreadyParked => return Poll::Pending,
                NextStep::Yield => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                NextStep::End(exit_reason) => {
                    self.end(exit_reason);
                    return Poll::Ready(());
                }
            }
        }
    }

    /// Handles pending stop and failure signals, which bypass the message queue.
    fn handle_signals(&mut self) -> Option<NextStep> {
        if !self.mailbox.has_signals() {
            return None;
        }
        let Signals { stop, fail, kill } = *self.mailbox.take_signals()?;
        if let Some(reason) = stop {
            return Some(NextStep::End(ExitReason::Stopped(reason)));
        }
        if let Some(text) = fail {
            return Some(self.fail("child", text));
        }
        if kill {
            return Some(self.fail("kill", "it was killed".into()));
        }
        Some(NextStep::Continue)
    }

    fn step(&mut self, cx: &mut TaskContext<'_>, turns_left: &mut u32) -> NextStep {
        match &mut self.phase {
            Phase::New => self.create_actor(StartReason::Fresh),
            Phase::Down(backoff) => match backoff.as_mut().poll(cx) {
                Poll::Pending => NextStep::Park(WaitState::ForSignals),
                Poll::Ready(()) => self.create_actor(StartReason::AfterFailure),
            },
            Phase::Up(_) => self.step_up(cx, turns_left),
            // The core is not polled after it has ended. If it were, ending it again would be
            // harmless.
            Phase::Ended => NextStep::End(ExitReason::Stopped("ended".into())),
        }
    }

    fn step_up(&mut self, cx: &mut TaskContext<'_>, turns_left: &mut u32) -> NextStep {
        if self.context.stop {
            return NextStep::End(ExitReason::Stopped("it stopped itself".into()));
        }
        if let Some(next) = self.poll_hold(cx) {
            return next;
        }
        let accepts_messages = !self.context.is_mailbox_paused && self.context.has_task_capacity();
        if accepts_messages && *turns_left > 0 {
            match self.fetch_batch(cx) {
                FetchOutcome::Entries => {
                    *turns_left -= 1;
                    return self.handle_one();
                }
                FetchOutcome::Empty if self.waits_for_messages_only() => {
                    return NextStep::AlreadyParked;
                }
                FetchOutcome::Empty => {}
                FetchOutcome::Signalled => return NextStep::Continue,
            }
        }
        if let Some(next) = self.poll_tasks(cx) {
            // Messages and tasks share the budget, so that neither can starve the other.
            *turns_left = turns_left.saturating_sub(1);
            return next;
        }
        if *turns_left == 0 {
            return NextStep::Yield;
        }
        if let Some(next) = self.poll_passivation(cx) {
            return next;
        }
        NextStep::Park(if accepts_messages {
            WaitState::ForMessages
        } else {
            WaitState::ForSignals
        })
    }

    /// Whether only a message or a signal can wake the actor: it has no tasks or idle timer.
    fn waits_for_messages_only(&self) -> bool {
        self.context.tasks.is_none() && self.passivation.is_none()
    }

    /// Refills the batch if it is empty. If there is no entry, the waker has been registered only
    /// if the actor waits for nothing but messages.
    fn fetch_batch(&mut self, cx: &TaskContext<'_>) -> FetchOutcome {
        if !self.batch.is_empty() {
            return FetchOutcome::Entries;
        }
        let was_parked = std::mem::take(&mut self.is_parked);
        if self.waits_for_messages_only() {
            if was_parked {
                self.batch.shrink_to(SLOTS_KEPT);
                return FetchOutcome::Empty;
            }
            let (fetched, is_parked) = self.mailbox.take_and_park(&mut self.batch, cx.waker());
            self.is_parked = is_parked && fetched == FetchOutcome::Entries;
            return fetched;
        }
        if self.mailbox.take(&mut self.batch) { FetchOutcome::Entries } else { FetchOutcome::Empty }
    }

    fn handle_one(&mut self) -> NextStep {
        let Some(QueuedEntry { cost_bytes, name, has_deadline, entry }) = self.batch.pop_front()
        else {
            return NextStep::Continue;
        };
        self.mailbox.release_capacity(cost_bytes);
        let now = if has_deadline { self.clock.now_for_deadline() } else { self.clock.now() };
        self.run_turn(name, move |actor, ctx| entry.dispatch(actor, ctx, now))
    }

    /// Polls the oldest `hold_then` future. Returns `None` if there is none.
    fn poll_hold(&mut self, cx: &mut TaskContext<'_>) -> Option<NextStep> {
        let hold = self.context.holds.front_mut()?;
        self.heartbeat.begin(self.mailbox.metadata.id, NameId::HOLD);
        Some(match catch(|| hold.as_mut().poll(cx)) {
            Ok(Poll::Pending) => {
                self.clock.invalidate();
                NextStep::Park(WaitState::ForSignals)
            }
            Ok(Poll::Ready(step)) => {
                self.context.holds.pop_front();
                step.map_or(NextStep::Continue, |step| self.continue_with(step))
            }
            Err(Panic { text }) => self.fail(NameId::HOLD.as_str(), text),
        })
    }

    /// Polls the actor's futures and timers. Returns `None` if none is ready.
    fn poll_tasks(&mut self, cx: &mut TaskContext<'_>) -> Option<NextStep> {
        let tasks = self.context.tasks.as_mut()?;
        self.heartbeat.begin(self.mailbox.metadata.id, NameId::THEN);
        match catch(|| Pin::new(tasks).poll_next(cx)) {
            Ok(Poll::Pending) => None,
            Ok(Poll::Ready(Some(step))) => {
                Some(step.map_or(NextStep::Continue, |step| self.continue_with(step)))
            }
            Ok(Poll::Ready(None)) => {
                self.context.tasks = None;
                None
            }
            Err(Panic { text }) => Some(self.fail(NameId::THEN.as_str(), text)),
        }
    }

    fn continue_with(&mut self, step: ReadyContinuation<A>) -> NextStep {
        let ReadyContinuation { name, headers, run } = step;
        // Polling the future took time, so the cached clock reading is stale.
        self.clock.invalidate();
        self.context.set_delivery(headers, self.clock.now());
        self.run_turn(name, |actor, ctx| {
            run(actor, ctx);
            DispatchOutcome::Handled
        })
    }

    /// Runs actor code as one turn, and treats a panic as a failure of the actor.
    fn run_turn(
        &mut self,
        name: NameId,
        run: impl FnOnce(&mut A, &mut Context<A>) -> DispatchOutcome,
    ) -> NextStep {
        match self.run_recorded(name, run) {
            None | Some(Ok(())) => NextStep::Continue,
            Some(Err(Panic { text })) => self.fail(name.as_str(), text),
        }
    }

    /// Runs actor code and records the turn in the flight recorder. Returns `None` if the actor is
    /// not up. An expired message is not recorded as a turn.
    fn run_recorded(
        &mut self,
        name: NameId,
        run: impl FnOnce(&mut A, &mut Context<A>) -> DispatchOutcome,
    ) -> Option<Result<(), Panic>> {
        let Phase::Up(actor) = &mut self.phase else { return None };
        self.heartbeat.begin(self.mailbox.metadata.id, name);
        let flight = &self.mailbox.metadata.flight;
        flight.begin(name, self.clock.now_us(flight));
        let context = &mut self.context;
        let outcome = catch(|| run(actor, context));
        if outcome == Ok(DispatchOutcome::Expired) {
            flight.cancel();
            return Some(Ok(()));
        }
        let ends_group = self.batch.front().is_none_or(|next| next.name != name);
        flight.end(name, self.clock.end_turn(ends_group));
        if let Some(passivation) = &mut self.passivation {
            passivation.idle_since = self.clock.now();
        }
        Some(outcome.map(|_| ()))
    }

    /// Creates the actor and calls its `started` hook.
    fn create_actor(&mut self, start: StartReason) -> NextStep {
        self.mailbox.metadata.set_down(false);
        self.report_activity(NameId::STARTED);
        let actor = match catch(&self.factory) {
            Ok(actor) => actor,
            Err(Panic { text }) => return self.fail("factory", text),
        };
        self.phase = Phase::Up(actor);
        self.context.set_delivery(crate::delivery::Headers::PLAIN, Instant::now());
        self.clock.invalidate();
        let next = self.run_turn(NameId::STARTED, |actor, ctx| {
            actor.started(ctx);
            DispatchOutcome::Handled
        });
        if start == StartReason::AfterFailure && matches!(self.phase, Phase::Up(_)) {
            self.mailbox.metadata.flight.record_restart();
            self.system.report_actor_restart(&self.mailbox.metadata);
        }
        next
    }

    fn supervision(&self) -> Supervision {
        self.supervision.as_deref().copied().unwrap_or_default()
    }

    /// Restarts or ends the actor after a panic, or after a child has escalated its failure.
    fn fail(&mut self, during: &'static str, text: String) -> NextStep {
        self.system.report_actor_failure(&self.mailbox.metadata, during, &text);
        self.drop_actor(&format!("the actor failed in {during}: {text}"));
        self.clock.invalidate();
        let supervision = self.supervision();
        let history = self.history.get_or_insert_default();
        match history.record_failure(Instant::now(), &supervision) {
            RestartDecision::GiveUp => NextStep::End(ExitReason::GaveUp { text }),
            RestartDecision::Restart(wait) => {
                self.mailbox.metadata.set_down(true);
                self.phase = Phase::Down(Box::pin(tokio::time::sleep(wait)));
                NextStep::Continue
            }
        }
    }

    /// Drops the actor and its futures. Askers that still wait for a reply receive `reason`.
    fn drop_actor(&mut self, reason: &str) {
        let phase = std::mem::replace(&mut self.phase, Phase::Ended);
        let context = &mut self.context;
        let dropped = with_drop_reason(reason, || {
            let futures = catch(|| context.clear());
            let actor = catch(|| drop(phase));
            futures.and(actor)
        });
        if let Err(Panic { text }) = dropped {
            let path = self.mailbox.metadata.path.as_str();
            tracing::error!(path, text, "an actor panicked while it was dropped");
        }
    }

    /// Passivates the actor if it has been idle for long enough and no message arrives meanwhile.
    fn poll_passivation(&mut self, cx: &mut TaskContext<'_>) -> Option<NextStep> {
        let has_work = self.context.tasks.is_some();
        let passivation = self.passivation.as_mut()?;
        if passivation.waits_for_work {
            if has_work {
                return None;
            }
            passivation.waits_for_work = false;
            passivation.timer.as_mut().reset(Instant::now() + passivation.after);
        }
        if passivation.timer.as_mut().poll(cx).is_pending() {
            return None;
        }
        if has_work {
            // Do not re-arm the timer: thousands of actors that each monitor a guest would wake up
            // for nothing.
            passivation.waits_for_work = true;
            return None;
        }
        let due = passivation.idle_since + passivation.after;
        let now = Instant::now();
        if now < due {
            passivation.timer.as_mut().reset(due);
            return Some(NextStep::Continue);
        }
        self.run_stopping();
        self.drop_actor("passivated");
        if self.system.passivate(&*self.mailbox) {
            return Some(NextStep::End(ExitReason::Passivated));
        }
        // A message arrived while the actor was stopping, so create a new instance for it.
        if let Some(passivation) = &mut self.passivation {
            passivation.timer.as_mut().reset(now + passivation.after);
        }
        Some(self.create_actor(StartReason::Fresh))
    }

    fn run_stopping(&mut self) {
        self.clock.invalidate();
        let stopped = self.run_recorded(NameId::STOPPING, |actor, ctx| {
            actor.stopping(ctx);
            DispatchOutcome::Handled
        });
        if let Some(Err(Panic { text })) = stopped {
            self.system.report_actor_failure(
                &self.mailbox.metadata,
                NameId::STOPPING.as_str(),
                &text,
            );
        }
    }

    /// Closes the mailbox, answers all pending asks and unregisters the actor.
    fn end(&mut self, exit_reason: ExitReason) {
        let reason = exit_reason.to_string();
        let queued = self.mailbox.close(&reason);
        self.run_stopping();
        self.drop_actor(&format!("the actor ended: {reason}"));
        self.discard_entries(queued, &reason);
        self.system.handle_actor_exit(
            &self.mailbox.metadata,
            exit_reason,
            self.supervision().escalation,
        );
    }

    /// Drops the entries that will never start, which answers their askers.
    fn discard_entries(&mut self, queued: Batch<A>, stop_reason: &str) {
        drop(self.mailbox.take_signals());
        let reason = format!("the actor stopped before its turn: {stop_reason}");
        for QueuedEntry { cost_bytes, entry, .. } in
            std::mem::replace(&mut self.batch, Batch::new()).into_iter().chain(queued)
        {
            self.mailbox.release_capacity(cost_bytes);
            if let Err(Panic { text }) = with_drop_reason(&reason, || catch(|| drop(entry))) {
                tracing::error!(text, "a message panicked while it was dropped");
            }
        }
    }
}

impl<A: Actor> Drop for Core<A> {
    /// Cleans up if the actor's thread or simulated node went away before the actor ended. Only the
    /// actor's destructors run, not its `stopping` hook.
    fn drop(&mut self) {
        if matches!(self.phase, Phase::Ended) && self.mailbox.is_closed() {
            return;
        }
        let exit_reason = ExitReason::Stopped("its thread ended".into());
        let reason = exit_reason.to_string();
        let queued = self.mailbox.close(&reason);
        self.drop_actor(&reason);
        self.discard_entries(queued, &reason);
        self.system.handle_actor_exit(
            &self.mailbox.metadata,
            exit_reason,
            self.supervision().escalation,
        );
    }
}

#[cfg(test)]
mod tests;
