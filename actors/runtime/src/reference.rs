//! Actor references: [`LocalRef`] for an actor in this process, [`ActorRef`] for one on any node.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_wire::{
    ActorPath, AskError, CodecError, Envelope, ErrorChain, Message, NodeId, NotDelivered,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::actor::{Actor, Handler};
use crate::cell::{ClosureEntry, MessageEntry};
use crate::context::Context;
use crate::delivery::{AskOptions, Headers, TELL_DEADLINE, instant_after};
use crate::mailbox::{ActorMetadata, EnqueueError, Mailbox};
use crate::names::{NameId, intern};
use crate::reply::{Ask, Reply, Slot};
use crate::system::{Destination, System};

/// A mailbox that accepts messages of type `M`, with the actor's type erased.
pub(crate) trait Port<M: Message>: Send + Sync {
    /// Queues the entry, or returns it with the reason for the rejection.
    fn post(&self, entry: Box<MessageEntry<M>>) -> Result<(), RejectedEntry<M>>;

    /// Returns the metadata of the receiving actor.
    fn metadata(&self) -> &ActorMetadata;
}

/// A rejected entry with the reason.
pub(crate) type RejectedEntry<M> = (EnqueueError, Box<MessageEntry<M>>);

impl<A: Handler<M>, M: Message> Port<M> for Mailbox<A> {
    fn post(&self, entry: Box<MessageEntry<M>>) -> Result<(), RejectedEntry<M>> {
        self.push(entry)
    }

    fn metadata(&self) -> &ActorMetadata {
        &self.metadata
    }
}

/// A ref to an actor of known type in this process. It stays valid across restarts. Once the actor
/// has stopped permanently, sends fail with `NotDelivered::Stopped`.
pub struct LocalRef<A: Actor> {
    mailbox: Arc<Mailbox<A>>,
}

impl<A: Actor> Clone for LocalRef<A> {
    fn clone(&self) -> Self {
        Self { mailbox: self.mailbox.clone() }
    }
}

impl<A: Actor> std::fmt::Debug for LocalRef<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LocalRef").field(&self.path().as_str()).finish()
    }
}

impl<A: Actor> LocalRef<A> {
    pub(crate) fn new(mailbox: Arc<Mailbox<A>>) -> Self {
        Self { mailbox }
    }

    /// Returns the path of the actor.
    #[must_use]
    pub fn path(&self) -> &ActorPath {
        &self.mailbox.metadata.path
    }

    /// Queues a closure that runs as one turn of the actor.
    ///
    /// # Errors
    /// [`NotDelivered::MailboxFull`], [`NotDelivered::TooLarge`] or [`NotDelivered::Stopped`]. The
    /// closure is dropped without being run.
    pub fn act<F>(&self, closure: F) -> Result<(), NotDelivered>
    where
        F: FnOnce(&mut A, &mut Context<A>) + Send + 'static,
    {
        let entry = Box::new(ClosureEntry(closure));
        self.mailbox.push(entry).map_err(|(error, _)| error.into_not_delivered(self.path()))
    }

    /// Returns a ref for messages of type `M`. It is bound to this actor and does not follow the
    /// path to another actor or node.
    #[must_use]
    pub fn to<M: Message>(&self) -> ActorRef<M>
    where
        A: Handler<M>,
    {
        ActorRef { name: intern(M::WIRE_NAME), target: Target::Pinned(self.mailbox.clone()) }
    }
}

/// A ref for sending messages of type `M` to a local or remote actor.
pub struct ActorRef<M: Message> {
    name: NameId,
    target: Target<M>,
}

enum Target<M: Message> {
    /// One actor in this process.
    Pinned(Arc<dyn Port<M>>),
    /// The actor that is currently at the path, resolved at each send.
    Path(Arc<PathTarget<M>>),
    /// The path on a given node.
    Node(Arc<NodeTarget>),
}

