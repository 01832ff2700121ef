//! Tracks a peer's inbound asks and enforces their deadlines.

use std::sync::{Arc, Weak};

use gantry_wire::{AskError, NotDelivered};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::session::Session;
use crate::ask::AskResult;
use crate::deadline_timer::DeadlineTimer;
use crate::frame::Lane;
use crate::limits::{ASK_GRACE, INBOUND_ASKS_PER_PEER_MAX};
use crate::responder::{AskProgress, ReplySink, Responder, abandon_ask, expire};

/// The stream on which an ask arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) lane: Lane,
    pub(super) generation: u64,
}

/// An inbound ask in progress.
struct InboundAsk {
    stage: AskProgress,
    session: Weak<Session>,
    origin: Origin,
    id: u64,
    index: usize,
    deadline: Instant,
}

impl ReplySink for InboundAsk {
    fn progress(&self) -> &AskProgress {
        &self.stage
    }

    fn send_result(&self, result: AskResult) {
        // If the session has ended, there is no one to reply to.
        if let Some(session) = self.session.upgrade() {
            session.asks.release(self.index);
            session.push_reply(self.origin, self.id, result);
        }
    }

    fn discard(&self) {
        if let Some(session) = self.session.upgrade() {
            session.asks.release(self.index);
        }
    }
}

/// A bounded table of the asks in progress on one session.
#[derive(Default)]
pub(super) struct InboundAsks {
    slots: Mutex<AskSlots>,
    timer: DeadlineTimer,
}

#[derive(Default)]
struct AskSlots {
    taken: Vec<Option<Arc<InboundAsk>>>,
    free: Vec<usize>,
}

/// Number of slots that an idle peer keeps allocated. A larger table is freed after a burst. A
/// lower value would allocate in every small burst; each slot costs 16 bytes per peer.
const IDLE_SLOTS_MAX: usize = 64;

impl InboundAsks {
    fn lock(&self) -> MutexGuard<'_, AskSlots> {
        self.slots.lock()
    }

    /// Registers an ask. If the table is full, sends an error reply and returns `None`.
    pub(super) fn begin(
        session: &Arc<Session>,
        origin: Origin,
        id: u64,
        deadline: Instant,
    ) -> Option<Responder> {
        let mut slots = session.asks.lock();
        let index = slots.free.pop().unwrap_or(slots.taken.len());
        if index >= INBOUND_ASKS_PER_PEER_MAX {
            drop(slots);
            let full = format!("the link ({index} requests from this peer are in progress)");
            let error: AskError = NotDelivered::MailboxFull(full).into();
            session.push_reply(origin, id, Err(error));
            return None;
        }
        let stage = AskProgress::default();
        let ask =
            InboundAsk { stage, session: Arc::downgrade(session), origin, id, index, deadline };
        let ask = Arc::new(ask);
        match slots.taken.get_mut(index) {
            Some(slot) => *slot = Some(ask.clone()),
            None => slots.taken.push(Some(ask.clone())),
        }
        session.asks.timer.add(deadline);
        Some(Responder::new(ask))
    }

    /// Expires the asks of a session when their deadlines pass. Never returns.
    pub(super) async fn watch_deadlines(session: Arc<Session>) {
        session.asks.timer.run(|now| session.asks.sweep(now)).await;
    }

    fn release(&self, index: usize) {
        let mut slots = self.lock();
        if let Some(taken) = slots.taken.get_mut(index)
            && taken.take().is_some()
        {
            slots.free.push(index);
        }
        if slots.free.len() == slots.taken.len() {
            self.timer.clear();
            if slots.taken.len() > IDLE_SLOTS_MAX {
                (slots.taken, slots.free) = Default::default();
            }
        }
    }

    /// Expires the asks whose deadline has passed. Returns the earliest deadline that is left.
    fn sweep(&self, now: Instant) -> Option<Instant> {
        let late: Vec<Arc<InboundAsk>> = {
            let slots = self.lock();
            slots.taken.iter().flatten().filter(|ask| ask.deadline <= now).cloned().collect()
        };
        for ask in late {
            if ask.deadline + ASK_GRACE <= now {
                abandon_ask(ask.as_ref());
            } else {
                expire(ask.as_ref());
            }
        }
        self.lock().taken.iter().flatten().map(|ask| ask.deadline).min()
    }
}
