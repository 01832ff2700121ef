//! The properties of disk templates that matter for placement.
//!
//! The list has all of Ganeti's templates, whether or not Gantry can create them, because input
//! files from other clusters may use them.

use std::fmt;

/// Where an instance can move without copying its disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mirroring {
    /// The instance cannot move.
    None,
    /// To its secondary node, which has a replica.
    Internal,
    /// To any node, because the storage is shared.
    External,
}

/// The storage type of an instance's disks. Policies print templates in this order, as in Ganeti.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskTemplate {
    /// No disks.
    Diskless,
    /// Files on the node's local file system.
    File,
    /// Files in a directory that all nodes share.
    SharedFile,
    /// Logical volumes.
    Plain,
    /// Existing block devices.
    Blockdev,
    /// DRBD, replicated between two nodes.
    Drbd,
    /// Ceph RBD images.
    Rbd,
    /// Volumes of an ExtStorage provider.
    Ext,
    /// Files on a Gluster volume.
    Gluster,
}

impl DiskTemplate {
    /// Every template, in Ganeti's order.
    pub const ALL: [Self; 9] = [
        Self::Diskless,
        Self::File,
        Self::SharedFile,
        Self::Plain,
        Self::Blockdev,
        Self::Drbd,
        Self::Rbd,
        Self::Ext,
        Self::Gluster,
    ];

    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Diskless => "diskless",
            Self::File => "file",
            Self::SharedFile => "sharedfile",
            Self::Plain => "plain",
            Self::Blockdev => "blockdev",
            Self::Drbd => "drbd",
            Self::Rbd => "rbd",
            Self::Ext => "ext",
            Self::Gluster => "gluster",
        }
    }

    /// Parses Ganeti's name for a template.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|template| template.as_str() == name)
    }

    /// Where instances with this template can move without copying their disks.
    #[must_use]
    pub fn mirroring(self) -> Mirroring {
        match self {
            Self::File | Self::Plain => Mirroring::None,
            Self::Drbd => Mirroring::Internal,
            Self::Diskless
            | Self::SharedFile
            | Self::Blockdev
            | Self::Rbd
            | Self::Ext
            | Self::Gluster => Mirroring::External,
        }
    }

    /// Whether balancing moves instances with this template.
    #[must_use]
    pub fn is_balanced(self) -> bool {
        !matches!(self, Self::Diskless | Self::File | Self::Plain)
    }

    /// Whether the N+1 check moves such an instance to any other node instead of recreating it.
    /// Ganeti uses a different list here than for balancing.
    #[must_use]
    pub fn leaves_failing_node(self) -> bool {
        matches!(self, Self::Diskless | Self::SharedFile | Self::Rbd | Self::Ext | Self::Gluster)
    }

    /// Whether the disks use the node's volume group, whose space is what nodes report.
    #[must_use]
    pub fn is_local(self) -> bool {
        matches!(self, Self::Drbd | Self::Plain)
    }

    /// Whether instances with this template need a secondary node.
    #[must_use]
    pub fn has_secondary(self) -> bool {
        self == Self::Drbd
    }

    /// The number of nodes that an instance with this template needs.
    #[must_use]
    pub fn n_nodes(self) -> usize {
        if self.has_secondary() { 2 } else { 1 }
    }
}

impl fmt::Display for DiskTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
