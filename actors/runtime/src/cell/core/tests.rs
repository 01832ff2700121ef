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
        assert!(self.mailbox.push(letter(&self.handled, then)).is_ok(), "there is room");
        self.sent += 1;
    }

    fn act(&mut self, act: Act) {
        match act {
            Act::Send => self.push(|_| ()),
            Act::Flood => (0..=TURNS_PER_POLL).for_each(|_| self.push(|_| ())),
            Act::SendTwice => {
                let mailbox = self.mailbox.clone();
                let handled = self.handled.clone();
                self.push(move |_| {
                    assert!(mailbox.push(letter(&handled, |_| ())).is_ok(), "there is room");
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
            let polled = self.core.poll(&mut TaskContext::from_waker(&waker));
            assert_eq!(polled, Poll::Pending, "nobody stops it");
        }
        is_woken
    }
}

#[test]
fn an_actor_whose_wake_up_was_lost_is_due_until_it_is_roused() {
    simulate(async {
        let mut rig = Rig::new();
        rig.act(Act::Run);
        assert_eq!(rig.mailbox.due(), None, "it has nothing to do");
        rig.act(Act::Send);
        rig.flag.0.store(false, Ordering::Relaxed);
        assert!(!rig.run());
        assert_eq!(rig.mailbox.due(), Some(0));
        rig.mailbox.rouse();
        assert!(rig.run());
        assert_eq!((rig.handled.load(Ordering::Relaxed), rig.mailbox.due()), (1, None));
    });
}

#[test]
fn whatever_is_sent_is_handled_in_whatever_order_it_is_sent_and_woken() {
    let n_acts = ACTS.len();
    for number in 0..n_acts.pow(STEPS) {
        simulate(async {
            let mut rig = Rig::new();
            let acts = (0..STEPS).map(|step| ACTS[number / n_acts.pow(step) % n_acts]);
            let acts: Vec<_> = acts.collect();
            acts.iter().for_each(|act| rig.act(*act));
            loop {
                while rig.run() {}
                // A task that yielded wakes the actor only when the tokio scheduler gets to run.
                tokio::task::yield_now().await;
                if !rig.flag.0.load(Ordering::Relaxed) {
                    break;
                }
            }
            assert_eq!(rig.handled.load(Ordering::Relaxed), rig.sent, "{acts:?}");
        });
    }
}
