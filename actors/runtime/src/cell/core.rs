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

use super::Opened;
use super::turn_clock::TurnClock;
use crate::actor::Actor;
use crate::context::{Context, Step};
use crate::mailbox::{Asleep, Batch, Fetched, Mailbox, Orders, Queued, SLOTS_KEPT};
use crate::names::NameId;
use crate::platform::Pulse;
use crate::reply::{Panic, catch, ending_with};
use crate::supervision::{RestartHistory, Supervision, Verdict};
use crate::system::{Ending, System};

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
    pulse: Arc<Pulse>,
}

enum Phase<A> {
    New,
    Up(A),
    /// Waiting for the back-off to end.
    Down(Pin<Box<Sleep>>),
    Ended,
}

/// When an actor is restarted, and when it is passivated.
pub(crate) struct Lifetime {
    pub(crate) supervision: Supervision,
    pub(crate) passivate_after: Option<Duration>,
}

/// Why an actor is created. Only a start after a failure counts as a restart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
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
enum Next {
    Again,
    Sleep(Asleep),
    /// Return `Pending`; the waker is already registered.
    Asleep,
    /// Let other tasks run, then continue.
    Yield,
    End(Ending),
}

impl<A: Actor> Core<A> {
    pub(crate) fn new(
        mailbox: Arc<Mailbox<A>>,
        system: System,
        factory: impl Fn() -> A + Send + 'static,
        lifetime: Lifetime,
        pulse: Arc<Pulse>,
    ) -> Self {
        let Lifetime { supervision, passivate_after } = lifetime;
        let passivation = passivate_after.map(|after| {
            let idle_since = Instant::now();
            let timer = Box::pin(tokio::time::sleep_until(idle_since + after));
            Box::new(Passivation { after, idle_since, timer, waits_for_work: false })
        });
        Self {
            context: Context::new(mailbox.clone(), system.clone()),
            clock: TurnClock::new(mailbox.facts.pace),
            is_parked: false,
            mailbox,
            system,
            factory: Box::new(factory),
            supervision: (supervision != Supervision::default()).then(|| Box::new(supervision)),
            history: None,
            phase: Phase::New,
            batch: Batch::new(),
            passivation,
            pulse,
        }
    }

