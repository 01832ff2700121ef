//! The context that an actor's handlers use to start futures, timers and blocking work.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{AbortHandle, LocalBoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use gantry_wire::ActorPath;
use tokio::time::Instant;

use crate::actor::Actor;
use crate::delivery::{Delivery, Headers, TELL_DEADLINE, instant_after};
use crate::flight::TaskGuard;
use crate::mailbox::Mailbox;
use crate::names::NameId;
use crate::platform::{BlockingClass, BlockingError};
use crate::reference::LocalRef;
use crate::system::System;

/// Maximum number of pending futures and timers per actor. At the limit the actor handles no
/// messages until one completes, so its mailbox fills up and senders get `MailboxFull`. A lower
/// value would stall an actor that fans out to every guest of a node; a higher one lets a single
/// actor hold more memory.
pub const TASKS_MAX: usize = 4096;

type Continuation<A> = Box<dyn FnOnce(&mut A, &mut Context<A>)>;

/// The continuation of a completed future, ready to run as a turn.
pub(crate) struct ReadyContinuation<A: Actor> {
    pub(crate) name: NameId,
    pub(crate) headers: Headers,
    pub(crate) run: Continuation<A>,
}

type Task<A> = LocalBoxFuture<'static, Option<ReadyContinuation<A>>>;

/// Boxes a task that stays in the flight recorder until it completes or is dropped.
fn box_tracked_task<A: Actor>(
    step: impl Future<Output = ReadyContinuation<A>> + 'static,
    guard: TaskGuard,
) -> Task<A> {
    Box::pin(step.map(move |ready| {
        drop(guard);
        Some(ready)
    }))
}

/// An actor's handle to the runtime. If the actor panics, all futures and timers that it started
/// through the context are dropped.
pub struct Context<A: Actor> {
    mailbox: Arc<Mailbox<A>>,
    system: System,
    /// Allocated on first use unless the message carried one, because most actors are idle.
    delivery: OnceCell<Box<Delivery>>,
    /// Whether the current message carries only a deadline.
    has_only_deadline: bool,
    deadline: Instant,
    pub(crate) tasks: Option<FuturesUnordered<Task<A>>>,
    pub(crate) holds: VecDeque<Task<A>>,
    pub(crate) stop: bool,
    /// While set, the actor starts no message, but its continuations and timers still run.
    pub(crate) is_mailbox_paused: bool,
}

impl<A: Actor> Context<A> {
    pub(crate) fn new(mailbox: Arc<Mailbox<A>>, system: System) -> Self {
        Self {
            mailbox,
            system,
            delivery: OnceCell::new(),
            has_only_deadline: true,
            deadline: Instant::now(),
            tasks: None,
            holds: VecDeque::new(),
            stop: false,
            is_mailbox_paused: false,
        }
    }

    /// Returns the path of this actor.
    #[must_use]
    pub fn path(&self) -> &ActorPath {
        &self.mailbox.metadata.path
    }

    /// Returns a ref to this actor.
    #[must_use]
    pub fn local(&self) -> LocalRef<A> {
        LocalRef::new(self.mailbox.clone())
    }

