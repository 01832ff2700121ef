//! Types for messages between actors, on the same node or across nodes.
//!
//! This crate defines [`ActorPath`], the [`Message`] trait with its wire name and access class, the
//! [`Envelope`] that carries every message, the four [outcomes](AskError) of an ask, the codec
//! ([`encode`], [`decode`]) and [`ErrorChain`]. It is a separate crate because both `link` (which
//! carries envelopes) and `model` (which defines a cluster's messages) depend on it.
//!
//! It contains no I/O, no async code and nothing specific to virtualization.

#![warn(missing_docs)]

mod access;
mod codec;
mod envelope;
mod error_chain;
mod hex;
mod message;
mod name;
mod outcome;
mod path;
mod stored;

pub use access::{Access, LOCAL_GROUPS, Role};
#[doc(hidden)] // for `codec_compiled_here!` and `stored!`
pub use bytes::Bytes;
pub use codec::{
    CodecError, DEPTH_MAX, ELEMENTS_MAX, EMPTY_CONTAINERS_MAX, FRAME_BYTES_MAX, Mismatch, decode,
    encode, encode_bytes, encode_to,
};
pub use envelope::{
    BootId, Envelope, Fence, HOPS_MAX, IncarnationId, NodeId, RequestId, SpanId, TraceContext,
    TraceId,
};
pub use error_chain::ErrorChain;
pub use hex::hex;
pub use message::Message;
pub use name::{WIRE_NAME_BYTES_MAX, WireName};
pub use outcome::{AskError, NotDelivered};
pub use path::{ActorPath, PATH_BYTES_MAX, PathError};
pub use stored::Stored;
