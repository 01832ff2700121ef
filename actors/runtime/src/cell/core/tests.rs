//! Exhaustive tests of short sequences of sends, polls and wake-ups, to find lost wake-ups.
//!
//! The actor core and the mailbox are the real ones. Only the scheduler is fake: it polls the actor
//! only after a wake-up. Sends from other threads between two turns are modelled by a message that
//! sends another one, which is equivalent because all sends take the same lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context as TaskContext, Poll, Wake, Waker};

use gantry_wire::{ActorPath, BootId, NodeId};
use uuid::Uuid;

use super::{Core, LifecyclePolicy, TURNS_PER_POLL};
use crate::actor::Actor;
use crate::cell::{ClosureEntry, MailboxEntry};
use crate::context::Context;
use crate::mailbox::{ActorMetadata, Mailbox};
use crate::platform::{Platform, simulate};
use crate::protocol::Protocol;
use crate::supervision::Supervision;
use crate::system::{SpawnOptions, System, SystemConfig};

struct Counter;

impl Actor for Counter {
    const KIND: &'static str = "counter";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

/// Set when the actor's task has been woken and must be polled.
#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Send,
    /// Sends more messages than the actor handles in one poll.
    Flood,
    /// Sends a message whose handler sends another one.
    SendTwice,
    /// Sends a message whose handler calls `spawn_then`.
    SendTask,
    /// Sends a message whose handler calls `hold_then`.
    SendHold,
    /// Polls the actor if it was woken.
    Run,
}

const ACTIONS: [Action; 6] = [
    Action::Send,
    Action::Flood,
    Action::SendTwice,
    Action::SendTask,
    Action::SendHold,
    Action::Run,
];

/// Length of a sequence: enough to flood, run, send and run again, plus one more step.
const N_STEPS: u32 = 5;

/// Returns a mailbox entry that increments `handled` and then calls `then`.
fn counting_entry(
    handled: &Arc<AtomicU64>,
    then: impl FnOnce(&mut Context<Counter>) + Send + 'static,
) -> Box<impl MailboxEntry<Counter> + 'static> {
    let handled = handled.clone();
    Box::new(ClosureEntry(move |_: &mut Counter, ctx: &mut Context<Counter>| {
        handled.fetch_add(1, Ordering::Relaxed);
        then(ctx);
    }))
}

struct Fixture {
    core: Core<Counter>,
    mailbox: Arc<Mailbox<Counter>>,
    flag: Arc<WakeFlag>,
    sent: u64,
    handled: Arc<AtomicU64>,
}

impl Fixture {
    fn new() -> Self {
        let platform = Platform::simulated(1);
        let heartbeat = platform.control().heartbeat().clone();
        let config = SystemConfig { node: NodeId(Uuid::nil()), boot: BootId(Uuid::nil()) };
        let system = System::new(platform.clone(), config);
        let path = ActorPath::new("/counter").expect("a path");
        let options = SpawnOptions::default();
        let now = platform.clock().now();
        let facts =
            ActorMetadata::new(path, Counter::KIND, 1, &options, now, platform.coarse_clock());
        let mailbox = Arc::new(Mailbox::new(facts, Arc::new(Counter::protocol())));
        let lifetime =
            LifecyclePolicy { supervision: Supervision::default(), passivate_after: None };
        let core = Core::new(mailbox.clone(), system, || Counter, lifetime, heartbeat);
        let flag = Arc::new(WakeFlag(AtomicBool::new(true)));
        Self { core, mailbox, flag, sent: 0, handled: Arc::default() }
    }

    fn push(&mut self, then: impl FnOnce(&mut Context<Counter>) + Send + 'static) {
        assert!(
            self.mailbox.push(counting_entry(&self.handled, then)).is_ok(),
            "the mailbox is not full"
        );
        self.sent += 1;
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Send => self.push(|_| ()),
            Action::Flood => {
                for _ in 0..=TURNS_PER_POLL {
                    self.push(|_| ());
                }
            }
            Action::SendTwice => {
                let mailbox = self.mailbox.clone();
                let handled = self.handled.clone();
                self.push(move |_| {
                    assert!(
                        mailbox.push(counting_entry(&handled, |_| ())).is_ok(),
                        "the mailbox is not full"
                    );
                });
                self.sent += 1;
            }
            Action::SendTask => {
                self.push(|ctx| ctx.spawn_then(tokio::task::yield_now(), |_, (), _| ()));
            }
            Action::SendHold => {
                self.push(|ctx| ctx.hold_then(tokio::task::yield_now(), |_, (), _| ()));
            }
            Action::Run => {
                self.run();
            }
        }
    }

    /// Polls the actor if it was woken, and returns whether it was.
    fn run(&mut self) -> bool {
        let is_woken = self.flag.0.swap(false, Ordering::Relaxed);
        if is_woken {
            let waker = Waker::from(self.flag.clone());
            let result = self.core.poll(&mut TaskContext::from_waker(&waker));
            assert_eq!(result, Poll::Pending, "nobody stops it");
        }
        is_woken
    }
}

#[test]
fn actor_with_lost_wakeup_stays_runnable_until_force_woken() {
    simulate(async {
        let mut fixture = Fixture::new();
        fixture.perform(Action::Run);
        assert_eq!(fixture.mailbox.progress_if_runnable(), None, "it has nothing to do");
        fixture.perform(Action::Send);
        fixture.flag.0.store(false, Ordering::Relaxed);
        assert!(!fixture.run());
        assert_eq!(fixture.mailbox.progress_if_runnable(), Some(0));
        fixture.mailbox.force_wake();
        assert!(fixture.run());
        assert_eq!(
            (fixture.handled.load(Ordering::Relaxed), fixture.mailbox.progress_if_runnable()),
            (1, None)
        );
    });
}

#[test]
fn every_message_is_handled_in_any_order_of_sends_and_wakeups() {
    let n_actions = ACTIONS.len();
    for number in 0..n_actions.pow(N_STEPS) {
        simulate(async {
            let mut fixture = Fixture::new();
            let actions =
                (0..N_STEPS).map(|step| ACTIONS[number / n_actions.pow(step) % n_actions]);
            let actions: Vec<_> = actions.collect();
            for action in &actions {
                fixture.perform(*action);
            }
            loop {
                while fixture.run() {}
                // A task that yielded wakes the actor only when the tokio scheduler gets to run.
                tokio::task::yield_now().await;
                if !fixture.flag.0.load(Ordering::Relaxed) {
                    break;
                }
            }
            assert_eq!(fixture.handled.load(Ordering::Relaxed), fixture.sent, "{actions:?}");
        });
    }
}
