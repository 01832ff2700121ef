//! The description of an instance.

use std::collections::BTreeMap;

use super::DiskTemplate;
use crate::index::NodeIdx;

/// The status of an instance, which combines its admin state and its actual state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceStatus {
    /// Stopped by an administrator.
    AdminDown,
    /// Marked offline. The instance uses no vCPUs and cannot be started.
    AdminOffline,
    /// Stopped, but should be running.
    ErrorDown,
    /// Running, but should be stopped.
    ErrorUp,
    /// The primary node does not answer.
    NodeDown,
    /// The primary node is offline.
    NodeOffline,
    /// Running, as intended.
    Running,
    /// Shut down from inside the guest.
    UserDown,
    /// Running on a node other than its primary.
    WrongNode,
}

impl InstanceStatus {
    /// Every status.
    pub const ALL: [Self; 9] = [
        Self::AdminDown,
        Self::AdminOffline,
        Self::ErrorDown,
        Self::ErrorUp,
        Self::NodeDown,
        Self::NodeOffline,
        Self::Running,
        Self::UserDown,
        Self::WrongNode,
    ];

    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AdminDown => "ADMIN_down",
            Self::AdminOffline => "ADMIN_offline",
            Self::ErrorDown => "ERROR_down",
            Self::ErrorUp => "ERROR_up",
            Self::NodeDown => "ERROR_nodedown",
            Self::NodeOffline => "ERROR_nodeoffline",
            Self::Running => "running",
            Self::UserDown => "USER_down",
            Self::WrongNode => "ERROR_wrongnode",
        }
    }

    /// Parses Ganeti's name for a status. A suspended instance counts as stopped.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "ADMIN_suspended" {
            return Some(Self::AdminDown);
        }
        Self::ALL.into_iter().find(|status| status.as_str() == name)
    }

    /// Whether the instance occupies memory. This is assumed if its node does not answer.
    #[must_use]
    pub fn uses_memory(self) -> bool {
        !matches!(self, Self::AdminDown | Self::AdminOffline | Self::ErrorDown | Self::UserDown)
    }

    /// Whether the guest is running, so that a move is a migration rather than a failover.
    #[must_use]
    pub fn is_running(self) -> bool {
        matches!(self, Self::Running | Self::ErrorUp)
    }
}

/// A disk of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// The size that the guest sees.
    pub size_mib: i64,
    /// The number of dedicated spindles, with exclusive storage.
    pub n_spindles: Option<i64>,
}

/// What restricts the nodes of an instance, besides its size. Ganeti's formats have none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Constraints {
    /// The number of PCI devices that it needs from each pool.
    pub devices: BTreeMap<String, usize>,
    /// Rules that act like exclusion tags.
    pub apart: Vec<String>,
    /// The rule whose instances should have the same nodes.
    pub together: Option<String>,
}

/// An instance as it was reported.
#[derive(Clone, Debug, PartialEq)]
pub struct Instance {
    /// The fully qualified name.
    pub name: String,
    /// The memory allocated to the instance.
    pub memory_mib: i64,
    /// The space that all disks together take on one node.
    pub disk_mib: i64,
    /// The individual disks, which the instance policy checks.
    pub disks: Vec<Disk>,
    /// The number of vCPUs.
    pub n_vcpus: i64,
    /// The combined admin and actual state.
    pub status: InstanceStatus,
    /// Whether balancing may move the instance and its secondary node reserves memory for it.
    pub auto_balance: bool,
    /// Whether the instance must stay in place, because its running guest cannot migrate or its
    /// node does not answer.
    pub is_pinned: bool,
    /// What it needs of its primary node.
    pub constraints: Constraints,
    /// The node that runs the guest.
    pub primary: NodeIdx,
    /// The node that holds the DRBD replica, if any.
    pub secondary: Option<NodeIdx>,
    /// The storage type of the disks.
    pub template: DiskTemplate,
    /// All tags. Some are exclusion tags or desired locations ([`crate::tags`]).
    pub tags: Vec<String>,
    /// The `spindle_use` backend parameter, a measure of disk I/O.
    pub spindle_use: i64,
    /// The UUIDs of the networks that the NICs use.
    pub networks: Vec<String>,
    /// Whether the instance is forthcoming: it reserves resources but does not exist yet.
    pub is_forthcoming: bool,
}

impl Instance {
    /// The total number of spindles, or `None` if it is unknown for any disk.
    #[must_use]
    pub fn spindles(&self) -> Option<i64> {
        self.disks.iter().map(|disk| disk.n_spindles).sum()
    }

    /// Whether the instance occupies memory on its primary node.
    #[must_use]
    pub fn uses_memory(&self) -> bool {
        !self.is_forthcoming && self.status.uses_memory()
    }
}
