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

use super::{Core, Lifetime, TURNS_PER_POLL};
use crate::actor::Actor;
use crate::cell::{ClosureLetter, Letter};
use crate::context::Context;
use crate::mailbox::{Facts, Mailbox};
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
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, Debug)]
enum Act {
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

const ACTS: [Act; 6] =
    [Act::Send, Act::Flood, Act::SendTwice, Act::SendTask, Act::SendHold, Act::Run];

/// Length of a sequence: enough to flood, run, send and run again, plus one more step.
const STEPS: u32 = 5;

/// Returns a mailbox entry that increments `handled` and then calls `then`.
fn letter(
    handled: &Arc<AtomicU64>,
    then: impl FnOnce(&mut Context<Counter>) + Send + 'static,
) -> Box<impl Letter<Counter> + 'static> {
    let handled = handled.clone();
    Box::new(ClosureLetter(move |_: &mut Counter, ctx: &mut Context<Counter>| {
        handled.fetch_add(1, Ordering::Relaxed);
        then(ctx);
    }))
}

struct Rig {
    core: Core<Counter>,
    mailbox: Arc<Mailbox<Counter>>,
    flag: Arc<Flag>,
    sent: u64,
    handled: Arc<AtomicU64>,
}

impl Rig {
    fn new() -> Self {
        let platform = Platform::simulated(1);
        let pulse = platform.control().pulse().clone();
        let config = SystemConfig { node: NodeId(Uuid::nil()), boot: BootId(Uuid::nil()) };
        let system = System::new(platform.clone(), config);
        let path = ActorPath::new("/counter").expect("a path");
        let options = SpawnOptions::default();
        let now = platform.clock().now();
        let facts = Facts::new(path, Counter::KIND, 1, &options, now, platform.pace());
        let mailbox = Arc::new(Mailbox::new(facts, Arc::new(Counter::protocol())));
        let lifetime = Lifetime { supervision: Supervision::default(), passivate_after: None };
        let core = Core::new(mailbox.clone(), system, || Counter, lifetime, pulse);
        let flag = Arc::new(Flag(AtomicBool::new(true)));
        Self { core, mailbox, flag, sent: 0, handled: Arc::default() }
    }

    fn push(&mut self, then: impl FnOnce(&mut Context<Counter>) + Send + 'static) {
        assert!(self.mailbox.push(letter(&self.handled, then)).is_ok(), "the mailbox is not full");
        self.sent += 1;
    }

    fn act(&mut self, action: Act) {
        match action {
            Act::Send => self.push(|_| ()),
            Act::Flood => {
                for _ in 0..=TURNS_PER_POLL {
                    self.push(|_| ());
                }
            }
            Act::SendTwice => {
                let mailbox = self.mailbox.clone();
                let handled = self.handled.clone();
                self.push(move |_| {
                    assert!(
                        mailbox.push(letter(&handled, |_| ())).is_ok(),
                        "the mailbox is not full"
                    );
                });
                self.sent += 1;
            }
            Act::SendTask => {
                self.push(|ctx| ctx.spawn_then(tokio::task::yield_now(), |_, (), _| ()));
            }
            Act::SendHold => {
                self.push(|ctx| ctx.hold_then(tokio::task::yield_now(), |_, (), _| ()));
            }
            Act::Run => {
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
        let mut fixture = Rig::new();
        fixture.act(Act::Run);
        assert_eq!(fixture.mailbox.due(), None, "it has nothing to do");
        fixture.act(Act::Send);
        fixture.flag.0.store(false, Ordering::Relaxed);
        assert!(!fixture.run());
        assert_eq!(fixture.mailbox.due(), Some(0));
        fixture.mailbox.rouse();
        assert!(fixture.run());
        assert_eq!((fixture.handled.load(Ordering::Relaxed), fixture.mailbox.due()), (1, None));
    });
}

#[test]
fn every_message_is_handled_in_any_order_of_sends_and_wakeups() {
    let n_actions = ACTS.len();
    for number in 0..n_actions.pow(STEPS) {
        simulate(async {
            let mut fixture = Rig::new();
            let actions = (0..STEPS).map(|step| ACTS[number / n_actions.pow(step) % n_actions]);
            let actions: Vec<_> = actions.collect();
            for action in &actions {
                fixture.act(*action);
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
