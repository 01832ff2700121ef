//! The actor system of a node, which spawns, finds, watches and stops actors and routes messages.

mod background;
mod directory;
mod events;
mod inbound;
mod lifecycle;
mod routing;
mod watch;

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

pub(crate) use directory::{AnyActor, Directory};
pub use events::{ActorEvent, ActorInfo, EVENTS_KEPT, FlightLog, NodeCertainty, SystemEvent};
use gantry_link::{Link, PeerEvent};
use gantry_wire::{ActorPath, BootId, IncarnationId, Message, NodeId};
pub use lifecycle::{ACTORS_MAX, ExitReason, SpawnError};
use routing::Activator;
pub(crate) use routing::Destination;
pub use routing::{Location, Router};
use tokio::sync::{Notify, broadcast};
use tokio::time::Instant;
use watch::Watches;
pub use watch::{ActorWatch, WATCH_EVENTS_KEPT, WATCHES_MAX, WATCHES_PER_NODE_MAX};

use crate::mailbox::MailboxLimits;
use crate::platform::{Platform, StallListener};
use crate::reference::ActorRef;
use crate::supervision::Supervision;

/// The identity of a system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemConfig {
    /// The id of this node.
    pub node: NodeId,
    /// The id of this run of the node's daemon.
    pub boot: BootId,
}

/// The thread that an actor runs on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Thread {
    /// The control thread, for actors that answer network requests and never take long.
    Control,
    /// The thread of the link, for actors that must answer peers even while the control thread is
    /// busy. It is the control thread unless [`crate::RealConfig::has_network_thread`] is set.
    Network,
    /// The worker with this index, modulo the number of workers. Actors that exchange many messages
    /// should share a worker, because a thread hop costs more than a message.
    Worker(usize),
    /// The next worker in round-robin order.
    #[default]
    Any,
}

/// Options for [`System::spawn`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpawnOptions {
    /// The thread that the actor runs on.
    pub thread: Thread,
    /// The capacity of the mailbox.
    pub mailbox: MailboxLimits,
    /// The restart policy.
    pub supervision: Supervision,
    /// The path that failures escalate to and whose end stops this actor. No actor needs to exist
    /// at that path.
    pub parent: Option<ActorPath>,
    /// Stops the actor after this long without a message, future or timer. A message that arrives
    /// while the actor is stopping is handled by a new instance.
    pub passivate_after: Option<Duration>,
    /// For an entity that moves between nodes, the number of moves so far. Messages that expect a
    /// different incarnation are rejected.
    pub incarnation: Option<IncarnationId>,
}

/// The actors of one node and its connection to other nodes. Clones refer to the same system.
#[derive(Clone)]
pub struct System {
    inner: Arc<Inner>,
}

struct Inner {
    platform: Platform,
    config: SystemConfig,
    epoch: Instant,
    directory: RwLock<Directory>,
    protocols: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
    activators: RwLock<BTreeMap<&'static str, Activator>>,
    router: RwLock<Option<Arc<dyn Router>>>,
    link: RwLock<Option<Arc<dyn Link>>>,
    watches: Mutex<Watches>,
    events: broadcast::Sender<SystemEvent>,
    nodes: broadcast::Sender<PeerEvent>,
    /// Notified whenever an actor ends.
    ended: Notify,
    background: background::BackgroundTasks,
    closing: AtomicBool,
    next_worker: AtomicUsize,
}

impl std::fmt::Debug for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("System").field("config", &self.inner.config).finish_non_exhaustive()
    }
}

