//! The reason trail, which records who asked for an opcode or a change, and why.

use serde::{Deserialize, Serialize};

use crate::units::Timestamp;

/// One entry of a reason trail, as in Ganeti.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Reason {
    /// Such as `gnt:client:gnt-instance`.
    pub source: String,
    /// Free text.
    pub text: String,
    /// When, in nanoseconds since 1970.
    pub at_ns: u64,
}

impl Reason {
    /// An entry that is made at `at`.
    pub fn new(source: impl Into<String>, text: impl Into<String>, at: Timestamp) -> Self {
        Self { source: source.into(), text: text.into(), at_ns: at.0.saturating_mul(1_000) }
    }
}