    /// Runs until the actor is idle or must yield. Returns `Ready` when the actor has ended.
    pub(crate) fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        self.occupy(NameId::BETWEEN);
        let result = self.run(cx);
        self.pulse.end();
        result
    }

    /// Tells the watchdog what the thread is about to run.
    fn occupy(&self, name: NameId) {
        self.pulse.begin(self.mailbox.facts.order, name);
    }

    fn run(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        self.clock.resume();
        self.is_parked = false;
        let mut turns_left = TURNS_PER_POLL;
        loop {
            let next = match self.obey() {
                Some(next) => next,
                None => self.step(cx, &mut turns_left),
            };
            match next {
                Next::Again => {}
                Next::Sleep(wait_state) => {
                    self.is_parked = false;
                    if self.mailbox.park(wait_state, cx.waker()) {
                        return Poll::Pending;
                    }
                }
                Next::Asleep => return Poll::Pending,
                Next::Yield => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Next::End(exit_reason) => {
                    self.end(exit_reason);
                    return Poll::Ready(());
                }
            }
        }
    }

    /// Handles pending stop and failure signals, which bypass the message queue.
    fn obey(&mut self) -> Option<Next> {
        if !self.mailbox.interrupted() {
            return None;
        }
        let Orders { stop, fail } = *self.mailbox.orders()?;
        if let Some(reason) = stop {
            return Some(Next::End(Ending::Stopped(reason)));
        }
        if let Some(text) = fail {
            return Some(self.fail("child", text));
        }
        Some(Next::Again)
    }

    fn step(&mut self, cx: &mut TaskContext<'_>, turns_left: &mut u32) -> Next {
        match &mut self.phase {
            Phase::New => self.make(Start::Fresh),
            Phase::Down(backoff) => match backoff.as_mut().poll(cx) {
                Poll::Pending => Next::Sleep(Asleep::ForOrders),
                Poll::Ready(()) => self.make(Start::AfterFailure),
            },
            Phase::Up(_) => self.step_up(cx, turns_left),
            // Not polled after it has ended; if it were, ending it again would be harmless.
            Phase::Ended => Next::End(Ending::Stopped("ended".into())),
        }
    }

    fn step_up(&mut self, cx: &mut TaskContext<'_>, turns_left: &mut u32) -> Next {
        if self.context.stop {
            return Next::End(Ending::Stopped("it stopped itself".into()));
        }
        if let Some(next) = self.poll_hold(cx) {
            return next;
        }
        let accepts_messages = self.context.has_room();
        if accepts_messages && *turns_left > 0 {
            match self.fetch(cx) {
                Fetched::Letters => {
                    *turns_left -= 1;
                    return self.handle_one();
                }
                Fetched::Asleep if self.waits_for_letters_only() => return Next::Asleep,
                Fetched::Asleep => {}
                Fetched::Orders => return Next::Again,
            }
        }
        if let Some(next) = self.poll_tasks(cx) {
            // Messages and tasks share the budget, so that neither can starve the other.
            *turns_left = turns_left.saturating_sub(1);
            return next;
        }
        if *turns_left == 0 {
            return Next::Yield;
        }
        if let Some(next) = self.poll_passivation(cx) {
            return next;
        }
        Next::Sleep(if accepts_messages { Asleep::ForMessages } else { Asleep::ForOrders })
    }

    /// Whether only a message or a signal can wake the actor: it has no tasks or idle timer.
    fn waits_for_letters_only(&self) -> bool {
        self.context.tasks.is_none() && self.passivation.is_none()
    }

    /// Refills the batch if it is empty. If there is no entry, the waker has been registered only
    /// if the actor waits for nothing but messages.
    fn fetch(&mut self, cx: &TaskContext<'_>) -> Fetched {
        if !self.batch.is_empty() {
            return Fetched::Letters;
        }
        let was_parked = std::mem::take(&mut self.is_parked);
        if self.waits_for_letters_only() {
            if was_parked {
                self.batch.shrink_to(SLOTS_KEPT);
                return Fetched::Asleep;
            }
            let (fetched, is_parked) = self.mailbox.take_and_park(&mut self.batch, cx.waker());
            self.is_parked = is_parked && fetched == Fetched::Letters;
            return fetched;
        }
        if self.mailbox.take(&mut self.batch) { Fetched::Letters } else { Fetched::Asleep }
    }

    fn handle_one(&mut self) -> Next {
        let Some(Queued { cost_bytes, name, has_deadline, letter }) = self.batch.pop_front() else {
            return Next::Again;
        };
        self.mailbox.settle(cost_bytes);
        let now = if has_deadline { self.clock.fresh() } else { self.clock.now() };
        self.turn(name, move |actor, ctx| letter.open(actor, ctx, now))
    }

    /// Polls the oldest `hold_then` future. Returns `None` if there is none.
    fn poll_hold(&mut self, cx: &mut TaskContext<'_>) -> Option<Next> {
        let hold = self.context.holds.front_mut()?;
        self.pulse.begin(self.mailbox.facts.order, NameId::HOLD);
        Some(match catch(|| hold.as_mut().poll(cx)) {
            Ok(Poll::Pending) => {
                self.clock.forget();
                Next::Sleep(Asleep::ForOrders)
            }
            Ok(Poll::Ready(step)) => {
                self.context.holds.pop_front();
                step.map_or(Next::Again, |step| self.continue_with(step))
            }
            Err(Panic { text }) => self.fail(NameId::HOLD.as_str(), text),
        })
    }

    /// Polls the actor's futures and timers. Returns `None` if none is ready.
    fn poll_tasks(&mut self, cx: &mut TaskContext<'_>) -> Option<Next> {
        let tasks = self.context.tasks.as_mut()?;
        self.pulse.begin(self.mailbox.facts.order, NameId::THEN);
        match catch(|| Pin::new(tasks).poll_next(cx)) {
            Ok(Poll::Pending) => None,
            Ok(Poll::Ready(Some(step))) => {
                Some(step.map_or(Next::Again, |step| self.continue_with(step)))
            }
            Ok(Poll::Ready(None)) => {
                self.context.tasks = None;
                None
            }
            Err(Panic { text }) => Some(self.fail(NameId::THEN.as_str(), text)),
        }
    }

    fn continue_with(&mut self, step: Step<A>) -> Next {
        let Step { name, terms, run } = step;
        // Polling the future took time, so the cached clock reading is stale.
        self.clock.forget();
        self.context.enter(terms, self.clock.now());
        self.turn(name, |actor, ctx| {
            run(actor, ctx);
            Opened::Handled
        })
    }

    /// Runs actor code as one turn, and treats a panic as a failure of the actor.
    fn turn(&mut self, name: NameId, run: impl FnOnce(&mut A, &mut Context<A>) -> Opened) -> Next {
        match self.timed(name, run) {
            None | Some(Ok(())) => Next::Again,
            Some(Err(Panic { text })) => self.fail(name.as_str(), text),
        }
    }

    /// Runs actor code and records the turn in the flight recorder. Returns `None` if the actor is
    /// not up. An expired message is not recorded as a turn.
    fn timed(
        &mut self,
        name: NameId,
        run: impl FnOnce(&mut A, &mut Context<A>) -> Opened,
    ) -> Option<Result<(), Panic>> {
        let Phase::Up(actor) = &mut self.phase else { return None };
        self.pulse.begin(self.mailbox.facts.order, name);
        let flight = &self.mailbox.facts.flight;
        flight.begin(name, self.clock.now_us(flight));
        let context = &mut self.context;
        let outcome = catch(|| run(actor, context));
        if outcome == Ok(Opened::TooLate) {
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
    fn make(&mut self, start: Start) -> Next {
        self.mailbox.facts.set_down(false);
        self.occupy(NameId::STARTED);
        let actor = match catch(&self.factory) {
            Ok(actor) => actor,
            Err(Panic { text }) => return self.fail("factory", text),
        };
        self.phase = Phase::Up(actor);
        self.context.enter(crate::delivery::Terms::PLAIN, Instant::now());
        self.clock.forget();
        let next = self.turn(NameId::STARTED, |actor, ctx| {
            actor.started(ctx);
            Opened::Handled
        });
        if start == Start::AfterFailure && matches!(self.phase, Phase::Up(_)) {
            self.mailbox.facts.flight.note_restart();
            self.system.actor_restarted(&self.mailbox.facts);
        }
        next
    }

    fn supervision(&self) -> Supervision {
        self.supervision.as_deref().copied().unwrap_or_default()
    }

    /// Restarts or ends the actor after a panic, or after a child has escalated its failure.
    fn fail(&mut self, during: &'static str, text: String) -> Next {
        self.system.actor_failed(&self.mailbox.facts, during, &text);
        self.drop_actor(&format!("the actor failed in {during}: {text}"));
        self.clock.forget();
        let supervision = self.supervision();
        let history = self.history.get_or_insert_default();
        match history.fail(Instant::now(), &supervision) {
            Verdict::GiveUp => Next::End(Ending::GaveUp { text }),
            Verdict::Restart(wait) => {
                self.mailbox.facts.set_down(true);
                self.phase = Phase::Down(Box::pin(tokio::time::sleep(wait)));
                Next::Again
            }
        }
    }

    /// Drops the actor and its futures. Askers that still wait for a reply receive `reason`.
    fn drop_actor(&mut self, reason: &str) {
        let phase = std::mem::replace(&mut self.phase, Phase::Ended);
        let context = &mut self.context;
        let dropped = ending_with(reason, || {
            let futures = catch(|| context.clear());
            let actor = catch(|| drop(phase));
            futures.and(actor)
        });
        if let Err(Panic { text }) = dropped {
            let path = self.mailbox.facts.path.as_str();
            tracing::error!(path, text, "an actor panicked while it was dropped");
        }
    }

    /// Passivates the actor if it has been idle for long enough and no message arrives meanwhile.
    fn poll_passivation(&mut self, cx: &mut TaskContext<'_>) -> Option<Next> {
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
            return Some(Next::Again);
        }
        self.run_stopping();
        self.drop_actor("passivated");
        if self.system.passivate(&*self.mailbox) {
            return Some(Next::End(Ending::Passivated));
        }
        // A message arrived while the actor was stopping, so create a new instance for it.
        if let Some(passivation) = &mut self.passivation {
            passivation.timer.as_mut().reset(now + passivation.after);
        }
        Some(self.make(Start::Fresh))
    }

    fn run_stopping(&mut self) {
        self.clock.forget();
        let stopped = self.timed(NameId::STOPPING, |actor, ctx| {
            actor.stopping(ctx);
            Opened::Handled
        });
        if let Some(Err(Panic { text })) = stopped {
            self.system.actor_failed(&self.mailbox.facts, NameId::STOPPING.as_str(), &text);
        }
    }

    /// Closes the mailbox, answers all pending asks and unregisters the actor.
    fn end(&mut self, exit_reason: Ending) {
        let reason = exit_reason.to_string();
        let queued = self.mailbox.close(&reason);
        self.run_stopping();
        self.drop_actor(&format!("the actor ended: {reason}"));
        self.discard(queued, &reason);
        self.system.actor_ended(&self.mailbox.facts, exit_reason, self.supervision().escalation);
    }

    /// Drops the entries that will never start, which answers their askers.
    fn discard(&mut self, queued: Batch<A>, stop_reason: &str) {
        drop(self.mailbox.orders());
        let reason = format!("the actor stopped before its turn: {stop_reason}");
        for Queued { cost_bytes, letter, .. } in
            std::mem::replace(&mut self.batch, Batch::new()).into_iter().chain(queued)
        {
            self.mailbox.settle(cost_bytes);
            if let Err(Panic { text }) = ending_with(&reason, || catch(|| drop(letter))) {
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
        let exit_reason = Ending::Stopped("its thread ended".into());
        let reason = exit_reason.to_string();
        let queued = self.mailbox.close(&reason);
        self.drop_actor(&reason);
        self.discard(queued, &reason);
        self.system.actor_ended(&self.mailbox.facts, exit_reason, self.supervision().escalation);
    }
}

#[cfg(test)]
mod tests;