struct PathTarget<M: Message> {
    system: System,
    path: ActorPath,
    /// The local actor that was last resolved. It is tried first until it stops.
    cached: Mutex<Option<Arc<dyn Port<M>>>>,
}

struct NodeTarget {
    system: System,
    path: ActorPath,
    node: NodeId,
}

impl<M: Message> Clone for Target<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Pinned(port) => Self::Pinned(port.clone()),
            Self::Path(target) => Self::Path(target.clone()),
            Self::Node(target) => Self::Node(target.clone()),
        }
    }
}

impl<M: Message> Clone for ActorRef<M> {
    fn clone(&self) -> Self {
        Self { name: self.name, target: self.target.clone() }
    }
}

impl<M: Message> std::fmt::Debug for ActorRef<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ActorRef")
            .field("message", &M::WIRE_NAME)
            .field("path", &self.path().as_str())
            .finish()
    }
}

/// The resolved destination of a send.
enum Route<M: Message> {
    Local(Arc<dyn Port<M>>),
    Node(NodeId),
}

impl<M: Message> ActorRef<M> {
    pub(crate) fn for_path(system: System, path: ActorPath) -> Self {
        let target = PathTarget { system, path, cached: Mutex::new(None) };
        Self { name: intern(M::WIRE_NAME), target: Target::Path(Arc::new(target)) }
    }

    pub(crate) fn for_node(system: System, node: NodeId, path: ActorPath) -> Self {
        let target = NodeTarget { system, path, node };
        Self { name: intern(M::WIRE_NAME), target: Target::Node(Arc::new(target)) }
    }

    /// Returns the path of the receiver.
    #[must_use]
    pub fn path(&self) -> &ActorPath {
        match &self.target {
            Target::Pinned(port) => &port.metadata().path,
            Target::Path(target) => &target.path,
            Target::Node(target) => &target.path,
        }
    }

    /// Sends a message without waiting for a reply. `Ok` means that a local mailbox or the send
    /// queue to the other node has accepted it.
    ///
    /// # Errors
    /// A [`NotDelivered`] variant such as `MailboxFull`, `Stopped`, `NoSuchActor` or `Unreachable`.
    /// The message has then had no effect.
    pub fn tell(&self, message: M) -> Result<(), NotDelivered> {
        if let Target::Pinned(port) = &self.target {
            let entry = self.new_entry(message, Reply::sink(), Headers::PLAIN);
            return port
                .post(entry)
                .map_err(|(error, _)| error.into_not_delivered(&port.metadata().path));
        }
        self.tell_with(message, &AskOptions::within(TELL_DEADLINE))
    }

    /// Like [`ActorRef::tell`], with metadata. The message is dropped if it has not started within
    /// `options.timeout`.
    ///
    /// # Errors
    /// The same as for [`ActorRef::tell`].
    pub fn tell_with(&self, message: M, options: &AskOptions) -> Result<(), NotDelivered> {
        if let Some(target) = self.remote_target() {
            let envelope = build_envelope(&target.path, &message, options)?;
            return target.system.require_link()?.tell(target.node, envelope);
        }
        let deadline = self.deadline(options.timeout);
        let entry = self.new_entry(message, Reply::sink(), Headers::local(options, deadline));
        match self.send(entry, options)? {
            SendOutcome::Queued => Ok(()),
            SendOutcome::Remote { node, system, message } => {
                let envelope = build_envelope(self.path(), &message, options)?;
                system.require_link()?.tell(node, envelope)
            }
        }
    }

    /// Sends a message and returns a future that waits up to `timeout` for the reply. The message
    /// is sent before this returns, so messages are ordered by call, not by first poll.
    pub fn ask(&self, message: M, timeout: Duration) -> Ask<M::Reply> {
        self.ask_with(message, AskOptions::within(timeout))
    }