impl System {
    /// Creates a system without actors, router or link.
    #[must_use]
    pub fn new(platform: Platform, config: SystemConfig) -> Self {
        let epoch = platform.clock().now();
        let system = Self {
            inner: Arc::new(Inner {
                platform,
                config,
                epoch,
                directory: RwLock::default(),
                protocols: Mutex::default(),
                activators: RwLock::default(),
                router: RwLock::default(),
                link: RwLock::default(),
                watches: Mutex::default(),
                events: broadcast::Sender::new(EVENTS_KEPT),
                nodes: broadcast::Sender::new(EVENTS_KEPT),
                ended: Notify::new(),
                background: background::BackgroundTasks::default(),
                closing: AtomicBool::new(false),
                next_worker: AtomicUsize::new(0),
            }),
        };
        let listener: Arc<dyn StallListener> = system.inner.clone();
        system.inner.platform.add_stall_listener(Arc::downgrade(&listener));
        system
    }

    /// Returns the platform that the system runs on.
    #[must_use]
    pub fn platform(&self) -> &Platform {
        &self.inner.platform
    }

    /// Returns the id of this node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.config.node
    }

    /// Returns the id of this run of the node's daemon.
    #[must_use]
    pub fn boot(&self) -> BootId {
        self.inner.config.boot
    }

    /// Returns when the system was created. The times in a [`FlightLog`] are relative to it.
    #[must_use]
    pub fn started_at(&self) -> Instant {
        self.inner.epoch
    }

    /// Returns a ref that resolves `path` at each send: to a live local actor if there is one, or
    /// else through the router. A virtual actor that belongs on this node is activated on demand.
    ///
    /// Only messages in the receiver's [`crate::Protocol`] can be sent through this ref.
    #[must_use]
    pub fn actor_ref<M: Message>(&self, path: ActorPath) -> ActorRef<M> {
        ActorRef::for_path(self.clone(), path)
    }

    /// Returns a ref to `path` on `node`, ignoring the router.
    #[must_use]
    pub fn remote<M: Message>(&self, node: NodeId, path: ActorPath) -> ActorRef<M> {
        ActorRef::for_node(self.clone(), node, path)
    }

    /// Subscribes to failures, restarts, stalls, escalations and rejected messages.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<SystemEvent> {
        self.inner.events.subscribe()
    }

    /// Subscribes to node status changes, both from the link and from [`System::node_fenced`].
    #[must_use]
    pub fn watch_nodes(&self) -> broadcast::Receiver<PeerEvent> {
        self.inner.nodes.subscribe()
    }

    /// Runs short work on the control thread. The returned handle can abort it. A loop needs
    /// [`System::supervise`] or [`System::spawn_essential`], so that its panic is noticed.
    #[track_caller]
    pub fn spawn_task(
        &self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> crate::platform::TaskHandle {
        self.inner.platform.spawn(future)
    }

    /// Lists the local actors, sorted by path.
    #[must_use]
    pub fn actors(&self) -> Vec<ActorInfo> {
        let actors: Vec<_> = self.inner.read_directory().all().cloned().collect();
        let now = self.inner.platform.clock().now();
        actors.iter().map(|actor| actor_info(actor.as_ref(), now)).collect()
    }

    /// Returns the last turns of the actor at `path`, oldest first, or `None` if it does not exist.
    #[must_use]
    pub fn flight(&self, path: &ActorPath) -> Option<FlightLog> {
        let actor = self.inner.read_directory().find(path)?;
        Some(actor.metadata().flight.records())
    }
}

fn actor_info(actor: &dyn AnyActor, now: Instant) -> ActorInfo {
    let metadata = actor.metadata();
    let (mailbox_messages, mailbox_bytes) = actor.depth();
    let (stalls, last_stall) = metadata.flight.stalls();
    ActorInfo {
        path: metadata.path.clone(),
        kind: metadata.kind,
        parent: metadata.parent.clone(),
        thread: metadata.thread,
        mailbox_messages,
        mailbox_bytes,
        handled: metadata.flight.n_handled(),
        restarts: metadata.flight.n_restarts(),
        last_failure: metadata.flight.last_failure(),
        stalls,
        last_stall,
        is_down: metadata.is_down(),
        busy: metadata.flight.running_turn(now),
        tasks: metadata.flight.tasks(now),
        since_last_turn: metadata.flight.time_since_last_turn(now),
        slowest: metadata.flight.slowest_turns(),
    }
}
