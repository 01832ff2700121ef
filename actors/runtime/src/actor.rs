//! The traits that make a type an actor.

use gantry_wire::Message;

use crate::context::Context;
use crate::protocol::Protocol;
use crate::reply::Reply;

/// State that handles one message at a time.
///
/// An actor stays on one thread for its whole life. Its handlers must return quickly: they wait in
/// futures tied to the actor ([`Context::spawn_then`], [`Context::hold_then`]) and run blocking
/// work on the thread pools ([`Context::run_blocking`]). After a panic, the actor is dropped and
/// recreated by its factory. References to it and its queued messages survive.
pub trait Actor: Sized + 'static {
    /// A human-readable name for this type of actor, such as `instance` or `lock-table`.
    const KIND: &'static str;

    /// The messages that the actor accepts by wire name, from other nodes and from local senders
    /// that know only its path.
    fn protocol() -> Protocol<Self>;

    /// Called after each start or restart, before any message is handled.
    fn started(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }

    /// Called after the last message when the actor is stopped, passivated or abandoned, but not
    /// after a panic. Messages sent here are still delivered; futures spawned here do not run.
    fn stopping(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }
}

/// Implemented by an actor for each message type that it handles.
pub trait Handler<M: Message>: Actor {
    /// Handles `message` and answers through `reply`, now or later.
    fn handle(&mut self, message: M, reply: Reply<M::Reply>, ctx: &mut Context<Self>);
}
