//! The watchdog thread, which reports actors and tasks that block their thread.
//!
//! Each thread that runs actors has a [`Heartbeat`], which its actors and tasks update with two
//! plain stores per turn. The watchdog reads all heartbeats several times per second. If a thread
//! stays in the same turn for [`STUCK_AFTER`], the watchdog reports that to the log and to the
//! registered systems. It also checks blocking work and looks for lost wake-ups.
//!
//! The watchdog only reports a stall, because a thread cannot be killed. Simulated nodes have no
//! watchdog, because their turns take no time.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::PlatformError;
use super::blocking::BlockingWatchdog;
use crate::names::NameId;

/// How long a turn may block its thread before it is reported. The other actors on the thread wait
/// just as long, and peers consider a node silent if its network thread blocks for
/// [`gantry_link::quic::PEER_IDLE_TIMEOUT`], so the report must come well before that. A much lower
/// value would report page faults on a busy machine.
pub const STUCK_AFTER: Duration = Duration::from_millis(500);

/// How often the watchdog reads the heartbeats, and therefore how long after [`STUCK_AFTER`] a
/// report may come. A shorter interval wakes an idle machine for nothing.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Number of polls between two checks for lost wake-ups. An actor has lost a wake-up if it has
/// messages but started none between two checks, although no thread was stalled. A lower value
/// misjudges actors on a busy machine and costs more with many actors; a higher one delays jobs.
const POLLS_PER_WAKEUP_CHECK: u32 = 20;

const THREAD_NAME: &str = "gantry-watch";

const NAME_BITS: u32 = 16;

/// What a thread is currently running.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    /// The actor id and the name of the turn, packed. Zero while no actor or task is being polled.
    activity: AtomicU64,
    /// Number of turns that have begun. Only the owning thread writes it.
    turns: AtomicU64,
}

impl Heartbeat {
    /// Records the start of a turn of the actor with the given id, or of a task if `actor` is 0.
    pub(crate) fn begin(&self, actor: u64, name: NameId) {
        self.turns.store(self.turns.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        self.activity.store(actor << NAME_BITS | name.bits(), Ordering::Relaxed);
    }

    /// Records that the thread returns to the scheduler.
    pub(crate) fn end(&self) {
        self.activity.store(0, Ordering::Relaxed);
    }

    fn sample(&self) -> Sample {
        let activity = self.activity.load(Ordering::Relaxed);
        Sample { activity, turn: self.turns.load(Ordering::Relaxed) }
    }
}

/// Wraps a future so that the watchdog sees its polls.
pub(super) struct WithHeartbeat<F> {
    pub(super) future: F,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(super) name: NameId,
}

impl<F: Future + Unpin> Future for WithHeartbeat<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.heartbeat.begin(0, self.name);
        let result = Pin::new(&mut self.future).poll(cx);
        self.heartbeat.end();
        result
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Sample {
    activity: u64,
    turn: u64,
}

/// A report of an actor or task that blocks its thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StallReport {
    /// The actor id, or 0 for a task.
    pub(crate) actor: u64,
    /// The wire name of the message, the name of the continuation, or the source file of the task.
    pub(crate) during: &'static str,
    /// When the watchdog first saw the turn.
    pub(crate) since: Instant,
    /// A lower bound for the duration of the turn.
    pub(crate) took: Duration,
    pub(crate) phase: StallPhase,
}

/// Distinguishes the successive reports of one stalled turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StallPhase {
    /// The first report.
    Started,
    /// The turn is still running.
    Ongoing,
    /// The turn has ended.
    Ended,
}

/// The watchdog's interface to an actor system, which can look up actors by id.
pub(crate) trait StallListener: Send + Sync {
    /// Reports a stall. Returns `false` if the actor does not belong to this system.
    fn report_stall(&self, stuck: StallReport) -> bool;
    /// Returns the number of started messages for each actor that should be running, by actor id.
    fn runnable_actors(&self) -> BTreeMap<u64, u64>;
    /// Wakes an actor that has lost a wake-up and logs an error, if it belongs to this system.
    fn force_wake(&self, actor: u64);
}

