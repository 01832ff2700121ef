//! The watchdog thread, which reports actors and tasks that block their thread.
//!
//! Each thread that runs actors has a [`Pulse`], which its actors and tasks update with two plain
//! stores per turn. The watchdog reads all heartbeats several times per second. If a thread stays
//! in the same turn for [`STUCK_AFTER`], the watchdog reports that to the log and to the registered
//! systems. It also checks blocking work and looks for lost wake-ups.
//!
//! The watchdog only reports a stall, because a thread cannot be killed. Simulated nodes have no
//! watchdog, because their turns take no time.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::PlatformError;
use super::blocking::Watchdog;
use crate::names::NameId;

/// How long a turn may block its thread before it is reported. The other actors on the thread wait
/// just as long, and peers consider a node silent if its network thread blocks for
/// [`gantry_link::quic::PEER_IDLE_TIMEOUT`], so the report must come well before that. A much lower
/// value would report page faults on a busy machine.
pub const STUCK_AFTER: Duration = Duration::from_millis(500);

/// How often the watchdog reads the heartbeats, and therefore how long after [`STUCK_AFTER`] a
/// report may come. A shorter interval wakes an idle machine for nothing.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Number of polls between two checks for lost wake-ups. An actor has lost a wake-up if it has
/// messages but started none between two checks, although no thread was stalled. A lower value
/// misjudges actors on a busy machine and costs more with many actors; a higher one delays jobs.
const LOOKS_PER_ROUND: u32 = 20;

const WATCH_THREAD: &str = "gantry-watch";

const NAME_BITS: u32 = 16;

/// What a thread is currently running.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    /// The actor id and the name of the turn, packed. Zero while no actor or task is being polled.
    doing: AtomicU64,
    /// Number of turns that have begun. Only the owning thread writes it.
    turns: AtomicU64,
}

impl Pulse {
    /// Records the start of a turn of the actor with the given id, or of a task if `actor` is 0.
    pub(crate) fn begin(&self, actor: u64, name: NameId) {
        self.turns.store(self.turns.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        self.doing.store(actor << NAME_BITS | name.bits(), Ordering::Relaxed);
    }

    /// Records that the thread returns to the scheduler.
    pub(crate) fn end(&self) {
        self.doing.store(0, Ordering::Relaxed);
    }

    fn reading(&self) -> Reading {
        let doing = self.doing.load(Ordering::Relaxed);
        Reading { doing, turn: self.turns.load(Ordering::Relaxed) }
    }
}

/// Wraps a future so that the watchdog sees its polls.
pub(super) struct Pulsing<F> {
    pub(super) future: F,
    pub(super) pulse: Arc<Pulse>,
    pub(super) name: NameId,
}

impl<F: Future + Unpin> Future for Pulsing<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.pulse.begin(0, self.name);
        let result = Pin::new(&mut self.future).poll(cx);
        self.pulse.end();
        result
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Reading {
    doing: u64,
    turn: u64,
}

/// A report of an actor or task that blocks its thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stuck {
    /// The actor id, or 0 for a task.
    pub(crate) actor: u64,
    /// The wire name of the message, the name of the continuation, or the source file of the task.
    pub(crate) during: &'static str,
    /// When the watchdog first saw the turn.
    pub(crate) since: Instant,
    /// A lower bound for the duration of the turn.
    pub(crate) took: Duration,
    pub(crate) word: Word,
}

/// Distinguishes the successive reports of one stalled turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// The first report.
    First,
    /// The turn is still running.
    Again,
    /// The turn has ended.
    Over,
}

/// The watchdog's interface to an actor system, which can look up actors by id.
pub(crate) trait StuckListener: Send + Sync {
    /// Reports a stall. Returns `false` if the actor does not belong to this system.
    fn stuck(&self, stuck: Stuck) -> bool;
    /// Returns the number of started messages for each actor that should be running, by actor id.
    fn due(&self) -> BTreeMap<u64, u64>;
    /// Wakes an actor that has lost a wake-up and logs an error, if it belongs to this system.
    fn rouse(&self, actor: u64);
}

