//! The table of messages that an actor accepts, by wire name.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_link::Responder;
use gantry_wire::{Access, ErrorChain, Message, NotDelivered};

use crate::actor::{Actor, Handler};
use crate::cell::MessageLetter;
use crate::delivery::Terms;
use crate::mailbox::{Mailbox, Refusal};
use crate::names::{NameId, intern};
use crate::platform::NodeGate;
use crate::reference::Port;
use crate::reply::{RemoteWay, Reply};

/// The message types that an actor accepts through path refs and from other nodes.
pub struct Protocol<A: Actor> {
    entries: BTreeMap<&'static str, Entry<A>>,
}

/// The reply channel of a remote ask. It stays here until a mailbox has accepted the message.
pub(crate) struct Asker {
    pub(crate) answer: Option<Responder>,
    pub(crate) gate: Option<Arc<NodeGate>>,
}

/// Why an encoded message could not be queued.
pub(crate) enum Undelivered {
    Refused(Refusal),
    Because(NotDelivered),
}

/// Decodes a message and queues it.
type Tell<A> = fn(&Mailbox<A>, &[u8], Terms, NameId) -> Result<(), Undelivered>;

/// Decodes a message and queues it with a reply channel.
type AskOf<A> = fn(&Mailbox<A>, &[u8], Terms, NameId, &mut Asker) -> Result<(), Undelivered>;

struct Entry<A: Actor> {
    access: Access,
    name: NameId,
    tell: Tell<A>,
    ask: AskOf<A>,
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
        let entry = Entry {
            access: M::ACCESS,
            name: intern(M::WIRE_NAME),
            tell: tell_encoded::<A, M>,
            ask: ask_encoded::<A, M>,
            port: port_of::<A, M>,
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
        headers: Terms,
    ) -> Result<(), Undelivered> {
        let entry = mailbox.entry(message)?;
        (entry.tell)(mailbox, body, headers, entry.name)
    }

    /// Delivers an encoded ask.
    pub(crate) fn ask(
        mailbox: &Mailbox<A>,
        message: &str,
        body: &[u8],
        headers: Terms,
        asker: &mut Asker,
    ) -> Result<(), Undelivered> {
        let entry = mailbox.entry(message)?;
        (entry.ask)(mailbox, body, headers, entry.name, asker)
    }

    /// Returns a type-erased `Arc<dyn Port<M>>` for the message type with the wire name `message`.
    pub(crate) fn port(mailbox: Arc<Mailbox<A>>, message: &str) -> Option<Box<dyn Any>> {
        let port = mailbox.protocol.entries.get(message)?.port;
        Some(port(mailbox))
    }
}

impl<A: Actor> Mailbox<A> {
    fn entry(&self, message: &str) -> Result<&Entry<A>, Undelivered> {
        let unknown = || self.not_understood(message, "not in its protocol".into());
        self.protocol.entries.get(message).ok_or_else(unknown)
    }

    fn not_understood(&self, message: &str, reason: String) -> Undelivered {
        Undelivered::Because(NotDelivered::NotUnderstood {
            path: self.facts.path.to_string(),
            message: message.to_owned(),
            reason,
        })
    }

    fn decoded<M: Message>(&self, body: &[u8]) -> Result<M, Undelivered> {
        M::from_wire(body)
            .map_err(|error| self.not_understood(M::WIRE_NAME, ErrorChain(&error).to_string()))
    }
}

fn port_of<A: Handler<M>, M: Message>(mailbox: Arc<Mailbox<A>>) -> Box<dyn Any> {
    let port: Arc<dyn Port<M>> = mailbox;
    Box::new(port)
}

fn tell_encoded<A: Handler<M>, M: Message>(
    mailbox: &Mailbox<A>,
    body: &[u8],
    terms: Terms,
    name: NameId,
) -> Result<(), Undelivered> {
    let message: M = mailbox.decoded(body)?;
    let entry = Box::new(MessageLetter { message, reply: Reply::sink(), terms, name });
    mailbox.push(entry).map_err(|(error, _)| Undelivered::Refused(error))
}

fn ask_encoded<A: Handler<M>, M: Message>(
    mailbox: &Mailbox<A>,
    body: &[u8],
    terms: Terms,
    name: NameId,
    asker: &mut Asker,
) -> Result<(), Undelivered> {
    let message: M = mailbox.decoded(body)?;
    let Some(answer) = asker.answer.take() else { return Ok(()) };
    let gate = asker.gate.clone();
    let reply = Reply::remote(RemoteWay { answer, encode: M::reply_to_wire, gate });
    let entry = Box::new(MessageLetter { message, reply, terms, name });
    mailbox.push(entry).map_err(|(error, entry)| {
        asker.answer = entry.reply.into_answer();
        Undelivered::Refused(error)
    })
}
