//! The mailbox of an actor, strictly bounded in both messages and bytes.
//!
//! actix's own mailbox is not used, because its bound is per sender and `do_send` ignores it. Here
//! a sender checks under a single lock whether the mailbox is open, whether it has capacity and
//! whether the actor must be woken. A message counts against the limits until it *starts*. The
//! actor publishes how many messages and bytes it has started in two atomics that only it writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use gantry_wire::{ActorPath, IncarnationId, NotDelivered};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::actor::Actor;
use crate::cell::MailboxEntry;
use crate::flight::FlightRecorder;
use crate::names::NameId;
use crate::platform::CoarseClock;
use crate::protocol::Protocol;
use crate::segments::SegmentedQueue;
use crate::system::{SpawnOptions, Thread};

/// Default mailbox capacity in messages. A node with 1,000 guests sends bursts of about this size
/// to one actor. A lower value would reject them; a higher one lets a stuck actor hoard memory.
pub const MAILBOX_MESSAGES: usize = 4096;

/// Default mailbox capacity in bytes. It fits two frames of maximum size, so an idle actor can
/// always receive the largest message. Any increase is multiplied by the number of actors.
pub const MAILBOX_BYTES: usize = 2 * gantry_wire::FRAME_BYTES_MAX;

/// Number of slots that an empty queue keeps allocated; the rest is freed after a burst. A lower
/// value would allocate on every small burst; each slot costs 16 bytes in every idle actor.
pub(crate) const SLOTS_KEPT: usize = 16;

/// Maximum size of an entry regardless of the mailbox limits, because its cost is stored in a
/// `u32`. Frames, and therefore remote messages, are far smaller.
const ENTRY_COST_MAX: usize = u32::MAX as usize;

/// The capacity of a mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MailboxLimits {
    /// Maximum number of messages that have not started.
    pub messages: usize,
    /// Maximum total size of these messages, as counted by [`gantry_wire::Message::cost_bytes`].
    pub bytes: usize,
}

impl Default for MailboxLimits {
    fn default() -> Self {
        Self { messages: MAILBOX_MESSAGES, bytes: MAILBOX_BYTES }
    }
}

/// Why a mailbox rejected an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EnqueueError {
    Full,
    TooLarge {
        bytes: usize,
        bytes_max: usize,
    },
    /// The actor has stopped permanently. A new actor may exist at the same path by now.
    Stopped(Arc<str>),
    /// The sender expects a different incarnation.
    WrongIncarnation {
        here: IncarnationId,
    },
}

impl EnqueueError {
    pub(crate) fn into_not_delivered(self, path: &ActorPath) -> NotDelivered {
        match self {
            Self::Full => NotDelivered::MailboxFull(path.to_string()),
            Self::TooLarge { bytes, bytes_max } => NotDelivered::TooLarge { bytes, bytes_max },
            Self::Stopped(reason) => NotDelivered::Stopped(format!("{path}: {reason}")),
            Self::WrongIncarnation { here } => {
                NotDelivered::Moved(format!("{path} is incarnation {} here", here.0))
            }
        }
    }
}

/// Requests to stop or fail an actor, which bypass its message queue.
pub(crate) struct Signals {
    pub(crate) stop: Option<String>,
    pub(crate) fail: Option<String>,
    pub(crate) kill: bool,
}

/// The data of an actor that does not depend on its type.
pub(crate) struct ActorMetadata {
    pub(crate) path: ActorPath,
    pub(crate) kind: &'static str,
    pub(crate) parent: Option<ActorPath>,
    pub(crate) incarnation: Option<IncarnationId>,
    /// Unique within the process, and increasing in spawn order.
    pub(crate) id: u64,
    pub(crate) limits: MailboxLimits,
    pub(crate) thread: Thread,
    pub(crate) flight: FlightRecorder,
    pub(crate) coarse_clock: CoarseClock,
    started: AtomicU64,
    started_bytes: AtomicU64,
    down: AtomicBool,
}

impl ActorMetadata {
    pub(crate) fn new(
        path: ActorPath,
        kind: &'static str,
        id: u64,
        options: &SpawnOptions,
        epoch: Instant,
        coarse_clock: CoarseClock,
    ) -> Self {
        Self {
            path,
            kind,
            parent: options.parent.clone(),
            incarnation: options.incarnation,
            id,
            limits: options.mailbox,
            thread: options.thread,
            flight: FlightRecorder::new(epoch),
            coarse_clock,
            started: AtomicU64::new(0),
            started_bytes: AtomicU64::new(0),
            down: AtomicBool::new(false),
        }
    }

