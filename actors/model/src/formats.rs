//! The formats that outlive an upgrade: their versions, and their schemas for the lock test.

use serde::{Deserialize, Serialize};

/// The version field of a stored record. Reading fails unless it has the value `N`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "u32", into = "u32")]
pub struct Version<const N: u32>;

/// A stored value has a version that this program cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it has version {found}, but this Gantry only reads version {known}")]
pub struct UnknownVersion {
    found: u32,
    known: u32,
}

impl<const N: u32> TryFrom<u32> for Version<N> {
    type Error = UnknownVersion;

    fn try_from(found: u32) -> Result<Self, UnknownVersion> {
        (found == N).then_some(Self).ok_or(UnknownVersion { found, known: N })
    }
}

impl<const N: u32> From<Version<N>> for u32 {
    fn from(_: Version<N>) -> Self {
        N
    }
}

#[cfg(feature = "schema")]
pub use schemars::JsonSchema as HasSchema;

/// A bound for types whose schema is locked. It requires nothing outside that test.
#[cfg(not(feature = "schema"))]
pub trait HasSchema {}

#[cfg(not(feature = "schema"))]
impl<T> HasSchema for T {}

/// A format that `tests/it/schema` locks.
#[cfg(feature = "schema")]
pub struct Format {
    pub name: String,
    pub version: u32,
    pub schema: fn(&mut schemars::SchemaGenerator) -> schemars::Schema,
    /// Only for messages.
    pub decoders: Option<Decoders>,
}

/// Functions that decode a message and its reply, and drop the values.
#[cfg(feature = "schema")]
#[derive(Clone, Copy)]
pub struct Decoders {
    pub message: fn(&[u8]) -> Result<(), gantry_wire::CodecError>,
    pub reply: fn(&[u8]) -> Result<(), gantry_wire::CodecError>,
}

#[cfg(feature = "schema")]
impl Format {
    /// The format of a type.
    pub fn of<T: HasSchema>(name: impl Into<String>, version: u32) -> Self {
        let schema = schemars::SchemaGenerator::subschema_for::<T>;
        Self { name: name.into(), version, schema, decoders: None }
    }

    /// The format of a message and its reply. One that must change gets a new wire name, so its
    /// version is always 1.
    #[must_use]
    pub fn of_message<M: gantry_wire::Message<Reply: HasSchema> + HasSchema>() -> Self {
        let name = format!("message/{}", M::WIRE_NAME);
        Self { decoders: Some(Decoders::of::<M>()), ..Self::of::<(M, M::Reply)>(name, 1) }
    }
}

#[cfg(feature = "schema")]
impl Decoders {
    #[must_use]
    pub fn of<M: gantry_wire::Message>() -> Self {
        Self {
            message: |bytes| M::from_wire(bytes).map(drop),
            reply: |bytes| M::reply_from_wire(bytes).map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_another_version_is_refused() {
        assert_eq!(serde_json::to_string(&Version::<1>).expect("JSON"), "1");
        let error = serde_json::from_str::<Version<1>>("2").expect_err("another version");
        assert_eq!(error.to_string(), "it has version 2, but this Gantry only reads version 1");
    }
}
