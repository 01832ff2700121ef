//! Turns an [`ActorRef`] into an actix `Recipient`.
//!
//! actix creates a `Recipient` only from the address of one of its own actors. A proxy actor
//! therefore receives each message and sends it on in the same turn, which keeps the order.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor as _, ActorContext as _, Addr, Recipient};
use gantry_link::LogThrottle;
use gantry_wire::{AskError, Message, NotDelivered};

use crate::delivery::AskOptions;
use crate::reference::ActorRef;

/// Wraps one of our messages as an actix message whose result is the reply or an [`AskError`].
///
/// See [`ActorRef::checked_recipient`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked<M>(pub M);

impl<M: Message> actix::Message for Checked<M> {
    type Result = Result<M::Reply, AskError>;
}

impl<M: Message> ActorRef<M> {
    /// Returns an actix `Recipient` for this actor, for code that expects a `Recipient<M>`.
    ///
    /// `send` becomes an ask; `do_send` and `try_send` become tells. Each has the deadline
    /// `timeout`, counted from when the current arbiter passes the message on.
    ///
    /// actix has no error for an unknown outcome, so every failed `send` ends with
    /// `MailboxError::Closed`, **even if the handler has run**. Use
    /// [`ActorRef::checked_recipient`] to tell the outcomes apart. `do_send` and `try_send` return
    /// before the receiver has seen the message; if it is rejected, it is dropped and logged.
    ///
    /// If this ref comes from [`LocalRef::to`](crate::LocalRef::to), the recipient closes when a
    /// message finds the actor stopped. Otherwise it stays open, because the path may get a new
    /// actor.
    ///
    /// # Panics
    /// If called outside an actix system or a tokio `LocalSet`, like `actix::Actor::start`.
    #[must_use]
    pub fn recipient(&self, timeout: Duration) -> Recipient<M>
    where
        M: actix::Message<Result = <M as Message>::Reply>,
    {
        start_proxy(self.clone(), timeout).recipient::<M>()
    }

    /// Like [`ActorRef::recipient`], but `send` returns the outcome of the ask, and `M` need not be
    /// an actix message. The recipient stays open until the current arbiter stops.
    ///
    /// # Panics
    /// As [`ActorRef::recipient`].
    #[must_use]
    pub fn checked_recipient(&self, timeout: Duration) -> Recipient<Checked<M>> {
        start_proxy(self.clone(), timeout).recipient::<Checked<M>>()
    }
}

/// Starts a proxy on the current arbiter. It stops when its last recipient is dropped.
fn start_proxy<M: Message>(actor: ActorRef<M>, timeout: Duration) -> Addr<Proxy<M>> {
    let target = Rc::new(Target { actor, timeout, log_throttle: RefCell::default() });
    Proxy::<M>::create(|ctx| {
        // Zero turns the limit off. At the limit, actix would delay a `send` until its future is
        // polled, so later messages could overtake it. The proxy never waits, so its mailbox holds
        // only what was sent since its arbiter last ran it.
        ctx.set_mailbox_capacity(0);
        Proxy { target }
    })
}

struct Proxy<M: Message> {
    target: Rc<Target<M>>,
}

impl<M: Message> actix::Actor for Proxy<M> {
    type Context = actix::Context<Self>;
}

/// The receiver of a proxy's messages.
struct Target<M: Message> {
    actor: ActorRef<M>,
    timeout: Duration,
    /// A loop of `do_send` can fail any number of times.
    log_throttle: RefCell<LogThrottle>,
}

impl<M: Message> Target<M> {
    /// Sends a tell. If it is rejected, logs and returns the reason.
    fn tell(&self, message: M) -> Option<NotDelivered> {
        let rejection = self.actor.tell_with(message, &AskOptions::within(self.timeout)).err()?;
        self.log_failure(&AskError::NotDelivered(rejection.clone()));
        Some(rejection)
    }

    /// Logs an error that actix cannot report to the sender.
    fn log_failure(&self, error: &AskError) {
        let Some(n_failed) = self.log_throttle.borrow_mut().record() else { return };
        let path = self.actor.path().as_str();
        let name = M::WIRE_NAME;
        tracing::warn!(path, name, %error, n_failed, "messages from actix have failed");
    }

    /// Whether `rejection` means that no later message can be delivered either.
    fn is_permanent(&self, rejection: &NotDelivered) -> bool {
        self.actor.is_pinned() && matches!(rejection, NotDelivered::Stopped(_))
    }
}

/// A message that has yet to be sent on. The handlers return it as their response, because only a
/// response learns whether the sender waits for a reply.
struct Forward<M: Message> {
    target: Rc<Target<M>>,
    message: M,
}

impl<M> actix::Handler<M> for Proxy<M>
where
    M: Message + actix::Message<Result = <M as Message>::Reply>,
{
    type Result = Forward<M>;

    fn handle(&mut self, message: M, _ctx: &mut actix::Context<Self>) -> Forward<M> {
        Forward { target: self.target.clone(), message }
    }
}

impl<M> MessageResponse<Proxy<M>, M> for Forward<M>
where
    M: Message + actix::Message<Result = <M as Message>::Reply>,
{
    fn handle(
        self,
        ctx: &mut actix::Context<Proxy<M>>,
        asker: Option<OneshotSender<<M as Message>::Reply>>,
    ) {
        let Self { target, message } = self;
        let Some(asker) = asker else {
            if target.tell(message).is_some_and(|rejection| target.is_permanent(&rejection)) {
                ctx.stop();
            }
            return;
        };
        let ask = target.actor.ask(message, target.timeout);
        if ask.immediate_error().is_some_and(|rejection| target.is_permanent(rejection)) {
            ctx.stop();
        }
        // A task of its own, because an actix actor polls all its futures whenever one is woken.
        actix::spawn(async move {
            match ask.await {
                // The asker may have stopped waiting.
                Ok(reply) => drop(asker.send(reply)),
                Err(error) => target.log_failure(&error),
            }
        });
    }
}

impl<M: Message> actix::Handler<Checked<M>> for Proxy<M> {
    type Result = Forward<M>;

    fn handle(&mut self, checked: Checked<M>, _ctx: &mut actix::Context<Self>) -> Forward<M> {
        Forward { target: self.target.clone(), message: checked.0 }
    }
}

impl<M: Message> MessageResponse<Proxy<M>, Checked<M>> for Forward<M> {
    fn handle(
        self,
        _ctx: &mut actix::Context<Proxy<M>>,
        asker: Option<OneshotSender<Result<M::Reply, AskError>>>,
    ) {
        let Self { target, message } = self;
        let Some(asker) = asker else {
            target.tell(message);
            return;
        };
        let ask = target.actor.ask(message, target.timeout);
        actix::spawn(async move {
            // The asker may have stopped waiting.
            drop(asker.send(ask.await));
        });
    }
}
