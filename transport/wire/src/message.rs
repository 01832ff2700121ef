//! The trait that makes a type a message.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Access, CodecError};

/// A message type with a wire name, an access class and a reply type.
///
/// The receiver sends the reply after *handling* the message, so application errors belong in the
/// reply (`type Reply = Result<JobId, Fault>`). Delivery failures and unknown outcomes are reported
/// as an [`crate::AskError`] instead.
///
/// # Examples
///
/// ```
/// use gantry_wire::{Access, Message};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Greet {
///     name: String,
/// }
///
/// impl Message for Greet {
///     const WIRE_NAME: &'static str = "greet";
///     const ACCESS: Access = Access::Peer;
///     type Reply = String;
/// }
/// ```
pub trait Message: Serialize + DeserializeOwned + Send + 'static {
    /// The name on the wire. It never changes once released; a new meaning needs a new name.
    const WIRE_NAME: &'static str;
    /// The access class, which determines who may send the message.
    const ACCESS: Access;
    /// The type of the receiver's reply.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// The bytes that this value counts against a mailbox's limit. The default is the size of the
    /// value itself; a message that owns large buffers should add their size.
    fn cost_bytes(&self) -> usize {
        size_of::<Self>()
    }

    /// Encodes the message. These four methods have default bodies, which every crate that sends
    /// or receives the message compiles again. [`codec_compiled_here!`](crate::codec_compiled_here)
    /// prevents that.
    ///
    /// # Errors
    /// As [`encode_bytes`](crate::encode_bytes).
    fn to_wire(&self) -> Result<Bytes, CodecError> {
        crate::encode_bytes(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// As [`decode`](crate::decode).
    fn from_wire(bytes: &[u8]) -> Result<Self, CodecError> {
        crate::decode(bytes)
    }

    /// Encodes a reply.
    ///
    /// # Errors
    /// As [`encode_bytes`](crate::encode_bytes).
    fn reply_to_wire(reply: &Self::Reply) -> Result<Bytes, CodecError> {
        crate::encode_bytes(reply)
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// As [`decode`](crate::decode).
    fn reply_from_wire(bytes: &[u8]) -> Result<Self::Reply, CodecError> {
        crate::decode(bytes)
    }
}

/// Compiles the codec of a message once, in the crate that declares it. Use it in the `impl` of
/// [`Message`] for messages with large types: their codec was more than half of the code that the
/// compiler generated for `gantry-commands`.
#[macro_export]
macro_rules! codec_compiled_here {
    () => {
        fn to_wire(&self) -> Result<$crate::Bytes, $crate::CodecError> {
            $crate::encode_bytes(self)
        }
        fn from_wire(bytes: &[u8]) -> Result<Self, $crate::CodecError> {
            $crate::decode(bytes)
        }
        fn reply_to_wire(reply: &Self::Reply) -> Result<$crate::Bytes, $crate::CodecError> {
            $crate::encode_bytes(reply)
        }
        fn reply_from_wire(bytes: &[u8]) -> Result<Self::Reply, $crate::CodecError> {
            $crate::decode(bytes)
        }
    };
}