/// What the watchdog last saw of one thread.
struct Seen {
    reading: Reading,
    since: Instant,
    /// Doubled after each report, so that a hang does not fill the log.
    name_after: Duration,
}

impl Seen {
    fn stuck(&self, took: Duration, word: Word) -> Stuck {
        let doing = self.reading.doing;
        let during = NameId::from_bits(doing).as_str();
        Stuck { actor: doing >> NAME_BITS, during, since: self.since, took, word }
    }
}

/// The stall detection logic, separate from the watchdog thread so that it can be tested.
struct Judge(Vec<Seen>);

impl Judge {
    fn new(n_threads: usize, now: Instant) -> Self {
        let idle = Reading { doing: 0, turn: 0 };
        let state = || Seen { reading: idle, since: now, name_after: STUCK_AFTER };
        Self((0..n_threads).map(|_| state()).collect())
    }

    /// Whether a reported stall is still going on.
    fn is_any_stuck(&self) -> bool {
        self.0.iter().any(|state| state.name_after > STUCK_AFTER)
    }

    /// Takes a new heartbeat sample of `thread` and returns a report if one is due.
    fn look(&mut self, thread: usize, reading: Reading, now: Instant) -> Option<Stuck> {
        let state = self.0.get_mut(thread)?;
        let took = now.saturating_duration_since(state.since);
        if reading != state.reading {
            let was_reported = state.name_after > STUCK_AFTER;
            let before =
                std::mem::replace(state, Seen { reading, since: now, name_after: STUCK_AFTER });
            return was_reported.then(|| before.stuck(took, Word::Over));
        }
        if reading.doing == 0 || took < state.name_after {
            return None;
        }
        let phase = if state.name_after > STUCK_AFTER { Word::Again } else { Word::First };
        state.name_after *= 2;
        Some(state.stuck(took, phase))
    }
}

/// Finds runnable actors that have made no progress between two checks.
#[derive(Default)]
struct Round(BTreeMap<u64, u64>);

impl Round {
    fn look(&mut self, runnable: BTreeMap<u64, u64>) -> Vec<u64> {
        let before = std::mem::replace(&mut self.0, runnable);
        let stalled = self.0.iter().filter(|(actor, started)| before.get(actor) == Some(started));
        stalled.map(|(actor, _)| *actor).collect()
    }
}

/// The state of the watchdog thread.
pub(super) struct Overseer {
    pub(super) pulses: Vec<Arc<Pulse>>,
    pub(super) blocking: Arc<Watchdog>,
    pub(super) listeners: Arc<Listeners>,
}

/// The actor systems of a platform. Dropped systems are removed when another one is added.
#[derive(Default)]
pub(super) struct Listeners {
    next: AtomicU64,
    all: Mutex<BTreeMap<u64, Weak<dyn StuckListener>>>,
}

impl Listeners {
    pub(super) fn add(&self, listener: Weak<dyn StuckListener>) {
        let mut listeners = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.retain(|_, listener| listener.strong_count() > 0);
        listeners.insert(self.next.fetch_add(1, Ordering::Relaxed), listener);
    }

    fn all(&self) -> Vec<Arc<dyn StuckListener>> {
        let listeners = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.values().filter_map(Weak::upgrade).collect()
    }

    fn tell(&self, report: Stuck) {
        let is_actor = self.all().iter().any(|listener| listener.stuck(report));
        if !is_actor {
            let Stuck { during, took, word, .. } = report;
            let took_ms = took.as_millis() as u64;
            let is_over = word == Word::Over;
            tracing::warn!(during, took_ms, is_over, "a task is blocking a thread");
        }
    }

