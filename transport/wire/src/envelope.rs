//! The envelope of a message: its address, deadline and other metadata.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ActorPath, Role, WireName};

macro_rules! uuid_newtype {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct $name(pub Uuid);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

uuid_newtype! {
    /// Identifies a node to the transport; it is the id in the node's certificate. Commands get a
    /// temporary id of this type for their connection.
    NodeId
}
uuid_newtype! {
    /// Identifies one run of a daemon. A new boot id means that all actors of the previous run are
    /// gone.
    BootId
}
uuid_newtype! {
    /// An idempotency key: repeating a request with the same id returns the first answer.
    RequestId
}
uuid_newtype! {
    /// Identifies all work caused by one command.
    TraceId
}

impl RequestId {
    /// The number of trailing bytes that count the requests of one command.
    const NUMBER_BYTES: usize = 2;

    /// The base of the ids of a request with an idempotency key, from the hashes of the key and of
    /// the request. All ids with one key are neighbours, which [`Self::same_key`] relies on.
    #[must_use]
    pub fn base_for_key(key: &[u8; 32], request: &[u8; 32]) -> Uuid {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&key[..8]);
        bytes[8..].copy_from_slice(&request[..8]);
        uuid::Builder::from_custom_bytes(bytes).into_uuid()
    }

    /// The ids of all requests with the same idempotency key; `None` if this one has no key.
    #[must_use]
    pub fn same_key(self) -> Option<std::ops::RangeInclusive<Self>> {
        let (key, _) = self.0.as_u64_pair();
        let with_rest = |rest| Self(Uuid::from_u64_pair(key, rest));
        (self.0.get_version() == Some(uuid::Version::Custom))
            .then(|| with_rest(0)..=with_rest(u64::MAX))
    }

    /// The `number`-th request of a command whose ids begin with `base`.
    #[must_use]
    pub fn numbered(base: Uuid, number: u16) -> Self {
        let mut bytes = base.into_bytes();
        let start = bytes.len() - Self::NUMBER_BYTES;
        bytes[start..].copy_from_slice(&number.to_be_bytes());
        Self(Uuid::from_bytes(bytes))
    }
}

impl From<RequestId> for TraceId {
    /// The trace of the command that made a request. It derives from the request id, which is in
    /// the log, so a master that resumes the job after a crash also knows the trace.
    fn from(request: RequestId) -> Self {
        Self(RequestId::numbered(request.0, 0).0)
    }
}

/// One unit of work inside a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SpanId(pub u64);

/// Counts an entity's moves. A sender with an outdated number gets `NotDelivered::Moved`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IncarnationId(pub u64);

/// The position of a message in a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext {
    /// The trace of the whole command.
    pub trace: TraceId,
    /// The span that sent this message.
    pub parent: SpanId,
}

/// Fencing tokens. The transport only carries them; the receiver that performs the effect checks
/// them. The two tokens are independent and are never compared with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The sender's master term: the log index of its takeover entry.
    pub term: u64,
    /// The number of times that the sending job has been placed.
    pub attempt: u64,
}

/// Maximum number of times that a message may be forwarded. Two are needed (from the node that a
/// command talks to, to the master, to the entity's node), and a third allows for a change of
/// master. More would only prolong a routing loop.
pub const HOPS_MAX: u8 = 3;

/// An encoded message with its routing metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The receiver.
    pub to: ActorPath,
    /// [`crate::Message::WIRE_NAME`].
    pub message: WireName,
    /// The encoded message.
    pub body: Bytes,
    /// How long the sender will wait, in milliseconds from sending. The receiver drops a message
    /// whose deadline passes before its handler starts.
    pub deadline_ms: u32,
    /// The position in a trace, if the message is traced.
    pub trace: Option<TraceContext>,
    /// The idempotency key, if the sender may repeat the message.
    pub request: Option<RequestId>,
    /// The fencing tokens, if the message has side effects.
    pub fence: Option<Fence>,
    /// The incarnation of the receiver that the sender expects.
    pub incarnation: Option<IncarnationId>,
    /// The role of the original sender, set by a node that forwards the message. It is trusted only
    /// from peers that are nodes.
    pub origin: Option<Role>,
    /// How many nodes have forwarded the message; at most [`HOPS_MAX`].
    pub hops: u8,
}

impl Envelope {
    /// Creates an envelope without any optional metadata.
    #[must_use]
    pub fn new(to: ActorPath, message: WireName, body: Bytes, deadline_ms: u32) -> Self {
        Self {
            to,
            message,
            body,
            deadline_ms,
            trace: None,
            request: None,
            fence: None,
            incarnation: None,
            origin: None,
            hops: 0,
        }
    }

    /// The bytes that this envelope counts against queue limits: its body, strings and fixed part.
    #[must_use]
    pub fn cost_bytes(&self) -> usize {
        self.body.len() + self.message.len() + self.to.as_str().len() + size_of::<Self>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_of_one_command_differ_and_have_one_trace() {
        let base = Uuid::from_u128(0x1234_5678_9abc_def0_1234_5678_9abc_def0);
        let first = RequestId::numbered(base, 1);
        let second = RequestId::numbered(base, 2);
        assert_ne!(first, second);
        assert_eq!(TraceId::from(first), TraceId::from(second));
        let unrelated = RequestId::numbered(Uuid::from_u128(7 << 64), 1);
        assert_ne!(TraceId::from(first), TraceId::from(unrelated));
    }
}
