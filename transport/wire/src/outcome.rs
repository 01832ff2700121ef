//! The outcomes of a tell and of an ask.
//!
//! An ask has four outcomes: *done* (`Ok`), *not delivered*, *delivered but not started*, and
//! *started, outcome unknown*. Only the first three are certain. Code that creates or deletes disks
//! depends on this distinction.

use serde::{Deserialize, Serialize};

/// Why a message was not accepted. Nothing has happened; sending again is safe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum NotDelivered {
    /// No actor exists at that path.
    #[error("no actor at {0}")]
    NoSuchActor(String),
    /// The entity has moved, and the sender's routing information is outdated.
    #[error("moved: {0}")]
    Moved(String),
    /// The receiver's mailbox is at its limit in messages or bytes.
    #[error("mailbox of {0} is full")]
    MailboxFull(String),
    /// The node is not connected, and could not be reached in time.
    #[error("no connection: {reason}")]
    Unreachable {
        /// The destination node.
        node: String,
        /// The link's explanation.
        reason: String,
    },
    /// The sender's role may not send this message.
    #[error("role {role} may not send {message}")]
    Forbidden {
        /// Role of the sender.
        role: String,
        /// Wire name of the message.
        message: String,
    },
    /// The receiver does not know this message, or could not decode it.
    #[error("{path} does not understand {message}: {reason}")]
    NotUnderstood {
        /// The receiver.
        path: String,
        /// Wire name of the message.
        message: String,
        /// Why the message could not be handled.
        reason: String,
    },
    /// The message is larger than a frame may be.
    #[error("message of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The message size in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The sender is shutting down, or the receiver has stopped for good.
    #[error("stopped: {0}")]
    Stopped(String),
}

/// How an ask failed. `Ok` is the fourth outcome, *done*.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum AskError {
    /// The message never reached a mailbox and had no effect.
    #[error("not delivered: {0}")]
    NotDelivered(NotDelivered),
    /// The message reached the mailbox but was dropped there, because its deadline passed or the
    /// actor stopped first. It had no effect.
    #[error("delivered but not started: {0}")]
    NotStarted(String),
    /// The handler started, but it is unknown whether and how it finished.
    #[error("started, outcome unknown: {0}")]
    Unknown(String),
}

impl AskError {
    /// The reason for the failure, without the kind of outcome.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::NotDelivered(reason) => reason.to_string(),
            Self::NotStarted(reason) | Self::Unknown(reason) => reason.clone(),
        }
    }

    /// Whether it is certain that the message had no effect.
    #[must_use]
    pub fn had_no_effect(&self) -> bool {
        match self {
            Self::NotDelivered(_) | Self::NotStarted(_) => true,
            Self::Unknown(_) => false,
        }
    }
}

impl From<NotDelivered> for AskError {
    fn from(reason: NotDelivered) -> Self {
        Self::NotDelivered(reason)
    }
}
