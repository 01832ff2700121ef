//! The capabilities of disk templates. Logical units check these and never name a template.

use super::DiskTemplate;

/// The capabilities and limits of a disk template. [`Features::NONE`] is the base for each.
#[derive(Clone, Copy, Debug)]
pub struct Features {
    /// Where its disks take their space from.
    pub backing: Backing,
    /// Whether an existing volume or device can be adopted as a disk.
    pub adopts: bool,
    /// Whether users can keep snapshots.
    pub user_snapshots: bool,
    /// Whether a snapshot is a full copy in a logical volume of its own, on each node of the disk.
    pub snapshots_are_volumes: bool,
    /// Whether a clone can share blocks only with a snapshot, and not with the disk itself.
    pub clones_need_snapshot: bool,
    /// Whether the storage reports which blocks have changed since a checkpoint.
    pub tracks_changes: bool,
    /// Whether the hypervisor can connect to the storage itself (`access=userspace`).
    pub userspace_access: bool,
    /// Whether a disk can have whole physical volumes, as exclusive storage requires.
    pub spindles: bool,
    /// Whether the nodes replicate a disk over the network, with metadata in a second volume. The
    /// volume with the data may then be larger than the disk.
    pub network_replication: bool,
    /// Whether a running guest can switch between such a disk and one of another template.
    pub live_conversion: bool,
    /// The template to which the disks of a stopped guest can be converted without a copy.
    pub in_place_conversion: Option<DiskTemplate>,
    /// Whether QEMU must bypass the page cache even on local storage, so that a write to a full
    /// pool fails at once. QEMU then pauses the guest, and retries.
    pub needs_direct_io: bool,
    /// Whether a full pool can fail a write with `EIO`, as a thin pool without space for its
    /// metadata does. QEMU must then pause the guest at every failed write.
    pub full_pool_looks_broken: bool,
    /// Whether the storage acknowledges requests to zero a range without carrying them out.
    pub ignores_write_zeroes: bool,
    /// How a node finds out whether a disk exists.
    pub lookup: Lookup,
    /// How an unresponsive node is prevented from writing.
    pub fencing: Fencing,
    /// The cluster setting that names its pool, if there is one.
    pub pool_setting: Option<&'static str>,
    /// Whether its pool is marked as owned by one cluster, so that no other can use it.
    pub pool_has_owner: bool,
    /// Explains a lack of space in the named pool, where the free space alone would mislead.
    pub explain_full_pool: Option<fn(&str) -> String>,
}

impl Features {
    /// No optional capability, and no special limit.
    pub const NONE: Self = Self {
        backing: Backing::Other,
        adopts: false,
        user_snapshots: false,
        snapshots_are_volumes: false,
        clones_need_snapshot: false,
        tracks_changes: false,
        userspace_access: false,
        spindles: false,
        network_replication: false,
        live_conversion: true,
        in_place_conversion: None,
        needs_direct_io: false,
        full_pool_looks_broken: false,
        ignores_write_zeroes: false,
        lookup: Lookup::Local,
        fencing: Fencing::None,
        pool_setting: None,
        pool_has_owner: false,
        explain_full_pool: None,
    };
}

/// Where the disks of a template take their space from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backing {
    /// Files below a directory that the cluster names.
    Directory,
    /// LVM volume groups. A new disk can choose one with `vg`.
    VolumeGroup,
    /// A ZFS pool of the node, which a disk parameter names.
    ZfsPool,
    /// The scripts of an external provider, which a new disk must name.
    Provider,
    /// Devices that an administrator has prepared. Gantry neither creates nor grows them.
    ExistingDevices,
    /// A storage cluster, or nothing.
    Other,
}

/// How a node finds out whether a disk exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The node can see it.
    Local,
    /// The node has to ask a storage cluster.
    Remote,
    /// The node has to attach it, which would disturb a start. A failure does not prove that the
    /// disk is gone.
    Attach,
}

/// How an unresponsive node is prevented from writing to a shared disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// The master has nothing to do.
    None,
    /// The new node waits until the old node's locks have expired on the file server.
    LockLease,
    /// The storage refuses the old node's client. That node must map the disk again afterwards.
    Blocklist,
}
