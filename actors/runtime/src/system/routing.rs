//! Routing: resolves an actor path to a local actor or to another node.

use std::sync::Arc;

use gantry_link::{Link, Peer};
use gantry_wire::{ActorPath, NodeId, NotDelivered, Role};
use tokio::sync::Notify;

use super::{AnyActor, System};

/// Where an actor is, according to the router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// On this node.
    Here,
    /// On the given node.
    Node(NodeId),
    /// Currently unknown, for the given reason (such as no leader, or no such entity).
    Unknown(String),
}

/// Maps actor paths to nodes. It is called for each send to a path that is not live locally, so it
/// must answer from memory.
pub trait Router: Send + Sync + 'static {
    /// Locates `path` for a message from the peer `from`, or from this node if `from` is `None`. A
    /// node that knows only its own actors forwards requests from clients. It handles messages from
    /// other nodes itself, because those nodes have already routed them.
    fn locate(&self, path: &ActorPath, from: Option<&Peer>) -> Location;

    /// Returns a reason if the local actor at `path` must not receive messages from `from`, for
    /// example because it is stale and does not know that yet. Called for every message from a
    /// peer to a live actor, but never for local messages.
    fn rejection_reason(&self, path: &ActorPath, from: &Peer) -> Option<String> {
        let _ = (path, from);
        None
    }

    /// Whether messages from `from` go to another node although an actor still lives at `path`.
    fn has_moved(&self, _path: &ActorPath, _from: &Peer) -> bool {
        false
    }

    /// Returns the current role of `from` for the actor at `path`. A certificate has the role at
    /// the time it was issued. The router can reflect a later demotion, but must never grant more.
    fn current_role(&self, path: &ActorPath, from: &Peer) -> Role {
        let _ = path;
        from.role
    }

    /// Names the nodes that may forward an administrator's commands, for an error message.
    fn admin_entry_nodes(&self) -> String {
        "others".to_owned()
    }

    /// Returns a `Notify` that fires whenever an actor may have moved. Pending forwarded asks are
    /// then checked again: if the receiver is now on another node, the ask fails with `Unknown`
    /// immediately. With `None`, the asker waits until the old node times out.
    ///
    /// `Notify` wakes its waiters in FIFO order. A tokio watch channel does not, which would make
    /// simulations nondeterministic.
    fn move_notifier(&self) -> Option<Arc<Notify>> {
        None
    }
}

pub(super) type Activator =
    Arc<dyn Fn(&System, &ActorPath) -> Result<(), NotDelivered> + Send + Sync>;

/// Where a message goes.
pub(crate) enum Destination {
    Local(Arc<dyn AnyActor>),
    Node(NodeId),
}

impl System {
    /// Sets the router. Without one, every path is local.
    pub fn set_router(&self, router: Arc<dyn Router>) {
        *self.inner.router.write() = Some(router);
    }

    /// Returns the current role of a peer for the actor at `path`.
    pub(super) fn current_role(&self, path: &ActorPath, from: &Peer) -> Role {
        self.router().map_or(from.role, |router| router.current_role(path, from))
    }

    /// Describes the sender of a forbidden message, for the error message.
    pub(super) fn describe_sender(&self, from: &Peer, role: Role, origin: Option<Role>) -> String {
        match self.router().filter(|_| (from.role, origin) == (Role::Node, Some(Role::Admin))) {
            Some(router) => format!(
                "{} on a node that is not a master candidate (use {})",
                Role::Admin,
                router.admin_entry_nodes()
            ),
            None => role.to_string(),
        }
    }

    fn router(&self) -> Option<Arc<dyn Router>> {
        self.inner.router.read().clone()
    }

    /// Makes the actors of `kind` (the first path segment) virtual. If a message arrives for one
    /// that belongs on this node but is not live, `activate` spawns it or returns an error.
    pub fn set_activator(
        &self,
        kind: &'static str,
        activate: impl Fn(&Self, &ActorPath) -> Result<(), NotDelivered> + Send + Sync + 'static,
    ) {
        let mut activators = self.inner.activators.write();
        activators.insert(kind, Arc::new(activate));
    }

    /// Returns the link if one is attached.
    #[must_use]
    pub fn link(&self) -> Option<Arc<dyn Link>> {
        self.inner.link.read().clone()
    }

