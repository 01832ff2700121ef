//! The life cycle of actors: spawning, stopping, failure escalation and shutdown.

use std::any::TypeId;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_wire::ActorPath;
use parking_lot::{RwLockReadGuard, RwLockWriteGuard};

use super::directory::next_actor_id;
use super::{ActorEvent, AnyActor, Directory, Inner, SpawnOptions, System, SystemEvent, Thread};
use crate::actor::Actor;
use crate::cell::{self, Core, LifecyclePolicy};
use crate::delivery::Deadline;
use crate::flight::{Failure, Stall};
use crate::mailbox::{ActorMetadata, Mailbox};
use crate::platform::{Executor, StallListener, StallPhase, StallReport};
use crate::protocol::Protocol;
use crate::reference::LocalRef;
use crate::supervision::Escalation;

/// Maximum number of actors in a system. A node with 5,000 guests has about 20,000, and a hundred
/// times as many idle actors take 3 GiB. A lower value could reject legitimate use; a higher one
/// would let a leak bring the node down before it is reported.
pub const ACTORS_MAX: usize = 2_000_000;

/// Why an actor could not be spawned. The attempt has had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpawnError {
    /// An actor exists at the path, or has not finished stopping.
    #[error("cannot spawn {0}: an actor lives at that path")]
    AlreadyLive(ActorPath),
    /// The system already has [`ACTORS_MAX`] actors.
    #[error("cannot spawn {0}: the system has {ACTORS_MAX} actors")]
    TooMany(ActorPath),
    /// The system is shutting down, or its threads have ended.
    #[error("cannot spawn {0}: the system is shutting down")]
    ShuttingDown(ActorPath),
}

/// Why an actor ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// The actor was told to stop or stopped itself, for the given reason.
    Stopped(String),
    /// The actor was idle. A message to its path may activate it again.
    Passivated,
    /// The actor exceeded its restart limit.
    GaveUp {
        /// The message of the last failure.
        text: String,
    },
}

impl std::fmt::Display for ExitReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stopped(reason) => f.write_str(reason),
            Self::Passivated => f.write_str("passivated"),
            Self::GaveUp { text } => write!(f, "it failed too often, last: {text}"),
        }
    }
}

impl Inner {
    pub(super) fn read_directory(&self) -> RwLockReadGuard<'_, Directory> {
        self.directory.read()
    }

    fn write_directory(&self) -> RwLockWriteGuard<'_, Directory> {
        self.directory.write()
    }

    fn publish(&self, event: SystemEvent) {
        // It is not an error if there are no subscribers.
        let _listeners = self.events.send(event);
    }

    /// Records and reports that an actor is blocking its thread, or has stopped doing so.
    fn record_actor_stall(&self, metadata: &ActorMetadata, report: StallReport) {
        let StallReport { during, since, took, phase, .. } = report;
        let path = metadata.path.as_str();
        let took_ms = took.as_millis() as u64;
        let is_over = phase == StallPhase::Ended;
        metadata
            .flight
            .record_stall(Stall { during, since, took, is_over }, phase == StallPhase::Started);
        if is_over {
            tracing::info!(path, during, took_ms, "an actor is no longer blocking its thread");
            return;
        }
        tracing::warn!(path, during, took_ms, "an actor is blocking its thread");
        self.publish(SystemEvent::Stuck { path: metadata.path.clone(), during, took });
    }
}

impl StallListener for Inner {
    fn report_stall(&self, report: StallReport) -> bool {
        let Some(actor) = self.read_directory().find_by_id(report.actor) else { return false };
        self.record_actor_stall(actor.metadata(), report);
        true
    }

    fn runnable_actors(&self) -> BTreeMap<u64, u64> {
        let directory = self.read_directory();
        let progress =
            |actor: &Arc<dyn AnyActor>| Some((actor.metadata().id, actor.progress_if_runnable()?));
        directory.all().filter_map(progress).collect()
    }

    fn force_wake(&self, actor_id: u64) {
        let Some(actor) = self.read_directory().find_by_id(actor_id) else { return };
        let path = actor.metadata().path.as_str();
        let messages = actor.depth().0;
        tracing::error!(path, messages, "an actor had messages and did not run; it was woken");
        actor.force_wake();
    }
}

impl System {
    /// Spawns an actor at `path`. `factory` runs on the actor's thread, at the start and at each
    /// restart. The returned ref can be used immediately.
    ///
    /// # Errors
    /// [`SpawnError::AlreadyLive`], [`SpawnError::TooMany`] or [`SpawnError::ShuttingDown`].
    pub fn spawn<A: Actor>(
        &self,
        path: ActorPath,
        options: SpawnOptions,
        factory: impl Fn() -> A + Send + 'static,
    ) -> Result<LocalRef<A>, SpawnError> {
        self.spawn_with_protocol(path, options, self.protocol_of::<A>(), factory)
    }

