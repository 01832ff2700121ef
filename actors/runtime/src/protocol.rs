//! The table of messages that an actor accepts, by wire name.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_link::Responder;
use gantry_wire::{Access, ErrorChain, Message, NotDelivered};

use crate::actor::{Actor, Handler};
use crate::cell::MessageEntry;
use crate::delivery::Headers;
use crate::mailbox::{EnqueueError, Mailbox};
use crate::names::{NameId, intern};
use crate::platform::NodeRunState;
use crate::reference::Port;
use crate::reply::{RemoteTarget, Reply};

/// The message types that an actor accepts through path refs and from other nodes.
pub struct Protocol<A: Actor> {
    entries: BTreeMap<&'static str, MessageHandlers<A>>,
}

/// The reply channel of a remote ask. It stays here until a mailbox has accepted the message.
pub(crate) struct RemoteAsker {
    pub(crate) answer: Option<Responder>,
    pub(crate) run_state: Option<Arc<NodeRunState>>,
}

/// Why an encoded message could not be queued.
pub(crate) enum DeliveryError {
    Enqueue(EnqueueError),
    Other(NotDelivered),
}

/// Decodes a message and queues it.
type TellFn<A> = fn(&Mailbox<A>, &[u8], Headers, NameId) -> Result<(), DeliveryError>;

/// Decodes a message and queues it with a reply channel.
type AskFn<A> =
    fn(&Mailbox<A>, &[u8], Headers, NameId, &mut RemoteAsker) -> Result<(), DeliveryError>;

struct MessageHandlers<A: Actor> {
    access: Access,
    name: NameId,
    tell: TellFn<A>,
    ask: AskFn<A>,
    port: fn(Arc<Mailbox<A>>) -> Box<dyn Any>,
}

impl<A: Actor> Default for Protocol<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A: Actor> Protocol<A> {
    /// Creates a protocol without messages.
    #[must_use]
    pub fn new() -> Self {
        Self { entries: BTreeMap::new() }
    }

    /// Adds the message type `M`.
    ///
    /// # Panics
    /// If another message of this protocol has the same wire name, which is a programming error.
    #[must_use]
    pub fn on<M: Message>(mut self) -> Self
    where
        A: Handler<M>,
    {
        let entry = MessageHandlers {
            access: M::ACCESS,
            name: intern(M::WIRE_NAME),
            tell: tell_encoded::<A, M>,
            ask: ask_encoded::<A, M>,
            port: erased_port::<A, M>,
        };
        let previous = self.entries.insert(M::WIRE_NAME, entry);
        assert!(previous.is_none(), "{} accepts {} twice", A::KIND, M::WIRE_NAME);
        self
    }

    /// Returns the wire names in sorted order.
    pub fn messages(&self) -> impl Iterator<Item = &'static str> {
        self.entries.keys().copied()
    }

    pub(crate) fn access(&self, message: &str) -> Option<Access> {
        self.entries.get(message).map(|entry| entry.access)
    }

    /// Delivers an encoded tell.
    pub(crate) fn tell(
        mailbox: &Mailbox<A>,
        message: &str,
        body: &[u8],
        headers: Headers,
    ) -> Result<(), DeliveryError> {
        let entry = mailbox.handlers(message)?;
        (entry.tell)(mailbox, body, headers, entry.name)
    }

    /// Delivers an encoded ask.
    pub(crate) fn ask(
        mailbox: &Mailbox<A>,
        message: &str,
        body: &[u8],
        headers: Headers,
        asker: &mut RemoteAsker,
    ) -> Result<(), DeliveryError> {
        let entry = mailbox.handlers(message)?;
        (entry.ask)(mailbox, body, headers, entry.name, asker)
    }

    /// Returns a type-erased `Arc<dyn Port<M>>` for the message type with the wire name `message`.
    pub(crate) fn port(mailbox: Arc<Mailbox<A>>, message: &str) -> Option<Box<dyn Any>> {
        let port = mailbox.protocol.entries.get(message)?.port;
        Some(port(mailbox))
    }
}

impl<A: Actor> Mailbox<A> {
    fn handlers(&self, message: &str) -> Result<&MessageHandlers<A>, DeliveryError> {
        let unknown = || self.not_understood_error(message, "not in its protocol".into());
        self.protocol.entries.get(message).ok_or_else(unknown)
    }

    fn not_understood_error(&self, message: &str, reason: String) -> DeliveryError {
        DeliveryError::Other(NotDelivered::NotUnderstood {
            path: self.metadata.path.to_string(),
            message: message.to_owned(),
            reason,
        })
    }

    fn decode<M: Message>(&self, body: &[u8]) -> Result<M, DeliveryError> {
        M::from_wire(body).map_err(|error| {
            self.not_understood_error(M::WIRE_NAME, ErrorChain(&error).to_string())
        })
    }
}

fn erased_port<A: Handler<M>, M: Message>(mailbox: Arc<Mailbox<A>>) -> Box<dyn Any> {
    let port: Arc<dyn Port<M>> = mailbox;
    Box::new(port)
}

fn tell_encoded<A: Handler<M>, M: Message>(
    mailbox: &Mailbox<A>,
    body: &[u8],
    headers: Headers,
    name: NameId,
) -> Result<(), DeliveryError> {
    let message: M = mailbox.decode(body)?;
    let entry = Box::new(MessageEntry { message, reply: Reply::sink(), headers, name });
    mailbox.push(entry).map_err(|(error, _)| DeliveryError::Enqueue(error))
}

fn ask_encoded<A: Handler<M>, M: Message>(
    mailbox: &Mailbox<A>,
    body: &[u8],
    headers: Headers,
    name: NameId,
    asker: &mut RemoteAsker,
) -> Result<(), DeliveryError> {
    let message: M = mailbox.decode(body)?;
    let Some(answer) = asker.answer.take() else { return Ok(()) };
    let run_state = asker.run_state.clone();
    let reply = Reply::remote(RemoteTarget { answer, encode: M::reply_to_wire, run_state });
    let entry = Box::new(MessageEntry { message, reply, headers, name });
    mailbox.push(entry).map_err(|(error, entry)| {
        asker.answer = entry.reply.into_responder();
        DeliveryError::Enqueue(error)
    })
}
