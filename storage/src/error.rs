//! The error type of all storage backends.

use std::path::PathBuf;

use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskTemplate, ReplicaProblem, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;

use crate::image::{ImageFormat, ImageProblem};

/// An error from a storage operation.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum StorageError {
    /// This node has no backend for the template.
    #[error("storage {0} is not set up on this node")]
    NotRegistered(DiskTemplate),
    /// The disk belongs to a different backend.
    #[error("disk {disk} is a {actual} disk, not a {expected} disk")]
    WrongTemplate {
        disk: DiskUuid,
        /// The template of this backend.
        expected: DiskTemplate,
        /// The template of the disk.
        actual: DiskTemplate,
    },
    /// The path is outside the directories that may hold disks.
    #[error("path {path:?} is not allowed: it must be {accepted}")]
    PathNotAllowed {
        /// The rejected path.
        path: String,
        /// A description of the allowed paths.
        accepted: String,
    },
    /// The cluster's shared directory is not mounted on this node.
    #[error(
        "{} is not the directory that the nodes of this cluster share: {} is missing. Mount it; if \
         it is mounted, write {cluster} into that file",
        path.display(), mark.display()
    )]
    NotMounted {
        path: PathBuf,
        /// The marker file that is missing from the directory.
        mark: PathBuf,
        /// The id of this cluster.
        cluster: String,
    },
    /// The shared directory belongs to another cluster.
    #[error(
        "{} is the shared directory of cluster {cluster}; if that cluster is gone, remove {}",
        path.display(), mark.display()
    )]
    ForeignCluster {
        path: PathBuf,
        /// The marker file that names the other cluster.
        mark: PathBuf,
        /// The id of the other cluster.
        cluster: String,
    },
    /// The volume group does not exist.
    #[error("there is no volume group {name} on this node; `vgs` there lists its groups")]
    NoGroup { name: String },
    /// The volume group to be created already exists.
    #[error("volume group {name} already exists on this node")]
    GroupExists { name: String },
    /// A rename cannot move a volume to another volume group.
    #[error("volume {name} cannot be moved to volume group {group}")]
    CrossGroupRename {
        /// The volume, as `group/volume`.
        name: String,
        /// The target volume group.
        group: String,
    },
    /// A process has the device open.
    #[error("{name} is in use; stop what uses it, or unmount it")]
    InUse {
        /// A volume as `group/volume`, or a disk.
        name: String,
    },
    /// An LVM command failed.
    #[error("LVM could not {attempt} {name}")]
    Lvm {
        /// The failed operation, as a verb.
        attempt: &'static str,
        /// The volume, as `group/volume`.
        name: String,
        #[source]
        source: Box<gantry_host::CommandError>,
    },
    /// A DRBD command failed. The command line is omitted because it may contain the shared secret.
    #[error("DRBD could not {attempt} disk {disk}: {stderr}")]
    Drbd {
        /// The failed operation, as a verb.
        attempt: &'static str,
        disk: DiskUuid,
        /// The exit status, if the command exited normally.
        status: Option<i32>,
        stderr: String,
    },
    /// A program that manages external storage failed.
    #[error("{program} could not {attempt} {name}{hint}")]
    Tool {
        /// A display name, such as `rbd` or `provider zfs`.
        program: String,
        /// The failed operation, as a verb.
        attempt: &'static str,
        name: String,
        /// Advice for the user, including its leading punctuation. May be empty.
        hint: &'static str,
        #[source]
        source: Box<gantry_host::CommandError>,
    },
    /// The storage on this node is not configured as the disk requires.
    #[error("{reason}")]
    NotSetUp {
        /// A sentence that tells the user what to do.
        reason: String,
    },
    /// This node cannot run DRBD with its current setup.
    #[error("DRBD is not usable on this node: {reason}")]
    DrbdUnusable {
        /// The problem and how to fix it.
        reason: String,
    },
    /// DRBD would truncate the disk.
    #[error(
        "the DRBD metadata of disk {disk} describe at most \
         {size_max}; `gnt-instance replace-disks` \
         with -s and then with -p creates metadata for twice the present size"
    )]
    MetadataTooSmall { disk: DiskUuid, size_max: MiB },
    /// The operation needs both replicas to be healthy and connected.
    #[error("the replica of disk {disk} on this node {}", describe_problem(*.trouble))]
    ReplicaDegraded { disk: DiskUuid, trouble: ReplicaProblem },
    /// The peer is primary, so two guests would write to one disk.
    #[error(
        "disk {disk} is in use on its other node; `gnt-instance \
         deactivate-disks` releases it if no \
         guest runs there"
    )]
    InUseElsewhere { disk: DiskUuid },
    /// The disk size is zero.
    #[error("a disk of {size} is too small: it must have at least 1 MiB")]
    BadSize { size: MiB },
    /// ZFS has refused a change for lack of space.
    #[error("not enough free space for {name}: its ZFS pool is full or has reached a quota")]
    ZfsPoolFull { name: String },
    /// There is not enough free space.
    #[error("not enough free space for {size} at {path}")]
    NoSpace {
        /// The file or volume that needed the space.
        path: PathBuf,
        /// The requested size.
        size: MiB,
        /// The operating system's error, if it reported the shortage.
        #[source]
        source: Option<std::io::Error>,
    },
    /// Ceph holds back writes to a full pool instead of refusing them, so a command has timed out.
    #[error(
        "Ceph pool {pool} is full or has reached its quota; remove disks or snapshots, or raise \
         the quota with `ceph osd pool set-quota`"
    )]
    CephPoolFull { pool: String },
    /// A file or volume of that name exists, but has the wrong size.
    #[error("{path} exists with {actual_bytes} bytes, not {expected_bytes}")]
    Conflict { path: PathBuf, expected_bytes: u64, actual_bytes: u64 },
    /// A provider attached a volume for a disk that is still to be created.
    #[error(
        "provider {provider} already has a volume for this disk's name and parameters, which may \
         belong to another instance; give the disk another name"
    )]
    VolumeExists { provider: String },
    /// The disk does not exist.
    #[error("disk {disk} does not exist at {location}")]
    NotFound { disk: DiskUuid, location: String },
    /// This replica is missing writes that its peer has.
    #[error(
        "the replica of disk {disk} on this node is outdated; bring the node with the current \
         one back first"
    )]
    Outdated { disk: DiskUuid },
    /// Another node has a lock on a shared file.
    #[error(
        "it is still locked after {waited_s} s, so the instance probably still runs on \
         another node. If that node is certainly off, the server has kept its lock, as NFS 3 \
         does; `gnt-instance failover --ignore-consistency` does not wait"
    )]
    StillLocked { waited_s: u64 },
    /// The replica's data is a mixture of old and new blocks.
    #[error("the replica of disk {disk} on this node was never copied completely, and is unusable")]
    Inconsistent { disk: DiskUuid },
    /// The [`Arbiter`](crate::Arbiter) forbids the use of a replica.
    #[error("{}", .0.one_line())]
    NotPermitted(Box<gantry_model::errors::Fault>),
    /// The resync of a replica has stalled.
    #[error(
        "the replica of disk {disk} on this node lacks {missing} and has received nothing for \
         {waited_s} s; make sure that the node with the current replica is up, and start or fail \
         over the instance again"
    )]
    NotSyncing {
        disk: DiskUuid,
        /// The amount of data that is still out of sync.
        missing: MiB,
        /// The time without progress, in seconds.
        waited_s: u64,
    },
    /// An incoming migration needs dual-primary mode, because the guest still runs on the peer.
    #[error("disk {disk} is no longer shared between its nodes; start the migration again")]
    NotShared { disk: DiskUuid },
    /// A replica cannot become the only primary while its peer is still in use.
    #[error(
        "disk {disk} is still shared between its nodes: the other node has not closed its \
         replica; migrate with --cleanup to close it"
    )]
    StillShared { disk: DiskUuid },
    /// The operation needs replicas, but the template has none.
    #[error("{0} disks have no replicas on other nodes")]
    NotMirrored(DiskTemplate),
    /// The template does not support growing disks.
    #[error("{0} disks cannot grow")]
    CannotGrow(DiskTemplate),
    /// The template does not support snapshots.
    #[error("{0} disks have no snapshots")]
    NoSnapshots(DiskTemplate),
    /// Exclusive storage does not have enough empty physical volumes for the disk.
    #[error(
        "the disk needs {required} empty device(s) with {size_each} in volume group {group}, which \
         has {available}"
    )]
    NoSpindles { group: String, required: u32, size_each: MiB, available: usize },
    /// A snapshot is in the configuration but not in the storage.
    #[error("the snapshot of disk {index} is missing: there is no {location}")]
    SnapshotMissing { index: u32, location: String },
    /// The template does not support renaming disks.
    #[error("{0} disks cannot be renamed")]
    CannotRename(DiskTemplate),
    /// The disk has no device that this node could read or write.
    #[error("{0} disks hold no data")]
    NoData(DiskTemplate),
    /// The image does not exist or is not a file.
    #[error("image {path} is not a readable file")]
    BadImage {
        path: PathBuf,
        /// The operating system's error, if there was one.
        #[source]
        source: Option<std::io::Error>,
    },
    /// The image cannot be copied onto a disk.
    #[error("image {path} {problem}")]
    UnsupportedImage { path: PathBuf, problem: ImageProblem },
    /// The image could not be unpacked or converted.
    #[error("could not read {format} image {path}")]
    ConversionFailed {
        path: PathBuf,
        format: ImageFormat,
        #[source]
        source: gantry_host::CommandError,
    },
    /// The image is larger than the disk.
    #[error("image {path} has {image_bytes} bytes, the disk only {disk_bytes}")]
    ImageTooLarge { path: PathBuf, image_bytes: u64, disk_bytes: u64 },
    /// The range extends beyond the end of the disk.
    #[error("{size} at offset {offset} do not fit in a disk of {disk_size}")]
    OutOfRange { offset: MiB, size: MiB, disk_size: MiB },
    /// A file operation failed.
    #[error("could not {attempt} {path}")]
    Io {
        /// The failed operation, as a verb.
        attempt: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The blocking thread pool has shut down, so the work was lost.
    #[error("could not {attempt}: no thread is available")]
    NoThread {
        /// The failed operation, as a verb.
        attempt: &'static str,
        #[source]
        source: gantry_host::BlockingLost,
    },
    /// The backend hangs, so the node has stopped waiting for the operation, or has not started it.
    #[error("storage {template} does not answer: {reason}")]
    Unresponsive {
        template: DiskTemplate,
        /// What is stuck, and for how long.
        reason: String,
        /// Whether the disk may still change when the backend recovers.
        may_still_act: bool,
    },
    /// The backend has a bug.
    #[error("storage {template} has panicked: {message}")]
    Panicked {
        template: DiskTemplate,
        message: String,
        /// Whether the operation may have changed something before the panic.
        may_have_acted: bool,
    },
    /// A test injected a fault into the fake backend.
    #[error("injected fault: {attempt} of disk {disk}")]
    Injected {
        /// The failed operation.
        attempt: &'static str,
        disk: DiskUuid,
    },
}