    /// Like [`System::spawn`], for an actor whose protocol does not follow from its type.
    pub(crate) fn spawn_with_protocol<A: Actor>(
        &self,
        path: ActorPath,
        options: SpawnOptions,
        protocol: Arc<Protocol<A>>,
        factory: impl Fn() -> A + Send + 'static,
    ) -> Result<LocalRef<A>, SpawnError> {
        let executor = self.executor(options.thread);
        let mailbox = {
            let mut directory = self.inner.write_directory();
            if self.is_closing() {
                return Err(SpawnError::ShuttingDown(path));
            }
            if directory.find(&path).is_some() {
                return Err(SpawnError::AlreadyLive(path));
            }
            if directory.len() >= ACTORS_MAX {
                return Err(SpawnError::TooMany(path));
            }
            let id = next_actor_id();
            let coarse_clock = self.inner.platform.coarse_clock();
            let metadata =
                ActorMetadata::new(path, A::KIND, id, &options, self.inner.epoch, coarse_clock);
            let mailbox = Arc::new(Mailbox::new(metadata, protocol));
            directory.add(mailbox.clone());
            mailbox
        };
        let system = self.clone();
        let actor_mailbox = mailbox.clone();
        let SpawnOptions { supervision, passivate_after, .. } = options;
        let lifetime = LifecyclePolicy { supervision, passivate_after };
        let heartbeat = executor.heartbeat().clone();
        let accepted = executor.run(Box::new(move || {
            cell::run(Core::new(actor_mailbox, system, factory, lifetime, heartbeat));
        }));
        if !accepted {
            let metadata = &mailbox.metadata;
            self.inner.write_directory().remove(&metadata.path, metadata.id);
            return Err(SpawnError::ShuttingDown(metadata.path.clone()));
        }
        Ok(LocalRef::new(mailbox))
    }

    /// Whether a local actor exists at `path`.
    #[must_use]
    pub fn is_live(&self, path: &ActorPath) -> bool {
        self.inner.read_directory().find(path).is_some()
    }

    /// Stops the actor at `path` after its current turn, and then its children. Queued asks fail
    /// with `NotStarted`. Returns `false` if there is no such actor.
    pub fn stop(&self, path: impl Borrow<ActorPath>) -> bool {
        let actor = self.inner.read_directory().find(path.borrow());
        actor.is_some_and(|actor| actor.signal_stop("it was told to stop".into()))
    }

    /// Makes the actor at `path` fail after its current turn, as if it had panicked. Its
    /// [`crate::Supervision`] decides whether it is restarted. Returns `false` if there is no such
    /// actor.
    pub fn kill(&self, path: impl Borrow<ActorPath>) -> bool {
        let actor = self.inner.read_directory().find(path.borrow());
        actor.is_some_and(|actor| actor.signal_kill())
    }

    /// Like [`System::stop`], but waits until the actor is gone. Returns `false` on timeout.
    pub async fn stop_and_wait(
        &self,
        path: impl Borrow<ActorPath>,
        deadline: impl Into<Deadline>,
    ) -> bool {
        let path = path.borrow();
        let deadline = deadline.into().instant();
        let Some(actor) = self.inner.read_directory().find(path) else { return true };
        actor.signal_stop("it was told to stop".into());
        let id = actor.metadata().id;
        drop(actor);
        tokio::time::timeout_at(deadline, self.wait_for_exit(path, id)).await.is_ok()
    }

    /// Waits until the actor with this id has been removed from the directory.
    async fn wait_for_exit(&self, path: &ActorPath, id: u64) {
        loop {
            let mut changed = std::pin::pin!(self.inner.ended.notified());
            // Register before checking, so that a removal in between is not missed.
            changed.as_mut().enable();
            let actor = self.inner.read_directory().find(path);
            if actor.is_none_or(|actor| actor.metadata().id != id) {
                return;
            }
            changed.await;
        }
    }

    /// Stops all actors one by one in reverse spawn order, then closes the link, all within
    /// `grace`. Returns `false` if an actor has not stopped in time.
    pub async fn shutdown(&self, grace: Duration) -> bool {
        let deadline = Deadline::from(grace).instant();
        let mut actors: Vec<_> = {
            // `spawn` takes the same lock, so no actor is added after this list is made.
            let directory = self.inner.write_directory();
            self.inner.closing.store(true, Ordering::Release);
            directory.all().cloned().collect()
        };
        actors.sort_by_key(|actor| std::cmp::Reverse(actor.metadata().id));
        let mut all_stopped = true;
        for actor in actors {
            actor.signal_stop("the system is shutting down".into());
            let metadata = actor.metadata();
            let ended = self.wait_for_exit(&metadata.path, metadata.id);
            all_stopped &= tokio::time::timeout_at(deadline, ended).await.is_ok();
        }
        let link = self.inner.link.write().take();
        if let Some(link) = link {
            let remaining = deadline.saturating_duration_since(self.inner.platform.clock().now());
            link.close(remaining).await;
        }
        self.release_resources();
        all_stopped
    }