    /// Returns an error if the sender expects a different incarnation. An actor without an
    /// incarnation never moves between nodes and accepts every message.
    pub(crate) fn find_incarnation_mismatch(
        &self,
        expected: Option<IncarnationId>,
    ) -> Option<EnqueueError> {
        let here = self.incarnation?;
        (expected? != here).then_some(EnqueueError::WrongIncarnation { here })
    }

    /// Whether the actor has failed and is waiting to be restarted.
    pub(crate) fn is_down(&self) -> bool {
        self.down.load(Ordering::Relaxed)
    }

    pub(crate) fn set_down(&self, down: bool) {
        self.down.store(down, Ordering::Relaxed);
    }
}

/// The state that an actor shares with its senders.
pub(crate) struct Mailbox<A: Actor> {
    pub(crate) metadata: ActorMetadata,
    pub(crate) protocol: Arc<Protocol<A>>,
    queue: Mutex<Queue<A>>,
    /// Set while signals are pending. Checked before every turn.
    interrupt: AtomicBool,
}

/// A mailbox entry with cached properties, which saves virtual calls.
pub(crate) struct QueuedEntry<A: Actor> {
    /// The size that was counted against the byte limit.
    pub(crate) cost_bytes: u32,
    pub(crate) name: NameId,
    pub(crate) has_deadline: bool,
    pub(crate) entry: Box<dyn MailboxEntry<A>>,
}

/// Mailbox entries in the order in which they will be handled.
pub(crate) type Batch<A> = SegmentedQueue<QueuedEntry<A>>;

struct Queue<A: Actor> {
    entries: Batch<A>,
    admitted: u64,
    admitted_bytes: u64,
    closed: Option<Arc<str>>,
    /// The waker of the actor's task. `wait_state` says which events wake it.
    waker: Option<Waker>,
    wait_state: WaitState,
    signals: Option<Box<Signals>>,
}

/// The events that wake a parked actor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitState {
    /// The actor is running or already scheduled, and needs no wake-up.
    Awake,
    /// Messages and signals.
    ForMessages,
    /// Only signals: the actor is in a hold, at its task limit, paused, or down.
    ForSignals,
}

/// The result of checking the mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchOutcome {
    /// The batch has entries.
    Entries,
    /// The mailbox is empty.
    Empty,
    /// Signals must be handled first.
    Signalled,
}

