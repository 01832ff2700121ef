//! Node calls that the node actor handles.

use serde::{Deserialize, Serialize};

use crate::units::{Millis, Timestamp};

/// Sleeps, for `gnt-debug delay`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeDelay {
    pub duration: Millis,
    /// The socket through which the delay can be interrupted.
    pub socket: Option<DelaySocket>,
}

/// A socket through which a delay can be interrupted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DelaySocket {
    /// An absolute path.
    pub path: String,
    /// Whether to keep the socket for a subsequent delay.
    pub keep: bool,
}

/// Makes the node leave the cluster: it deletes its identity, and its daemon stops.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeLeave {}

/// Replaces the set of certificate authorities that the node trusts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeTrust {
    /// The CA certificates, in PEM format.
    pub bundle: String,
}

/// Makes the node generate a new key, have the cluster sign it, and switch to the new certificate.
/// The node also renews the operator's and the reader's certificates, if it stores them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRenewCertificate {
    /// The fingerprint of the CA that must sign the new certificate.
    pub authority: String,
    /// A certificate that was issued before this time does not count as renewed.
    pub issued_from: Timestamp,
}

impl NodeDelay {
    /// A delay that cannot be interrupted.
    #[must_use]
    pub fn new(duration: Millis) -> Self {
        Self { duration, socket: None }
    }
}

/// Runs a program from the node's directory of restricted commands, at most once.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRunRestricted {
    /// The file name of the program.
    pub command: String,
    /// The program is killed after this time.
    pub timeout: Millis,
}

/// The exit status and output of a program on a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProgramResult {
    /// As in a shell: the exit code, or 128 plus the number of the signal that killed the program.
    pub status: u8,
    /// Standard output and standard error, in the order in which they were written.
    pub output: String,
}

/// Resets the machine shortly after answering, without shutting anything down. This call is not
/// journalled, so it works even on a node whose disk has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodePowerCycle {
    /// The id of the boot to end. If the machine has rebooted since, nothing happens.
    pub boot: uuid::Uuid,
}