    /// Returns the system that this actor belongs to.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.system
    }

    /// Returns the metadata of the current message. In a continuation, that is the message whose
    /// handler started the future.
    #[must_use]
    pub fn delivery(&self) -> &Delivery {
        self.delivery.get_or_init(|| Box::new(Delivery::local(self.deadline)))
    }

    /// Runs `future` concurrently with the actor, then calls `then` with its output. Other messages
    /// are handled meanwhile. Both are dropped if the actor stops or fails.
    pub fn spawn_then<F, T>(&mut self, future: F, then: T)
    where
        F: Future + 'static,
        T: FnOnce(&mut A, F::Output, &mut Self) + 'static,
    {
        let guard = self.mailbox.metadata.flight.track_task(false);
        let step = self.make_task(NameId::THEN, future, then);
        self.add_task(box_tracked_task(step, guard));
    }

    /// Like [`Context::spawn_then`], but no other message, continuation or timer of this actor runs
    /// until `then` has been called. Several holds run in the order in which they were added.
    pub fn hold_then<F, T>(&mut self, future: F, then: T)
    where
        F: Future + 'static,
        T: FnOnce(&mut A, F::Output, &mut Self) + 'static,
    {
        let guard = self.mailbox.metadata.flight.track_task(true);
        let step = self.make_task(NameId::HOLD, future, then);
        self.holds.push_back(box_tracked_task(step, guard));
    }

    /// Calls `then` after `wait`, unless the returned handle is dropped first.
    pub fn after<T>(&mut self, wait: Duration, then: T) -> TimerHandle
    where
        T: FnOnce(&mut A, &mut Self) + 'static,
    {
        let deadline = instant_after(Instant::now(), wait);
        let sleep = tokio::time::sleep_until(deadline);
        let step = self.make_task(NameId::TIMER, sleep, move |actor, (), ctx| then(actor, ctx));
        let (step, abort) = abortable(step);
        self.add_task(Box::pin(step.map(Result::ok)));
        TimerHandle { abort: Some(abort) }
    }

    /// Runs `work` on the bounded pool of `class`, never on an actor's thread. `name` identifies it
    /// in the log. Waits for a free thread until the deadline of the current message at most.
    pub fn run_blocking<T, W>(
        &self,
        class: BlockingClass,
        name: &'static str,
        work: W,
    ) -> impl Future<Output = Result<T, BlockingError>> + Send + use<A, T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let path = self.path().clone();
        let platform = self.system.platform().clone();
        let deadline = self.deadline;
        async move { platform.run_blocking(class, name, path.as_str(), deadline, work).await }
    }

    /// Stops this actor after the current turn. Queued asks fail with `NotStarted`.
    pub fn stop(&mut self) {
        self.stop = true;
    }

    fn make_task<F, T>(
        &self,
        name: NameId,
        future: F,
        then: T,
    ) -> impl Future<Output = ReadyContinuation<A>> + 'static + use<A, F, T>
    where
        F: Future + 'static,
        T: FnOnce(&mut A, F::Output, &mut Self) + 'static,
    {
        let headers = self.current_headers();
        // An async block would store the future twice, captured and awaited, and each enclosing
        // block would double that again.
        future.map(move |output| {
            let run: Continuation<A> = Box::new(move |actor, ctx| then(actor, output, ctx));
            ReadyContinuation { name, headers, run }
        })
    }

    fn add_task(&mut self, task: Task<A>) {
        self.tasks.get_or_insert_with(FuturesUnordered::new).push(task);
    }

    /// Whether the actor is below [`TASKS_MAX`] and may start another message.
    pub(crate) fn has_task_capacity(&self) -> bool {
        self.tasks.as_ref().is_none_or(|tasks| tasks.len() < TASKS_MAX)
    }

    /// Makes the headers of a message or continuation the current delivery.
    pub(crate) fn set_delivery(&mut self, headers: Headers, now: Instant) {
        self.deadline = headers.deadline.unwrap_or(now + TELL_DEADLINE);
        match headers.extra {
            Some(delivery) => {
                self.delivery = OnceCell::from(delivery);
                self.has_only_deadline = false;
            }
            None => self.reset_delivery(),
        }
    }

    /// Resets the delivery to that of a local message with the current deadline.
    fn reset_delivery(&mut self) {
        if let Some(delivery) = self.delivery.get_mut() {
            if self.has_only_deadline {
                delivery.deadline = self.deadline;
            } else {
                **delivery = Delivery::local(self.deadline);
            }
        }
        self.has_only_deadline = true;
    }

    /// Returns the headers that a continuation of the current turn inherits.
    fn current_headers(&self) -> Headers {
        let extra = if self.has_only_deadline { None } else { self.delivery.get().cloned() };
        Headers { deadline: Some(self.deadline), extra }
    }

    /// Drops all futures and timers when the actor fails or stops.
    pub(crate) fn clear(&mut self) {
        self.tasks = None;
        self.holds = VecDeque::new();
        self.stop = false;
        self.is_mailbox_paused = false;
        self.reset_delivery();
    }
}

/// A timer that is cancelled when this is dropped.
#[must_use = "a timer is cancelled when its handle is dropped; detach() lets it run"]
#[derive(Debug)]
pub struct TimerHandle {
    abort: Option<AbortHandle>,
}

impl TimerHandle {
    /// Lets the timer run without a handle. It is still cancelled when the actor stops or fails.
    pub fn detach(mut self) {
        self.abort = None;
    }
}

impl Drop for TimerHandle {
    fn drop(&mut self) {
        if let Some(abort) = &self.abort {
            abort.abort();
        }
    }
}
