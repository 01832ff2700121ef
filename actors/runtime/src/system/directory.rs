//! The registry of a system's actors by path, with their types erased.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gantry_wire::{Access, ActorPath};

use crate::actor::Actor;
use crate::delivery::Headers;
use crate::mailbox::{ActorMetadata, Mailbox};
use crate::protocol::{DeliveryError, Protocol, RemoteAsker};

/// The mailbox of an actor, with the actor's type erased.
pub(crate) trait AnyActor: Send + Sync {
    fn metadata(&self) -> &ActorMetadata;
    fn depth(&self) -> (u64, u64);
    fn is_closed(&self) -> bool;
    /// See [`Mailbox::progress_if_runnable`].
    fn progress_if_runnable(&self) -> Option<u64>;
    /// See [`Mailbox::force_wake`].
    fn force_wake(&self);
    /// Signals the actor to stop after its current turn. Returns `false` if it has already stopped.
    fn signal_stop(&self, reason: String) -> bool;
    /// Signals an escalated failure of a child. Returns `false` if the actor has already stopped.
    fn signal_failure(&self, text: String) -> bool;
    /// Signals the actor to fail after its current turn. Returns `false` if it has already stopped.
    fn signal_kill(&self) -> bool;
    fn close_if_empty(&self, reason: &str) -> bool;
    fn access(&self, message: &str) -> Option<Access>;
    fn tell(&self, message: &str, body: &[u8], headers: Headers) -> Result<(), DeliveryError>;
    fn ask(
        &self,
        message: &str,
        body: &[u8],
        headers: Headers,
        asker: &mut RemoteAsker,
    ) -> Result<(), DeliveryError>;
    /// See [`Protocol::port`].
    fn port(self: Arc<Self>, message: &str) -> Option<Box<dyn Any>>;
}

impl<A: Actor> AnyActor for Mailbox<A> {
    fn metadata(&self) -> &ActorMetadata {
        &self.metadata
    }

    fn depth(&self) -> (u64, u64) {
        Mailbox::depth(self)
    }

    fn is_closed(&self) -> bool {
        Mailbox::is_closed(self)
    }

    fn progress_if_runnable(&self) -> Option<u64> {
        Mailbox::progress_if_runnable(self)
    }

    fn force_wake(&self) {
        Mailbox::force_wake(self);
    }

    fn signal_stop(&self, reason: String) -> bool {
        self.send_signal(|signals| {
            signals.stop.get_or_insert(reason);
        })
        .is_some()
    }

    fn signal_failure(&self, text: String) -> bool {
        self.send_signal(|signals| signals.fail = Some(text)).is_some()
    }

    fn signal_kill(&self) -> bool {
        self.send_signal(|signals| signals.kill = true).is_some()
    }

    fn close_if_empty(&self, reason: &str) -> bool {
        Mailbox::close_if_empty(self, reason)
    }

    fn access(&self, message: &str) -> Option<Access> {
        self.protocol.access(message)
    }

    fn tell(&self, message: &str, body: &[u8], headers: Headers) -> Result<(), DeliveryError> {
        Protocol::tell(self, message, body, headers)
    }

    fn ask(
        &self,
        message: &str,
        body: &[u8],
        headers: Headers,
        asker: &mut RemoteAsker,
    ) -> Result<(), DeliveryError> {
        Protocol::ask(self, message, body, headers, asker)
    }

    fn port(self: Arc<Self>, message: &str) -> Option<Box<dyn Any>> {
        Protocol::port(self, message)
    }
}

/// The actors by path.
#[derive(Default)]
pub(crate) struct Directory {
    actors: BTreeMap<ActorPath, Arc<dyn AnyActor>>,
    /// The children of each parent by actor id, that is, in spawn order.
    children: BTreeMap<ActorPath, BTreeMap<u64, Arc<dyn AnyActor>>>,
}

/// Returns the next actor id. Ids increase in spawn order and are unique in the process, so that
/// the watchdog can identify an actor regardless of its system.
pub(crate) fn next_actor_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

impl Directory {
    pub(crate) fn find(&self, path: &ActorPath) -> Option<Arc<dyn AnyActor>> {
        self.actors.get(path).cloned()
    }

    pub(crate) fn len(&self) -> usize {
        self.actors.len()
    }

    /// Finds an actor by id. This is a linear search, meant for rare events.
    pub(crate) fn find_by_id(&self, id: u64) -> Option<Arc<dyn AnyActor>> {
        self.actors.values().find(|actor| actor.metadata().id == id).cloned()
    }

    /// Adds an actor. The caller must have checked that the path is free.
    pub(crate) fn add(&mut self, actor: Arc<dyn AnyActor>) {
        let metadata = actor.metadata();
        if let Some(parent) = &metadata.parent {
            let children = self.children.entry(parent.clone()).or_default();
            children.insert(metadata.id, actor.clone());
        }
        let path = metadata.path.clone();
        let previous = self.actors.insert(path, actor);
        debug_assert!(previous.is_none(), "two actors at one path");
    }

    /// Removes the actor at `path`, unless another actor with a different id has replaced it.
    pub(crate) fn remove(&mut self, path: &ActorPath, id: u64) {
        let Some(actor) = self.actors.get(path) else { return };
        if actor.metadata().id != id {
            return;
        }
        if let Some(parent) = &actor.metadata().parent
            && let Some(children) = self.children.get_mut(parent)
        {
            children.remove(&id);
            if children.is_empty() {
                self.children.remove(parent);
            }
        }
        self.actors.remove(path);
    }

    /// Returns all actors, sorted by path.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<dyn AnyActor>> {
        self.actors.values()
    }

    /// Returns the children of `parent` in spawn order.
    pub(crate) fn children(&self, parent: &ActorPath) -> Vec<Arc<dyn AnyActor>> {
        self.children
            .get(parent)
            .map(|children| children.values().cloned().collect())
            .unwrap_or_default()
    }
}