    /// Like [`ActorRef::ask`], with metadata.
    pub fn ask_with(&self, message: M, options: AskOptions) -> Ask<M::Reply> {
        if let Some(NodeTarget { system, path, node }) = self.remote_target() {
            return ask_remote(system, *node, path, &message, &options).unwrap_or_else(Ask::failed);
        }
        let deadline = self.deadline(options.timeout);
        let slot = Slot::new();
        let headers = Headers::local(&options, deadline);
        let entry = self.new_entry(message, Reply::local(slot.clone()), headers);
        match self.send(entry, &options) {
            Ok(SendOutcome::Queued) => Ask::local(slot, deadline),
            Ok(SendOutcome::Remote { node, system, message }) => {
                ask_remote(&system, node, self.path(), &message, &options)
                    .unwrap_or_else(Ask::failed)
            }
            Err(error) => Ask::failed(error),
        }
    }

    /// Whether the ref is bound to one actor instead of a path.
    pub(crate) fn is_pinned(&self) -> bool {
        matches!(self.target, Target::Pinned(_))
    }

    /// Returns the deadline for a timeout that starts now.
    fn deadline(&self, timeout: Duration) -> Instant {
        let clock = match &self.target {
            Target::Pinned(port) => port.metadata().coarse_clock,
            Target::Path(target) => target.system.platform().coarse_clock(),
            Target::Node(target) => target.system.platform().coarse_clock(),
        };
        instant_after(clock.start_of_wait(timeout), timeout)
    }

    /// Returns the target if the ref names another node, in which case no mailbox entry is needed.
    fn remote_target(&self) -> Option<&NodeTarget> {
        match &self.target {
            Target::Node(target) if target.node != target.system.node() => Some(target),
            Target::Node(_) | Target::Path(_) | Target::Pinned(_) => None,
        }
    }

    fn new_entry(
        &self,
        message: M,
        reply: Reply<M::Reply>,
        headers: Headers,
    ) -> Box<MessageEntry<M>> {
        Box::new(MessageEntry { message, reply, headers, name: self.name })
    }

    /// Queues the entry locally, or returns the message with the node that it must be sent to.
    fn send(
        &self,
        entry: Box<MessageEntry<M>>,
        options: &AskOptions,
    ) -> Result<SendOutcome<M>, NotDelivered> {
        match &self.target {
            Target::Pinned(port) => {
                post(port, entry, options)
                    .map_err(|(error, _)| error.into_not_delivered(self.path()))?;
                Ok(SendOutcome::Queued)
            }
            Target::Path(target) => target.send(entry, options),
            // This is the local node, because callers have already checked `remote_target`.
            Target::Node(target) => {
                PathTarget::send_local(&target.system, &target.path, entry, options)
            }
        }
    }
}

enum SendOutcome<M> {
    Queued,
    Remote { node: NodeId, system: System, message: M },
}

impl<M: Message> SendOutcome<M> {
    fn remote(node: NodeId, system: &System, entry: MessageEntry<M>) -> Self {
        Self::Remote { node, system: system.clone(), message: entry.message }
    }
}

impl<M: Message> PathTarget<M> {
    fn send(
        &self,
        mut entry: Box<MessageEntry<M>>,
        options: &AskOptions,
    ) -> Result<SendOutcome<M>, NotDelivered> {
        let cached = self.cached.lock().clone();
        if let Some(port) = cached {
            match post(&port, entry, options) {
                Ok(()) => return Ok(SendOutcome::Queued),
                Err((EnqueueError::Stopped(_), rejected)) => entry = rejected,
                Err((error, _)) => return Err(error.into_not_delivered(&self.path)),
            }
        }
        match route(&self.system, &self.path)? {
            Route::Node(node) => Ok(SendOutcome::remote(node, &self.system, *entry)),
            Route::Local(port) => {
                let posted = post(&port, entry, options);
                *self.cached.lock() = Some(port);
                posted.map_err(|(error, _)| error.into_not_delivered(&self.path))?;
                Ok(SendOutcome::Queued)
            }
        }
    }

