//! The reasons why an instance does not fit on a node.

use std::fmt;

/// The first check that failed. The names and their order are Ganeti's, because scripts parse the
/// counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailMode {
    /// Too little memory.
    Mem,
    /// Too little disk space, too much load on disks, or a template that is not allowed.
    Disk,
    /// Too few processors.
    Cpu,
    /// If a node failed, its instances would not fit elsewhere.
    N1,
    /// An instance on the node has the same exclusion tag.
    Tags,
    /// Guests cannot migrate between the two nodes.
    Mig,
    /// Too many or too few disks.
    DiskCount,
    /// Too few spindles, or the instance's spindle count is unknown.
    Spindles,
    /// The request is invalid.
    Internal,
    /// Too few free PCI devices. Not in Ganeti.
    Devices,
    /// The instance would be apart from those that a rule keeps it with. Not in Ganeti.
    Together,
}

impl FailMode {
    /// Every reason, first Ganeti's in its order.
    pub const ALL: [Self; 11] = [
        Self::Mem,
        Self::Disk,
        Self::Cpu,
        Self::N1,
        Self::Tags,
        Self::Mig,
        Self::DiskCount,
        Self::Spindles,
        Self::Internal,
        Self::Devices,
        Self::Together,
    ];

    /// Whether Ganeti's tools list this reason. Scripts expect exactly those.
    #[must_use]
    pub fn is_known_to_ganeti(self) -> bool {
        self <= Self::Internal
    }

    /// The reason in plain words.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Mem => "too little memory",
            Self::Disk => {
                "too little disk space, or the instance policy does not allow this disk template \
                 or this much load on the disks (spindle-ratio)"
            }
            Self::Cpu => {
                "the instance policy does not allow this many vCPUs per processor of a node \
                 (vcpu-ratio)"
            }
            Self::N1 => "if a node failed, its instances would not fit elsewhere",
            Self::Tags => "an instance with the same exclusion tag or rule keep_apart is there",
            Self::Mig => "guests cannot migrate between these nodes",
            Self::DiskCount => "the instance policy does not allow this number of disks",
            Self::Spindles => "too few spindles",
            Self::Internal => "the request is not valid",
            Self::Devices => "too few free PCI devices",
            Self::Together => "it would not be with the instances of its rule keep_together",
        }
    }
}

impl fmt::Display for FailMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mem => "FailMem",
            Self::Disk => "FailDisk",
            Self::Cpu => "FailCPU",
            Self::N1 => "FailN1",
            Self::Tags => "FailTags",
            Self::Mig => "FailMig",
            Self::DiskCount => "FailDiskCount",
            Self::Spindles => "FailSpindles",
            Self::Internal => "FailInternal",
            Self::Devices => "FailDevices",
            Self::Together => "FailTogether",
        })
    }
}
