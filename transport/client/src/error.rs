//! The error type of the client.

use std::path::PathBuf;
use std::time::Duration;

use gantry_link::identity::IdentityError;
use gantry_model::errors::Fault;
use gantry_wire::{AskError, CodecError, NotDelivered};

/// Why a request failed: either there was no reply, or the reply was a fault.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The state directory holds no credentials: this host is in no cluster.
    #[error("no cluster in {}: {} is missing", state_dir.display(), missing)]
    NotACluster {
        /// The directory that was searched.
        state_dir: PathBuf,
        /// The name of the missing file.
        missing: String,
    },
    /// The daemon has not recorded its address: it has never run, or is still starting.
    #[error("the file {} is missing in {}", missing, state_dir.display())]
    NoEndpoint {
        /// The directory that was searched.
        state_dir: PathBuf,
        /// The name of the missing file.
        missing: String,
    },
    /// The local daemon does not accept this user.
    #[error("{} refuses: {reason}", path.display())]
    NotPermitted {
        /// The daemon's socket.
        path: PathBuf,
        /// The reason that the daemon or the operating system gave.
        reason: String,
    },
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// An address is malformed or cannot be resolved.
    #[error("{text:?} is not an address: {reason}")]
    BadAddress {
        /// The address as it was given.
        text: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The credentials cannot be used.
    #[error("cannot use the credentials in {}", state_dir.display())]
    Credentials {
        /// The directory that holds the credentials.
        state_dir: PathBuf,
        /// Why they are unusable.
        #[source]
        source: IdentityError,
    },
    /// The transport could not be set up on this machine.
    #[error("cannot set up the transport")]
    Setup(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// No daemon replies at the address.
    #[error("no daemon answers at {address}: {reason}")]
    NoDaemon {
        /// The addresses or the socket that were tried.
        address: String,
        /// The last failure.
        reason: String,
    },
    /// A daemon replies at the address, but rejects this client.
    #[error("the daemon at {address} refuses: {reason}")]
    Refused {
        /// The daemon's address.
        address: String,
        /// Why the connection was rejected.
        reason: String,
    },
    /// The message was not delivered or not started, or its outcome is unknown.
    #[error("{message} to {path} was not answered")]
    Ask {
        /// The wire name of the message.
        message: &'static str,
        /// The path of the receiving actor.
        path: String,
        /// The transport's error.
        #[source]
        source: AskError,
    },
    /// The message cannot be encoded, or its reply cannot be decoded.
    #[error("cannot {action} {message}")]
    Codec {
        /// `encode`, or `read the answer to`.
        action: &'static str,
        /// The wire name of the message.
        message: &'static str,
        /// The codec's error.
        #[source]
        source: CodecError,
    },
    /// The receiver replied with a fault.
    #[error("refused")]
    Fault(#[source] Fault),
    /// All attempts failed until the deadline passed.
    #[error("gave up on {message} after {} s", waited.as_secs())]
    GaveUp {
        /// The wire name of the message.
        message: &'static str,
        /// How long the request was retried.
        waited: Duration,
        /// How the last attempt failed.
        #[source]
        last: Box<ClientError>,
    },
    /// The reply could be decoded, but violates the protocol.
    #[error("unexpected answer to {message}: {reason}")]
    Protocol {
        /// The wire name of the message.
        message: &'static str,
        /// What is wrong with the reply.
        reason: String,
    },
}

impl ClientError {
    /// The receiver's fault, if this error or the last attempt's error is one.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        match self {
            Self::Fault(fault) => Some(fault),
            Self::GaveUp { last, .. } => last.fault(),
            _ => None,
        }
    }

    /// Why no master was reachable, if that caused the error.
    #[must_use]
    pub fn no_master_reason(&self) -> Option<&str> {
        match self {
            Self::Ask { path, source: AskError::NotDelivered(cause), .. } => match cause {
                NotDelivered::Unreachable { reason, .. } if path.starts_with("/cluster") => {
                    Some(reason)
                }
                _ => None,
            },
            Self::GaveUp { last, .. } => last.no_master_reason(),
            _ => None,
        }
    }

    /// Whether the request failed because the local daemon is no longer running.
    #[must_use]
    pub fn is_daemon_gone(&self) -> bool {
        match self {
            // For the local daemon, `node` is the socket path; other nodes have a name or an id.
            Self::Ask { source: AskError::NotDelivered(cause), .. } => {
                matches!(cause, NotDelivered::Unreachable { node, .. } if node.starts_with('/'))
            }
            Self::GaveUp { last, .. } => last.is_daemon_gone(),
            _ => false,
        }
    }

    /// The transport's error, if this error or the last attempt's error is one.
    #[must_use]
    pub fn ask_error(&self) -> Option<&AskError> {
        match self {
            Self::Ask { source, .. } => Some(source),
            Self::GaveUp { last, .. } => last.ask_error(),
            _ => None,
        }
    }
}
