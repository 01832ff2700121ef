//! The reasons why a new instance cannot be placed.

/// Why an instance cannot be allocated. The messages are Ganeti's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllocateError {
    /// The requested group does not exist.
    #[error("Wrong number of elems found with name {name}")]
    UnknownGroup {
        /// The requested name or UUID.
        name: String,
    },
    /// The group is not connected to a network that the instance needs.
    #[error("The group {0}")]
    NotConnected(MissingNetwork),
    /// No node is online and allowed.
    #[error("No online nodes")]
    NoOnlineNodes,
    /// No group has two nodes that are online and allowed.
    #[error("Not enough online nodes")]
    TooFewOnlineNodes,
    /// None of the allowed groups has nodes.
    #[error(
        "no groups for evacuation: allowed groups was [{}], all groups: [{}]",
        allowed.join(","),
        all.join(",")
    )]
    NoAllowedGroup {
        /// The names of the groups that the instance may go to.
        allowed: Vec<String>,
        /// The names of all groups.
        all: Vec<String>,
    },
    /// The instance fits on none of the nodes that were tried.
    #[error("{}", log.join(", "))]
    NoPlacement {
        /// A human-readable summary for each group.
        log: Vec<String>,
    },
    /// A secondary node was requested for an instance that already has one.
    #[error("Instance already has a secondary")]
    HasSecondary,
}

/// An instance needs a network that a group is not connected to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{group} is not connected to a network required by instance {instance}")]
pub struct MissingNetwork {
    /// The name of the group.
    pub group: String,
    /// The name of the instance.
    pub instance: String,
}
