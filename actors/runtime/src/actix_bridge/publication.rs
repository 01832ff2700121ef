//! Publishes a plain actix actor under a path.
//!
//! One of our actors, the bridge, lives at the path. Access checks, mailbox limits and watches
//! therefore work as for any other actor. The bridge passes messages to the actix actor in order,
//! and waits for their replies concurrently.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, Recipient};
use gantry_wire::{ActorPath, AskError, Message};

use super::window::{IN_FLIGHT_MAX, Sequence, Window};
use crate::actor::{Actor, Handler};
use crate::context::Context;
use crate::protocol::Protocol;
use crate::reply::Reply;
use crate::system::{SpawnError, SpawnOptions, System};

/// How often an idle bridge checks whether its actix actor has stopped, which actix does not
/// report. A lower value wakes idle threads more often; a higher one notifies watchers later.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

/// The address of an actix actor: an `Addr` or a `Recipient`.
pub trait ActixAddress: Clone + Send + 'static {
    /// Whether the actor's mailbox is still open.
    fn is_connected(&self) -> bool;
}

impl<A: actix::Actor> ActixAddress for Addr<A> {
    fn is_connected(&self) -> bool {
        self.connected()
    }
}

impl<M> ActixAddress for Recipient<M>
where
    M: actix::Message + Send + 'static,
    M::Result: Send,
{
    fn is_connected(&self) -> bool {
        self.connected()
    }
}

/// A builder that makes a plain actix actor reachable under a path, locally and from other nodes.
///
/// The actor keeps running on its own arbiter. The [crate's guide](crate#plain-actix) has an
/// example, and describes the limits and outcomes.
#[must_use = "the actor is not reachable until `publish` is called"]
pub struct Publication<T: ActixAddress> {
    address: T,
    protocol: Protocol<Bridge<T>>,
    in_flight_max: NonZeroUsize,
    options: SpawnOptions,
}

impl<T: ActixAddress> std::fmt::Debug for Publication<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let messages: Vec<&str> = self.protocol.messages().collect();
        f.debug_struct("Publication").field("messages", &messages).finish_non_exhaustive()
    }
}

impl<T: ActixAddress> Publication<T> {
    /// Starts to describe the publication of the actor at `address`, without any messages.
    pub fn new(address: T) -> Self {
        Self {
            address,
            protocol: Protocol::new(),
            in_flight_max: IN_FLIGHT_MAX,
            options: SpawnOptions::default(),
        }
    }

    /// Accepts messages of type `M` from the senders that [`Message::ACCESS`] allows.
    ///
    /// # Panics
    /// If another message of this publication has the same wire name.
    pub fn on<M>(self) -> Self
    where
        M: Message + actix::Message<Result = <M as Message>::Reply>,
        T: Into<Recipient<M>>,
    {
        Self { protocol: self.protocol.on::<M>(), ..self }
    }

    /// Sets how many unanswered messages the actix actor may have. Further ones wait in the mailbox
    /// at the path. The default is [`IN_FLIGHT_MAX`], and [`TASKS_MAX`](crate::TASKS_MAX) applies
    /// too.
    pub fn with_in_flight_max(self, in_flight_max: NonZeroUsize) -> Self {
        Self { in_flight_max, ..self }
    }

    /// Sets the options of the actor at the path, such as its parent and the limits of its mailbox.
    /// They do not affect the thread or the supervision of the actix actor.
    pub fn with_options(self, options: SpawnOptions) -> Self {
        Self { options, ..self }
    }

    /// Publishes the actor at `path`, until it stops or [`System::stop`] is called for the path.
    /// Meanwhile the publication keeps the actor alive, like any other copy of its address.
    ///
    /// # Errors
    /// As [`System::spawn`].
    pub fn publish(self, system: &System, path: ActorPath) -> Result<(), SpawnError> {
        let Self { address, protocol, in_flight_max, options } = self;
        let factory =
            move || Bridge { address: address.clone(), window: Window::new(in_flight_max) };
        system.spawn_with_protocol(path, options, Arc::new(protocol), factory)?;
        Ok(())
    }
}

struct Bridge<T> {
    address: T,
    window: Window,
}

impl<T: ActixAddress> Actor for Bridge<T> {
    const KIND: &'static str = "actix";

    /// Not used, because each publication brings its own protocol.
    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.check_periodically(ctx);
    }
}

impl<T: ActixAddress> Bridge<T> {
    fn check_periodically(&mut self, ctx: &mut Context<Self>) {
        self.pause_or_stop(ctx);
        ctx.after(LIVENESS_INTERVAL, Self::check_periodically).detach();
    }

    /// Pauses the mailbox while the window is full. Stops the bridge if the actix actor has
    /// stopped, but only after its last replies have been passed on.
    fn pause_or_stop(&self, ctx: &mut Context<Self>) {
        ctx.is_mailbox_paused = self.window.is_full();
        if self.window.is_idle() && !self.address.is_connected() {
            ctx.stop();
        }
    }

    fn finish(&mut self, sequence: Sequence, ctx: &mut Context<Self>) {
        self.window.record_answer(sequence);
        self.pause_or_stop(ctx);
    }

    /// Cancels an expired request by dropping it, or keeps it if the window cannot track it.
    fn expire<F: Future + 'static>(
        &mut self,
        sequence: Sequence,
        request: F,
        ctx: &mut Context<Self>,
    ) {
        if self.window.try_cancel(sequence) {
            drop(request);
            self.pause_or_stop(ctx);
        } else {
            ctx.spawn_then(request, move |bridge, _late_answer, ctx| bridge.finish(sequence, ctx));
        }
    }
}

impl<T, M> Handler<M> for Bridge<T>
where
    M: Message + actix::Message<Result = <M as Message>::Reply>,
    T: ActixAddress + Into<Recipient<M>>,
{
    fn handle(&mut self, message: M, reply: Reply<<M as Message>::Reply>, ctx: &mut Context<Self>) {
        if !self.address.is_connected() {
            reply.fail(AskError::NotStarted("the actix actor has stopped".into()));
            self.pause_or_stop(ctx);
            return;
        }
        // actix gives each clone of an address one slot even in a full mailbox, so the message is
        // queued now and keeps its place. Tells use `send` too, because only the answer shows that
        // a message has left the mailbox.
        let recipient: Recipient<M> = self.address.clone().into();
        let mut request = Box::pin(recipient.send(message));
        let sequence = self.window.record_send();
        ctx.is_mailbox_paused = self.window.is_full();

        let deadline = ctx.delivery().deadline;
        let answer_or_request = async move {
            let answer = tokio::time::timeout_at(deadline, &mut request).await;
            answer.map_err(|_elapsed| request)
        };
        ctx.spawn_then(answer_or_request, move |bridge, outcome, ctx| match outcome {
            Ok(Ok(value)) => {
                reply.send(value);
                bridge.finish(sequence, ctx);
            }
            Ok(Err(_closed)) => {
                reply.fail(AskError::Unknown("the actix actor ended without an answer".into()));
                bridge.finish(sequence, ctx);
            }
            Err(request) => {
                reply.fail(AskError::Unknown("no answer before the deadline".into()));
                bridge.expire(sequence, request, ctx);
            }
        });
    }
}
