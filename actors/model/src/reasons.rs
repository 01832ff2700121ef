//! The reason trail, which records who asked for an opcode or a change, and why.

use serde::{Deserialize, Serialize};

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
