//! The trait of values that are stored on disk.

use bytes::Bytes;

use crate::CodecError;

/// A value whose codec is compiled once, in the crate that declares it. Implement it with
/// [`stored!`](crate::stored).
///
/// In an optimised build, each crate that calls the generic [`encode`](crate::encode) or
/// [`decode`](crate::decode) compiles the codec of the type again, and of everything it contains.
/// For a log entry that is most of the model.
pub trait Stored: Sized {
    /// Encodes the value.
    ///
    /// # Errors
    /// As [`encode`](crate::encode).
    fn to_stored(&self) -> Result<Bytes, CodecError>;

    /// Decodes a value.
    ///
    /// # Errors
    /// As [`decode`](crate::decode).
    fn from_stored(bytes: &[u8]) -> Result<Self, CodecError>;
}

/// Implements [`Stored`] for types that implement `Serialize` and `Deserialize`.
#[macro_export]
macro_rules! stored {
    ($($name:ty),*) => { $(
        impl $crate::Stored for $name {
            fn to_stored(&self) -> Result<$crate::Bytes, $crate::CodecError> {
                $crate::encode_bytes(self)
            }

            fn from_stored(bytes: &[u8]) -> Result<Self, $crate::CodecError> {
                $crate::decode(bytes)
            }
        }
    )* };
}