/// What the watchdog last saw of one thread.
struct ThreadState {
    sample: Sample,
    since: Instant,
    /// Doubled after each report, so that a hang does not fill the log.
    report_after: Duration,
}

impl ThreadState {
    fn report(&self, took: Duration, phase: StallPhase) -> StallReport {
        let doing = self.sample.activity;
        let during = NameId::from_bits(doing).as_str();
        StallReport { actor: doing >> NAME_BITS, during, since: self.since, took, phase }
    }
}

/// The stall detection logic, separate from the watchdog thread so that it can be tested.
struct StallDetector(Vec<ThreadState>);

impl StallDetector {
    fn new(n_threads: usize, now: Instant) -> Self {
        let idle = Sample { activity: 0, turn: 0 };
        let state = || ThreadState { sample: idle, since: now, report_after: STUCK_AFTER };
        Self((0..n_threads).map(|_| state()).collect())
    }

    /// Whether a reported stall is still going on.
    fn is_any_stuck(&self) -> bool {
        self.0.iter().any(|state| state.report_after > STUCK_AFTER)
    }

    /// Takes a new heartbeat sample of `thread` and returns a report if one is due.
    fn check(&mut self, thread: usize, sample: Sample, now: Instant) -> Option<StallReport> {
        let state = self.0.get_mut(thread)?;
        let took = now.saturating_duration_since(state.since);
        if sample != state.sample {
            let was_reported = state.report_after > STUCK_AFTER;
            let before = std::mem::replace(
                state,
                ThreadState { sample, since: now, report_after: STUCK_AFTER },
            );
            return was_reported.then(|| before.report(took, StallPhase::Ended));
        }
        if sample.activity == 0 || took < state.report_after {
            return None;
        }
        let phase = if state.report_after > STUCK_AFTER {
            StallPhase::Ongoing
        } else {
            StallPhase::Started
        };
        state.report_after *= 2;
        Some(state.report(took, phase))
    }
}

/// Finds runnable actors that have made no progress between two checks.
#[derive(Default)]
struct LostWakeupDetector(BTreeMap<u64, u64>);

impl LostWakeupDetector {
    fn check(&mut self, runnable: BTreeMap<u64, u64>) -> Vec<u64> {
        let before = std::mem::replace(&mut self.0, runnable);
        let stalled = self.0.iter().filter(|(actor, started)| before.get(actor) == Some(started));
        stalled.map(|(actor, _)| *actor).collect()
    }
}

/// The state of the watchdog thread.
pub(super) struct Watchdog {
    pub(super) heartbeats: Vec<Arc<Heartbeat>>,
    pub(super) blocking: Arc<BlockingWatchdog>,
    pub(super) listeners: Arc<Listeners>,
}

/// The actor systems of a platform. Dropped systems are removed when another one is added.
#[derive(Default)]
pub(super) struct Listeners {
    next: AtomicU64,
    systems: Mutex<BTreeMap<u64, Weak<dyn StallListener>>>,
}

impl Listeners {
    pub(super) fn add(&self, listener: Weak<dyn StallListener>) {
        let mut listeners = self.systems.lock();
        listeners.retain(|_, listener| listener.strong_count() > 0);
        listeners.insert(self.next.fetch_add(1, Ordering::Relaxed), listener);
    }

    fn systems(&self) -> Vec<Arc<dyn StallListener>> {
        let listeners = self.systems.lock();
        listeners.values().filter_map(Weak::upgrade).collect()
    }

    fn report_stall(&self, report: StallReport) {
        let is_actor = self.systems().iter().any(|listener| listener.report_stall(report));
        if !is_actor {
            let StallReport { during, took, phase, .. } = report;
            let took_ms = took.as_millis() as u64;
            let is_over = phase == StallPhase::Ended;
            tracing::warn!(during, took_ms, is_over, "a task is blocking a thread");
        }
    }

    fn recover_lost_wakeups(&self, detector: &mut LostWakeupDetector) {
        let listeners = self.systems();
        let runnable = listeners.iter().flat_map(|listener| listener.runnable_actors()).collect();
        for actor in detector.check(runnable) {
            for listener in &listeners {
                listener.force_wake(actor);
            }
        }
    }
}

