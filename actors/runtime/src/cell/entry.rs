//! Mailbox entries: a boxed message or closure that an actor handles in one turn.

use gantry_wire::Message;
use tokio::time::Instant;

use crate::actor::{Actor, Handler};
use crate::context::Context;
use crate::delivery::Headers;
use crate::names::NameId;
use crate::reply::Reply;

/// A message or closure in a mailbox.
pub(crate) trait MailboxEntry<A: Actor>: Send {
    /// The name under which the flight recorder shows the turn.
    fn name(&self) -> NameId;

    /// The size that counts against the byte limit of the mailbox.
    fn cost_bytes(&self) -> usize;

    /// Whether the entry can expire in the queue.
    fn has_deadline(&self) -> bool;

    /// Handles the entry, or tells its sender that it has expired if its deadline is not after
    /// `now`.
    fn dispatch(
        self: Box<Self>,
        actor: &mut A,
        ctx: &mut Context<A>,
        now: Instant,
    ) -> DispatchOutcome;
}

/// The result of dispatching a mailbox entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DispatchOutcome {
    Handled,
    /// The entry expired in the queue, and no actor code has seen it.
    Expired,
}

/// A message with its reply handle.
pub(crate) struct MessageEntry<M: Message> {
    pub(crate) message: M,
    pub(crate) reply: Reply<M::Reply>,
    pub(crate) headers: Headers,
    pub(crate) name: NameId,
}

impl<A: Handler<M>, M: Message> MailboxEntry<A> for MessageEntry<M> {
    fn name(&self) -> NameId {
        self.name
    }

    fn cost_bytes(&self) -> usize {
        self.message.cost_bytes().max(size_of::<Self>())
    }

    fn has_deadline(&self) -> bool {
        self.headers.deadline.is_some()
    }

    fn dispatch(
        self: Box<Self>,
        actor: &mut A,
        ctx: &mut Context<A>,
        now: Instant,
    ) -> DispatchOutcome {
        let Self { message, mut reply, headers, .. } = *self;
        if !reply.begin(now, headers.deadline) {
            return DispatchOutcome::Expired;
        }
        ctx.set_delivery(headers, now);
        actor.handle(message, reply, ctx);
        DispatchOutcome::Handled
    }
}

/// A closure queued with [`LocalRef::act`](crate::LocalRef::act).
pub(crate) struct ClosureEntry<F>(pub(crate) F);

impl<A, F> MailboxEntry<A> for ClosureEntry<F>
where
    A: Actor,
    F: FnOnce(&mut A, &mut Context<A>) + Send,
{
    fn name(&self) -> NameId {
        NameId::CLOSURE
    }

    fn cost_bytes(&self) -> usize {
        size_of::<Self>().max(size_of::<usize>())
    }

    fn has_deadline(&self) -> bool {
        false
    }

    fn dispatch(
        self: Box<Self>,
        actor: &mut A,
        ctx: &mut Context<A>,
        now: Instant,
    ) -> DispatchOutcome {
        ctx.set_delivery(Headers::PLAIN, now);
        (self.0)(actor, ctx);
        DispatchOutcome::Handled
    }
}
