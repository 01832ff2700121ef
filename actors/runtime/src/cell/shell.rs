//! The actix actor that wraps a [`Core`].
//!
//! actix provides the task, its life cycle and the arbiter that it runs on. Messages do not go
//! through the actix mailbox (see `mailbox.rs`). The core is polled as a future of the actix actor,
//! which stops when the core ends.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use actix::fut::ActorFuture;
use actix::{ActorContext, AsyncContext};

use super::Core;
use crate::actor::Actor;

struct Shell<A: Actor> {
    core: Core<A>,
}

// Nothing in the core is structurally pinned, so the actor itself need not be `Unpin`.
impl<A: Actor> Unpin for Shell<A> {}

impl<A: Actor> actix::Actor for Shell<A> {
    type Context = actix::Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(PollCore);
    }
}

/// Polls the core whenever its task is woken.
struct PollCore;

impl<A: Actor> ActorFuture<Shell<A>> for PollCore {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        shell: &mut Shell<A>,
        ctx: &mut actix::Context<Shell<A>>,
        task: &mut TaskContext<'_>,
    ) -> Poll<()> {
        std::task::ready!(shell.core.poll(task));
        ctx.stop();
        Poll::Ready(())
    }
}

/// Starts an actor on the current arbiter or simulated node.
pub(crate) fn run<A: Actor>(core: Core<A>) {
    let context = actix::Context::new();
    let _address = context.run(Shell { core });
}