impl Watchdog {
    /// Starts the watchdog thread, which exits when the returned sender is dropped.
    pub(super) fn start(self) -> Result<mpsc::Sender<()>, PlatformError> {
        let (stop_tx, stop_rx) = mpsc::channel();
        let thread = std::thread::Builder::new().name(THREAD_NAME.into());
        let started = thread.spawn(move || self.run(&stop_rx));
        drop(started.map_err(|source| PlatformError::Thread { name: THREAD_NAME.into(), source })?);
        Ok(stop_tx)
    }

    fn run(self, stop_rx: &mpsc::Receiver<()>) {
        let mut stalls = StallDetector::new(self.heartbeats.len(), Instant::now());
        let mut lost_wakeups = LostWakeupDetector::default();
        let mut n_polls = 0;
        while stop_rx.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = Instant::now();
            for (thread, heartbeat) in self.heartbeats.iter().enumerate() {
                if let Some(report) = stalls.check(thread, heartbeat.sample(), now) {
                    self.listeners.report_stall(report);
                }
            }
            self.blocking.check();
            n_polls += 1;
            if stalls.is_any_stuck() {
                // Actors on a stalled thread make no progress, but have not lost a wake-up.
                lost_wakeups = LostWakeupDetector::default();
                n_polls = 0;
            } else if n_polls >= POLLS_PER_WAKEUP_CHECK {
                n_polls = 0;
                self.listeners.recover_lost_wakeups(&mut lost_wakeups);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::intern;

    fn sample(heartbeat: &Heartbeat) -> Sample {
        heartbeat.sample()
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_turn_is_reported_at_each_doubling_and_at_its_end() {
        let heartbeat = Heartbeat::default();
        let start = Instant::now();
        let mut detector = StallDetector::new(1, start);
        heartbeat.begin(7, intern("watch-test"));
        assert_eq!(detector.check(0, sample(&heartbeat), start), None);
        let at = |n: u32| start + STUCK_AFTER * n;
        let during = "watch-test";
        let first = StallReport {
            actor: 7,
            during,
            since: start,
            took: STUCK_AFTER,
            phase: StallPhase::Started,
        };
        assert_eq!(detector.check(0, sample(&heartbeat), at(1)), Some(first));
        assert_eq!(detector.check(0, sample(&heartbeat), at(1)), None, "already reported");
        let again = StallReport { took: STUCK_AFTER * 2, phase: StallPhase::Ongoing, ..first };
        assert_eq!(detector.check(0, sample(&heartbeat), at(2)), Some(again));
        heartbeat.end();
        let over = StallReport { took: STUCK_AFTER * 3, phase: StallPhase::Ended, ..first };
        assert_eq!(detector.check(0, sample(&heartbeat), at(3)), Some(over));
    }

    #[tokio::test(start_paused = true)]
    async fn many_short_turns_of_one_actor_are_not_stuck() {
        let heartbeat = Heartbeat::default();
        let start = Instant::now();
        let mut detector = StallDetector::new(1, start);
        for n in 0..10 {
            heartbeat.begin(7, intern("watch-test"));
            assert_eq!(detector.check(0, sample(&heartbeat), start + STUCK_AFTER * n), None);
        }
    }

    #[test]
    fn runnable_actor_without_progress_has_lost_a_wakeup() {
        let mut detector = LostWakeupDetector::default();
        assert!(detector.check([(1, 5), (2, 5), (3, 5)].into()).is_empty());
        assert_eq!(detector.check([(1, 5), (2, 6), (4, 5)].into()), [1]);
        assert!(detector.check([(2, 7)].into()).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_thread_is_not_stuck() {
        let heartbeat = Heartbeat::default();
        let start = Instant::now();
        let mut detector = StallDetector::new(1, start);
        for n in 0..10 {
            assert_eq!(detector.check(0, sample(&heartbeat), start + STUCK_AFTER * n), None);
        }
    }
}
