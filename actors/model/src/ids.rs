//! Typed IDs. Every kind of ID is declared here.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A text could not be parsed as the expected kind of ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a {expected}")]
pub struct IdError {
    /// The input, truncated to 80 characters.
    pub text: String,
    /// The kind of id.
    pub expected: &'static str,
}

impl IdError {
    pub(crate) fn new(text: &str, expected: &'static str) -> Self {
        Self { text: text.chars().take(80).collect(), expected }
    }
}

macro_rules! uuid_ids {
    ($($(#[$doc:meta])* $name:ident)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(pub Uuid);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                text.parse().map(Self).map_err(|_| IdError::new(text, stringify!($name)))
            }
        }
    )* };
}

uuid_ids! {
    /// A cluster. Every certificate of the cluster contains this ID.
    ClusterUuid
    /// A node; the same value is the transport's [`gantry_wire::NodeId`].
    NodeUuid
    /// A node group.
    GroupUuid
    /// A network.
    NetworkUuid
    /// A job filter.
    FilterUuid
    /// An instance.
    InstanceUuid
    /// A disk.
    DiskUuid
    /// A snapshot of the disks of an instance.
    SnapshotUuid
    /// One period in which an instance is suspended.
    SuspensionUuid
    /// An image.
    ImageUuid
    /// A network interface.
    NicUuid
    /// The holder of a certificate: an operator, or a node with the same value as its `NodeUuid`.
    HolderUuid
}

impl From<NodeUuid> for HolderUuid {
    fn from(node: NodeUuid) -> Self {
        Self(node.0)
    }
}

impl From<NodeUuid> for gantry_wire::NodeId {
    fn from(node: NodeUuid) -> Self {
        Self(node.0)
    }
}

impl From<gantry_wire::NodeId> for NodeUuid {
    fn from(node: gantry_wire::NodeId) -> Self {
        Self(node.0)
    }
}

macro_rules! number_ids {
    ($($(#[$doc:meta])* $name:ident)*) => { $(
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize,
            Deserialize,
        )]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                text.parse().map(Self).map_err(|_| IdError::new(text, stringify!($name)))
            }
        }

        impl $name {
            /// The next higher value.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }
    )* };
}

number_ids! {
    /// A job. IDs are positive, increasing and never reused.
    JobId
    /// A workflow. IDs are positive and increasing.
    WorkflowId
    /// A master term: the log index of a leader's takeover entry. Fences off earlier leaders.
    MasterTerm
    /// How often a job has been placed on an actor. Fences off the job's earlier actors.
    JobAttempt
    /// How often an instance has been started. Fences off the instance's earlier guests.
    RunEpoch
    /// Number of changes of one object (Ganeti's `serial_no`).
    Serial
    /// Index of an entry of the replicated log: a revision of the whole state.
    Revision
    /// Which key the secrets in the log are sealed with. 0: nothing has been sealed yet.
    KeyGeneration
}

/// The length of a hyphenated UUID.
const ID_CHARS: usize = uuid::fmt::Hyphenated::LENGTH;

/// Replaces each UUID in `line` with the name that `lookup` returns for it, if any.
pub fn replace_uuids(line: &str, lookup: impl Fn(Uuid) -> Option<String>) -> String {
    let mut named = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(hyphen) = rest.find('-') {
        // The first group of an id has eight digits.
        let begin = hyphen.saturating_sub(8);
        let id = rest.get(begin..begin + ID_CHARS).and_then(|text| text.parse().ok());
        let (piece, end) = match id.and_then(&lookup) {
            Some(name) => (rest[..begin].to_owned() + &name, begin + ID_CHARS),
            None => (rest[..=hyphen].to_owned(), hyphen + 1),
        };
        named.push_str(&piece);
        rest = &rest[end..];
    }
    named.push_str(rest);
    named
}