    /// Returns the link, or `Unreachable` if none is attached.
    pub(crate) fn require_link(&self) -> Result<Arc<dyn Link>, NotDelivered> {
        self.link().ok_or_else(|| NotDelivered::Unreachable {
            node: "any".into(),
            reason: "this system has no link".into(),
        })
    }

    /// Resolves `path`, activating the actor if necessary. A live local actor is preferred even if
    /// the router already knows that it is moving, because its last messages must reach it.
    pub(crate) fn resolve(
        &self,
        path: &ActorPath,
        from: Option<&Peer>,
    ) -> Result<Destination, NotDelivered> {
        self.resolve_with(path, from, |path| self.activate(path))
    }

    /// Resolves `path` without activating an actor.
    pub(super) fn resolve_live(&self, path: &ActorPath) -> Result<Destination, NotDelivered> {
        self.resolve_with(path, None, |path| Err(NotDelivered::NoSuchActor(path.to_string())))
    }

    /// Resolves `path`, and calls `absent` if the actor belongs on this node but is not live.
    fn resolve_with(
        &self,
        path: &ActorPath,
        from: Option<&Peer>,
        absent: impl FnOnce(&ActorPath) -> Result<Arc<dyn AnyActor>, NotDelivered>,
    ) -> Result<Destination, NotDelivered> {
        let unreachable =
            |reason| Err(NotDelivered::Unreachable { node: format!("home of {path}"), reason });
        let actor = self.inner.read_directory().find(path).filter(|actor| !actor.is_closed());
        if let (Some(actor), None) = (&actor, from) {
            return Ok(Destination::Local(actor.clone()));
        }
        let router = self.router();
        let has_moved =
            || router.as_ref().zip(from).is_some_and(|(router, from)| router.has_moved(path, from));
        if let Some(actor) = actor.filter(|_| !has_moved()) {
            let rejection =
                router.zip(from).and_then(|(router, from)| router.rejection_reason(path, from));
            return match rejection {
                Some(reason) => unreachable(reason),
                None => Ok(Destination::Local(actor)),
            };
        }
        match router.map_or(Location::Here, |router| router.locate(path, from)) {
            Location::Node(node) if node != self.node() => Ok(Destination::Node(node)),
            Location::Here | Location::Node(_) => absent(path).map(Destination::Local),
            Location::Unknown(reason) => unreachable(reason),
        }
    }

    /// Completes when `path` is known to have moved away from `node`. An unknown location does not
    /// count as a move. Never completes if the router does not report moves.
    pub(super) async fn wait_for_move(&self, node: NodeId, path: ActorPath, from: Option<Peer>) {
        let router = self.router();
        let moves = router.as_ref().and_then(|router| router.move_notifier());
        let (Some(router), Some(moves)) = (router, moves) else {
            return std::future::pending().await;
        };
        loop {
            // Register before checking, so that a move in between is not missed.
            let mut moved = std::pin::pin!(moves.notified());
            moved.as_mut().enable();
            match router.locate(&path, from.as_ref()) {
                Location::Node(current) if current == node => {}
                Location::Unknown(_) => {}
                Location::Node(_) | Location::Here => return,
            }
            moved.await;
        }
    }

    /// Returns the local actor at `path`, activating it if its kind is virtual.
    pub(crate) fn find_or_activate(
        &self,
        path: &ActorPath,
    ) -> Result<Arc<dyn AnyActor>, NotDelivered> {
        let actor = self.inner.read_directory().find(path);
        match actor.filter(|actor| !actor.is_closed()) {
            Some(actor) => Ok(actor),
            None => self.activate(path),
        }
    }

    fn activate(&self, path: &ActorPath) -> Result<Arc<dyn AnyActor>, NotDelivered> {
        let no_such_actor = || NotDelivered::NoSuchActor(path.to_string());
        if self.is_closing() {
            return Err(NotDelivered::Stopped(format!("{path}: the system is shutting down")));
        }
        let activators = self.inner.activators.read();
        let activate = activators.get(path.kind()).cloned();
        drop(activators);
        let error = match activate {
            None => no_such_actor(),
            Some(activate) => match activate(self, path) {
                Ok(()) => no_such_actor(),
                Err(error) => error,
            },
        };
        // Check even if the activator failed: another sender may have activated the actor.
        self.inner.read_directory().find(path).ok_or(error)
    }
}