    fn rouse_forgotten(&self, detector: &mut Round) {
        let listeners = self.all();
        let runnable = listeners.iter().flat_map(|listener| listener.due()).collect();
        for actor in detector.look(runnable) {
            for listener in &listeners {
                listener.rouse(actor);
            }
        }
    }
}

impl Overseer {
    /// Starts the watchdog thread, which exits when the returned sender is dropped.
    pub(super) fn start(self) -> Result<mpsc::Sender<()>, PlatformError> {
        let (stop_tx, stop_rx) = mpsc::channel();
        let thread = std::thread::Builder::new().name(WATCH_THREAD.into());
        let started = thread.spawn(move || self.run(&stop_rx));
        drop(
            started
                .map_err(|source| PlatformError::Thread { name: WATCH_THREAD.into(), source })?,
        );
        Ok(stop_tx)
    }

    fn run(self, stop_rx: &mpsc::Receiver<()>) {
        let mut stalls = Judge::new(self.pulses.len(), Instant::now());
        let mut lost_wakeups = Round::default();
        let mut n_polls = 0;
        while stop_rx.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
            let now = Instant::now();
            for (thread, heartbeat) in self.pulses.iter().enumerate() {
                if let Some(report) = stalls.look(thread, heartbeat.reading(), now) {
                    self.listeners.tell(report);
                }
            }
            self.blocking.look();
            n_polls += 1;
            if stalls.is_any_stuck() {
                // Actors on a stalled thread make no progress, but have not lost a wake-up.
                lost_wakeups = Round::default();
                n_polls = 0;
            } else if n_polls >= LOOKS_PER_ROUND {
                n_polls = 0;
                self.listeners.rouse_forgotten(&mut lost_wakeups);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::intern;

    fn reading(heartbeat: &Pulse) -> Reading {
        heartbeat.reading()
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_turn_is_reported_at_each_doubling_and_at_its_end() {
        let heartbeat = Pulse::default();
        let start = Instant::now();
        let mut detector = Judge::new(1, start);
        heartbeat.begin(7, intern("watch-test"));
        assert_eq!(detector.look(0, reading(&heartbeat), start), None);
        let at = |n: u32| start + STUCK_AFTER * n;
        let during = "watch-test";
        let first = Stuck { actor: 7, during, since: start, took: STUCK_AFTER, word: Word::First };
        assert_eq!(detector.look(0, reading(&heartbeat), at(1)), Some(first));
        assert_eq!(detector.look(0, reading(&heartbeat), at(1)), None, "already reported");
        let again = Stuck { took: STUCK_AFTER * 2, word: Word::Again, ..first };
        assert_eq!(detector.look(0, reading(&heartbeat), at(2)), Some(again));
        heartbeat.end();
        let over = Stuck { took: STUCK_AFTER * 3, word: Word::Over, ..first };
        assert_eq!(detector.look(0, reading(&heartbeat), at(3)), Some(over));
    }

    #[tokio::test(start_paused = true)]
    async fn many_short_turns_of_one_actor_are_not_stuck() {
        let heartbeat = Pulse::default();
        let start = Instant::now();
        let mut detector = Judge::new(1, start);
        for n in 0..10 {
            heartbeat.begin(7, intern("watch-test"));
            assert_eq!(detector.look(0, reading(&heartbeat), start + STUCK_AFTER * n), None);
        }
    }

    #[test]
    fn runnable_actor_without_progress_has_lost_a_wakeup() {
        let mut detector = Round::default();
        assert_eq!(detector.look([(1, 5), (2, 5), (3, 5)].into()), []);
        assert_eq!(detector.look([(1, 5), (2, 6), (4, 5)].into()), [1]);
        assert_eq!(detector.look([(2, 7)].into()), []);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_thread_is_not_stuck() {
        let heartbeat = Pulse::default();
        let start = Instant::now();
        let mut detector = Judge::new(1, start);
        for n in 0..10 {
            assert_eq!(detector.look(0, reading(&heartbeat), start + STUCK_AFTER * n), None);
        }
    }
}