    /// Drops the link, router, activators and actors. They may hold references to the system, and
    /// these cycles would otherwise leak. Call it for a system that ended without
    /// [`System::shutdown`], such as a crashed simulated node. Later messages are not delivered.
    pub fn release_resources(&self) {
        let inner = &self.inner;
        inner.closing.store(true, Ordering::Release);
        // Drop the values after releasing the locks, because destructors may use the system.
        let link = inner.link.write().take();
        let router = inner.router.write().take();
        let activators = std::mem::take(&mut *inner.activators.write());
        let directory = std::mem::take(&mut *inner.write_directory());
        drop((link, router, activators, directory));
    }

    /// Whether [`System::shutdown`] has begun.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.inner.closing.load(Ordering::Acquire)
    }

    fn executor(&self, thread: Thread) -> &Executor {
        let platform = &self.inner.platform;
        match thread {
            Thread::Control => platform.control(),
            Thread::Network => platform.network(),
            Thread::Worker(n) => platform.worker(n),
            Thread::Any => platform.worker(self.inner.next_worker.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// Returns the protocol of `A`, which all actors of that type share.
    fn protocol_of<A: Actor>(&self) -> Arc<Protocol<A>> {
        let mut protocols = self.inner.protocols.lock();
        let protocol =
            protocols.entry(TypeId::of::<A>()).or_insert_with(|| Arc::new(A::protocol())).clone();
        drop(protocols);
        protocol.downcast().expect("the entry is kept under its own type id")
    }

    fn publish(&self, event: SystemEvent) {
        self.inner.publish(event);
    }

    pub(crate) fn report_actor_failure(
        &self,
        metadata: &ActorMetadata,
        during: &'static str,
        text: &str,
    ) {
        tracing::error!(path = metadata.path.as_str(), during, text, "an actor failed");
        metadata.flight.record_failure(Failure { during, at: self.inner.platform.clock().now() });
        let path = metadata.path.clone();
        self.publish(SystemEvent::Failed { path, during, text: text.to_owned() });
    }

    pub(crate) fn report_actor_restart(&self, metadata: &ActorMetadata) {
        let restarts = metadata.flight.n_restarts();
        tracing::info!(path = metadata.path.as_str(), restarts, "an actor was restarted");
        self.publish(SystemEvent::Restarted { path: metadata.path.clone(), restarts });
        self.notify_watchers(&metadata.path, &ActorEvent::Restarted);
    }

    /// Closes the mailbox of an idle actor and unregisters it under one lock, so that a sender that
    /// finds the mailbox closed then finds the path free. Returns `false` if it was not empty.
    pub(crate) fn passivate(&self, actor: &dyn AnyActor) -> bool {
        let mut directory = self.inner.write_directory();
        let closed = actor.close_if_empty("passivated");
        if closed {
            directory.remove(&actor.metadata().path, actor.metadata().id);
        }
        closed
    }

    /// Unregisters an actor that has ended, stops its children and notifies watchers and parent.
    pub(crate) fn handle_actor_exit(
        &self,
        metadata: &ActorMetadata,
        exit_reason: ExitReason,
        escalation: Escalation,
    ) {
        self.inner.write_directory().remove(&metadata.path, metadata.id);
        let children = self.inner.read_directory().children(&metadata.path);
        for child in children.iter().rev() {
            child.signal_stop(format!("its parent {} ended", metadata.path));
        }
        match exit_reason {
            ExitReason::GaveUp { text } => self.escalate(metadata, text, escalation),
            ExitReason::Stopped(reason) => {
                tracing::debug!(path = metadata.path.as_str(), reason, "an actor stopped");
                self.notify_watchers(&metadata.path, &ActorEvent::Stopped { reason });
            }
            // Watchers are not notified, because a passivated virtual actor logically still exists.
            ExitReason::Passivated => tracing::trace!(path = metadata.path.as_str(), "passivated"),
        }
        self.inner.ended.notify_waiters();
    }

    fn escalate(&self, metadata: &ActorMetadata, text: String, escalation: Escalation) {
        let parent = match escalation {
            Escalation::Report => None,
            Escalation::Parent => metadata.parent.clone(),
        };
        let parent = parent.filter(|parent| {
            let actor = self.inner.read_directory().find(parent);
            actor.is_some_and(|actor| {
                actor.signal_failure(format!("{} gave up: {text}", metadata.path))
            })
        });
        tracing::error!(path = metadata.path.as_str(), text, "an actor failed too often");
        let path = metadata.path.clone();
        let event_text = text.clone();
        self.publish(SystemEvent::Escalated { path, parent, text: event_text });
        self.notify_watchers(&metadata.path, &ActorEvent::Escalated { text });
    }

    pub(super) fn publish_rejection(&self, event: SystemEvent) {
        self.publish(event);
    }
}