    /// Sends to the local actor at `path`, ignoring the router.
    fn send_local(
        system: &System,
        path: &ActorPath,
        entry: Box<MessageEntry<M>>,
        options: &AskOptions,
    ) -> Result<SendOutcome<M>, NotDelivered> {
        let actor = system.find_or_activate(path)?;
        let port = downcast_port(actor.port(M::WIRE_NAME), path)?;
        post(&port, entry, options).map_err(|(error, _)| error.into_not_delivered(path))?;
        Ok(SendOutcome::Queued)
    }
}

fn route<M: Message>(system: &System, path: &ActorPath) -> Result<Route<M>, NotDelivered> {
    match system.resolve(path, None)? {
        Destination::Local(actor) => {
            Ok(Route::Local(downcast_port(actor.port(M::WIRE_NAME), path)?))
        }
        Destination::Node(node) => Ok(Route::Node(node)),
    }
}

/// Downcasts the type-erased port that the directory returns.
fn downcast_port<M: Message>(
    port: Option<Box<dyn Any>>,
    path: &ActorPath,
) -> Result<Arc<dyn Port<M>>, NotDelivered> {
    let not_understood = |reason: &str| NotDelivered::NotUnderstood {
        path: path.to_string(),
        message: M::WIRE_NAME.to_owned(),
        reason: reason.to_owned(),
    };
    let port = port.ok_or_else(|| not_understood("not in its protocol"))?;
    let port = port.downcast::<Arc<dyn Port<M>>>();
    port.map(|port| *port).map_err(|_| not_understood("another type has that wire name"))
}

fn post<M: Message>(
    port: &Arc<dyn Port<M>>,
    entry: Box<MessageEntry<M>>,
    options: &AskOptions,
) -> Result<(), RejectedEntry<M>> {
    if let Some(error) = port.metadata().find_incarnation_mismatch(options.incarnation) {
        return Err((error, entry));
    }
    port.post(entry)
}

fn ask_remote<M: Message>(
    system: &System,
    node: NodeId,
    path: &ActorPath,
    message: &M,
    options: &AskOptions,
) -> Result<Ask<M::Reply>, NotDelivered> {
    let envelope = build_envelope(path, message, options)?;
    let answer = system.require_link()?.ask(node, envelope);
    Ok(Ask::remote(answer, |body| {
        M::reply_from_wire(body).map_err(|error| {
            let reason = ErrorChain(&error).to_string();
            AskError::Unknown(format!("its answer was not understood: {reason}"))
        })
    }))
}

fn build_envelope<M: Message>(
    path: &ActorPath,
    message: &M,
    options: &AskOptions,
) -> Result<Envelope, NotDelivered> {
    wrap_in_envelope(path, M::WIRE_NAME, message.to_wire(), options)
}

fn wrap_in_envelope(
    path: &ActorPath,
    wire_name: &'static str,
    encoded: Result<Bytes, CodecError>,
    options: &AskOptions,
) -> Result<Envelope, NotDelivered> {
    let body = encoded.map_err(|error| match error {
        CodecError::TooLarge { bytes } => {
            NotDelivered::TooLarge { bytes, bytes_max: gantry_wire::FRAME_BYTES_MAX }
        }
        other => NotDelivered::NotUnderstood {
            path: path.to_string(),
            message: wire_name.to_owned(),
            reason: ErrorChain(&other).to_string(),
        },
    })?;
    Ok(Envelope {
        to: path.clone(),
        message: wire_name.into(),
        body,
        deadline_ms: deadline_ms(options.timeout),
        trace: options.trace,
        request: options.request,
        fence: options.fence,
        incarnation: options.incarnation,
        origin: None,
        hops: 0,
    })
}

/// Converts to milliseconds, rounding up so that a short timeout does not become zero.
fn deadline_ms(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}