impl<A: Actor> Mailbox<A> {
    pub(crate) fn new(metadata: ActorMetadata, protocol: Arc<Protocol<A>>) -> Self {
        Self {
            metadata,
            protocol,
            queue: Mutex::new(Queue {
                entries: SegmentedQueue::new(),
                admitted: 0,
                admitted_bytes: 0,
                closed: None,
                waker: None,
                wait_state: WaitState::Awake,
                signals: None,
            }),
            interrupt: AtomicBool::new(false),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue<A>> {
        self.queue.lock()
    }

    /// Queues an entry, or returns it with the reason for the rejection.
    pub(crate) fn push<L: MailboxEntry<A> + 'static>(
        &self,
        entry: Box<L>,
    ) -> Result<(), (EnqueueError, Box<L>)> {
        let bytes = entry.cost_bytes();
        let limits = self.metadata.limits;
        let bytes_max = limits.bytes.min(ENTRY_COST_MAX);
        if bytes > bytes_max {
            return Err((EnqueueError::TooLarge { bytes, bytes_max }, entry));
        }
        let cost = bytes as u64;
        let cost_bytes = bytes as u32;
        let name = entry.name();
        let has_deadline = entry.has_deadline();
        let mut queue = self.lock();
        if let Some(reason) = &queue.closed {
            return Err((EnqueueError::Stopped(reason.clone()), entry));
        }
        let messages = queue.admitted - self.metadata.started.load(Ordering::Acquire);
        let bytes = queue.admitted_bytes - self.metadata.started_bytes.load(Ordering::Acquire);
        if messages >= limits.messages as u64 || bytes + cost > limits.bytes as u64 {
            return Err((EnqueueError::Full, entry));
        }
        queue.admitted += 1;
        queue.admitted_bytes += cost;
        queue.entries.push_back(QueuedEntry { cost_bytes, name, has_deadline, entry });
        if queue.wait_state == WaitState::ForMessages {
            queue.wake();
        }
        Ok(())
    }

    /// Moves all queued entries into the empty `batch`, and returns whether there were any.
    pub(crate) fn take(&self, batch: &mut Batch<A>) -> bool {
        self.lock().take(batch)
    }

    /// Like [`Mailbox::take`], but also tries to park the actor under the same lock, and returns
    /// whether that succeeded. The next sender then wakes the actor even while it handles the
    /// batch, so an actor that waits only for messages can sleep afterwards without checking again.
    pub(crate) fn take_and_park(
        &self,
        batch: &mut Batch<A>,
        waker: &Waker,
    ) -> (FetchOutcome, bool) {
        let mut queue = self.lock();
        let has_entries = queue.take(batch);
        let is_parked = queue.park(WaitState::ForMessages, waker);
        let fetched = match (has_entries, is_parked) {
            (true, _) => FetchOutcome::Entries,
            (false, true) => FetchOutcome::Empty,
            (false, false) => FetchOutcome::Signalled,
        };
        (fetched, is_parked)
    }

    /// Frees the capacity of a started or discarded entry. Only the actor's thread may call it.
    pub(crate) fn release_capacity(&self, cost_bytes: u32) {
        let cost_bytes = u64::from(cost_bytes);
        let started = self.metadata.started.load(Ordering::Relaxed);
        let bytes = self.metadata.started_bytes.load(Ordering::Relaxed);
        self.metadata.started_bytes.store(bytes + cost_bytes, Ordering::Release);
        self.metadata.started.store(started + 1, Ordering::Release);
    }

    /// Registers `waker` for the given events. Returns `false` if one of them is already pending.
    pub(crate) fn park(&self, wait_state: WaitState, waker: &Waker) -> bool {
        self.lock().park(wait_state, waker)
    }

    /// Closes the mailbox if it is empty, so that passivation never loses an accepted message.
    pub(crate) fn close_if_empty(&self, reason: &str) -> bool {
        let mut queue = self.lock();
        let idle = queue.entries.is_empty() && queue.signals.is_none();
        if idle {
            queue.closed = Some(reason.into());
        }
        idle
    }

    /// Closes the mailbox and returns the queued entries.
    pub(crate) fn close(&self, reason: &str) -> Batch<A> {
        let mut queue = self.lock();
        queue.closed.get_or_insert_with(|| reason.into());
        queue.waker = None;
        queue.wait_state = WaitState::Awake;
        std::mem::replace(&mut queue.entries, SegmentedQueue::new())
    }

    /// Whether signals are pending. This is a single load, because it runs before every turn.
    pub(crate) fn has_signals(&self) -> bool {
        self.interrupt.load(Ordering::Acquire)
    }

    /// Takes the pending signals.
    pub(crate) fn take_signals(&self) -> Option<Box<Signals>> {
        let mut queue = self.lock();
        self.interrupt.store(false, Ordering::Release);
        queue.signals.take()
    }

    /// Updates the pending signals and wakes the actor. Returns `None` if the actor has stopped.
    pub(crate) fn send_signal(&self, change: impl FnOnce(&mut Signals)) -> Option<()> {
        let mut queue = self.lock();
        if queue.closed.is_some() {
            return None;
        }
        let empty = || Box::new(Signals { stop: None, fail: None, kill: false });
        change(queue.signals.get_or_insert_with(empty));
        self.interrupt.store(true, Ordering::Release);
        queue.wake();
        Some(())
    }

    /// Returns the number and the total size in bytes of the messages that have not started.
    pub(crate) fn depth(&self) -> (u64, u64) {
        let queue = self.lock();
        let started = self.metadata.started.load(Ordering::Acquire);
        let started_bytes = self.metadata.started_bytes.load(Ordering::Acquire);
        (queue.admitted - started, queue.admitted_bytes - started_bytes)
    }

    /// Returns the number of messages started so far if the actor should be running, that is, if it
    /// has queued messages and waits for nothing else.
    pub(crate) fn progress_if_runnable(&self) -> Option<u64> {
        let queue = self.lock();
        let started = self.metadata.started.load(Ordering::Acquire);
        (queue.admitted > started && queue.wait_state != WaitState::ForSignals).then_some(started)
    }

    /// Wakes the actor's task regardless of what it is waiting for.
    pub(crate) fn force_wake(&self) {
        if let Some(waker) = &self.lock().waker {
            waker.wake_by_ref();
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.lock().closed.is_some()
    }
}

impl<A: Actor> Queue<A> {
    fn take(&mut self, batch: &mut Batch<A>) -> bool {
        // The actor is running, whatever woke it.
        self.wait_state = WaitState::Awake;
        std::mem::swap(&mut self.entries, batch);
        !batch.is_empty()
    }

    fn park(&mut self, wait_state: WaitState, waker: &Waker) -> bool {
        if self.signals.is_some()
            || wait_state == WaitState::ForMessages && !self.entries.is_empty()
        {
            return false;
        }
        match &mut self.waker {
            Some(registered) => registered.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
        self.wait_state = wait_state;
        if self.entries.is_empty() {
            self.entries.shrink_to(SLOTS_KEPT);
        }
        true
    }

    /// Safe to call under the lock, because waking only schedules the task.
    fn wake(&mut self) {
        if self.wait_state != WaitState::Awake {
            self.wait_state = WaitState::Awake;
            if let Some(waker) = &self.waker {
                waker.wake_by_ref();
            }
        }
    }
}