fn describe_problem(trouble: ReplicaProblem) -> &'static str {
    match trouble {
        ReplicaProblem::StorageFailed => {
            "has lost its storage; `gnt-instance replace-disks --auto` rebuilds it"
        }
        ReplicaProblem::Disconnected => {
            "does not reach the other one; check the replication network and the other node, then \
             run `gnt-instance activate-disks`"
        }
        ReplicaProblem::StandAlone => {
            "refuses the other one, usually after a split brain (see the kernel's log); \
             `gnt-instance resolve-split-brain` keeps the side that you choose"
        }
    }
}

impl StorageError {
    /// The error for a disk that was passed to the backend of template `expected` by mistake.
    pub(crate) fn wrong_template(expected: DiskTemplate, disk: &Volume) -> Self {
        Self::WrongTemplate { disk: disk.uuid, expected, actual: disk.template() }
    }

    /// The error for a pool that was passed to the backend of template `expected` by mistake.
    pub(crate) fn wrong_pool(expected: DiskTemplate, pool: &StoragePool) -> Self {
        Self::NotSetUp { reason: format!("{pool} is not a pool for {expected} disks") }
    }

    /// The fault code under which this error is reported to other nodes and clients.
    #[must_use]
    pub fn code(&self) -> FaultCode {
        match self {
            Self::UnsupportedImage { problem: ImageProblem::NoProgram { .. }, .. }
            | Self::ConversionFailed { .. } => FaultCode::EnvironmentError,
            Self::WrongTemplate { .. }
            | Self::PathNotAllowed { .. }
            | Self::BadSize { .. }
            | Self::OutOfRange { .. }
            | Self::NotMirrored(_)
            | Self::CannotGrow(_)
            | Self::NoSnapshots(_)
            | Self::CannotRename(_)
            | Self::CrossGroupRename { .. }
            | Self::NoData(_)
            | Self::ImageTooLarge { .. }
            | Self::UnsupportedImage { .. }
            | Self::BadImage { .. } => FaultCode::WrongInput,
            Self::NotMounted { .. } | Self::ForeignCluster { .. } => FaultCode::EnvironmentError,
            Self::Unresponsive { may_still_act: true, .. }
            | Self::Panicked { may_have_acted: true, .. } => FaultCode::OutcomeUnknown,
            Self::Panicked { .. } => FaultCode::InternalError,
            Self::NoSpace { .. }
            | Self::CephPoolFull { .. }
            | Self::ZfsPoolFull { .. }
            | Self::NoSpindles { .. } => FaultCode::InsufficientResources,
            Self::Conflict { .. } | Self::GroupExists { .. } | Self::VolumeExists { .. } => {
                FaultCode::AlreadyExists
            }
            Self::NotFound { .. }
            | Self::SnapshotMissing { .. }
            | Self::Outdated { .. }
            | Self::Inconsistent { .. }
            | Self::StillLocked { .. }
            | Self::NotPermitted(_)
            | Self::MetadataTooSmall { .. }
            | Self::ReplicaDegraded { .. }
            | Self::InUseElsewhere { .. }
            | Self::NotShared { .. }
            | Self::StillShared { .. }
            | Self::InUse { .. }
            | Self::NotSyncing { .. } => FaultCode::WrongState,
            Self::NotRegistered(_)
            | Self::NoGroup { .. }
            | Self::Lvm { .. }
            | Self::Tool { .. }
            | Self::NotSetUp { .. }
            | Self::Drbd { .. }
            | Self::DrbdUnusable { .. }
            | Self::Io { .. }
            | Self::NoThread { .. }
            | Self::Unresponsive { .. }
            | Self::Injected { .. } => FaultCode::EnvironmentError,
        }
    }
}

/// Checks that a range lies within the disk.
pub(crate) fn check_range(disk: &Volume, offset: MiB, size: MiB) -> Result<(), StorageError> {
    match offset.0.checked_add(size.0) {
        Some(end) if end <= disk.size.0 => Ok(()),
        _ => Err(StorageError::OutOfRange { offset, size, disk_size: disk.size }),
    }
}
