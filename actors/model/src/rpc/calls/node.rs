//! Calls to node actors.

use serde::{Deserialize, Serialize};

use crate::units::{Millis, Timestamp};

/// Waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeDelay {
    pub duration: Millis,
    /// By what it can be cut short.
    pub socket: Option<DelaySocket>,
}

/// A socket at which a delay waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DelaySocket {
    /// Where it is, absolute.
    pub path: String,
    /// Whether another delay waits at it after this one.
    pub keep: bool,
}

/// The node leaves the cluster: it forgets its identity and its daemon stops.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeLeave {}

/// The node believes exactly these authorities from now on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeTrust {
    /// Their certificates, PEM.
    pub bundle: String,
}

/// The node makes a key, has it certified by the cluster, and uses both from now on; so with the
/// operator's and the reader's certificates, where it keeps these.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRenewCertificate {
    /// Fingerprint of the authority that must have signed.
    pub authority: String,
    /// A certificate made earlier is not it.
    pub issued_from: Timestamp,
}

impl NodeDelay {
    /// A delay that nothing cuts short.
    #[must_use]
    pub fn of(duration: Millis) -> Self {
        Self { duration, socket: None }
    }
}

/// Runs a program from the node's directory of restricted commands (X202), at most once.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRunRestricted {
    /// The name of its file.
    pub command: String,
    /// After this time it is killed.
    pub timeout: Millis,
}

/// How a program on a node ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ran {
    /// As in a shell: its exit code, or 128 plus the number of the signal that ended it.
    pub status: u8,
    /// Standard output and standard error, in the order in which they were written.
    pub output: String,
}

/// Resets the machine a moment after the answer, without shutting anything down (H143). This call
/// is not journalled, so it also works on a node whose disk has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodePowerCycle {
    /// The boot that is to end. If the machine has booted since, nothing happens.
    pub boot: uuid::Uuid,
}
