//! Why a storage could not do what was asked.

use std::path::PathBuf;

use gantry_model::config::{DiskTemplate, ReplicaTrouble, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;

use crate::image::{ImageFormat, ImageProblem};

/// Why a storage could not do what was asked.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum StorageError {
    /// No such storage here.
    #[error("storage {0} is not set up on this node")]
    NotRegistered(DiskTemplate),
    /// A disk of another storage.
    #[error("disk {disk} is a {actual} disk, not a {expected} disk")]
    WrongTemplate {
        disk: DiskUuid,
        /// This storage.
        expected: DiskTemplate,
        /// What it is.
        actual: DiskTemplate,
    },
    /// Outside the directory that disks may be in.
    #[error("path {path:?} is not allowed: it must be {accepted}")]
    PathNotAllowed {
        /// What was given.
        path: String,
        /// What would be.
        accepted: String,
    },
    /// The node does not see the directory that all nodes share.
    #[error(
        "{} is not the directory that the nodes of this cluster share: {} is missing. Mount it; if \
         it is mounted, write {cluster} into that file",
        path.display(), mark.display()
    )]
    NotMounted {
        /// The directory.
        path: PathBuf,
        /// The file that is missing in it.
        mark: PathBuf,
        /// Id of the cluster.
        cluster: String,
    },
    /// Disks of two clusters would get in each other's way.
    #[error(
        "{} is the shared directory of cluster {cluster}; if that cluster is gone, remove {}",
        path.display(), mark.display()
    )]
    OfAnotherCluster {
        /// The directory.
        path: PathBuf,
        /// The file that says so.
        mark: PathBuf,
        /// Id of that cluster.
        cluster: String,
    },
    /// No such volume group.
    #[error("there is no volume group {name} on this node")]
    NoGroup {
        /// Its name.
        name: String,
    },
    /// A volume group is to be made that exists.
    #[error("volume group {name} already exists on this node")]
    GroupExists {
        /// Its name.
        name: String,
    },
    /// A volume cannot leave its group.
    #[error("volume {name} cannot be moved to volume group {group}")]
    OtherGroup {
        /// Its name with its group.
        name: String,
        /// The other group.
        group: String,
    },
    /// Something has the device open.
    #[error("{name} is in use; stop what uses it, or unmount it")]
    InUse {
        /// A volume with its group, or a disk.
        name: String,
    },
    /// A command of LVM has failed.
    #[error("LVM could not {attempt} {name}")]
    Lvm {
        /// A verb.
        attempt: &'static str,
        /// A volume with its group.
        name: String,
        /// What it said.
        #[source]
        source: Box<gantry_host::CommandError>,
    },
    /// A command of DRBD has failed. Its command line is left out, because it can have a secret.
    #[error("DRBD could not {attempt} disk {disk}: {said}")]
    Drbd {
        /// A verb.
        attempt: &'static str,
        disk: DiskUuid,
        /// The exit status, if the command has ended by itself.
        status: Option<i32>,
        said: String,
    },
    /// A program that manages external storage has failed.
    #[error("{program} could not {attempt} {name}{hint}")]
    Tool {
        /// For people: `rbd`, `provider zfs`.
        program: String,
        /// A verb.
        attempt: &'static str,
        name: String,
        /// What to do, with the punctuation that leads to it; may be empty.
        hint: &'static str,
        #[source]
        source: Box<gantry_host::CommandError>,
    },
    /// The storage is not set up on this node as the disk needs it.
    #[error("{why}")]
    NotSetUp {
        /// A sentence that says what to do.
        why: String,
    },
    /// This node cannot run DRBD as it is set up.
    #[error("DRBD is not usable on this node: {why}")]
    DrbdUnusable {
        /// With what to do.
        why: String,
    },
    /// DRBD would truncate the disk.
    #[error(
        "the DRBD metadata of disk {disk} describe at most \
         {size_max}; `gnt-instance replace-disks` \
         with -s and then with -p creates metadata for twice the present size"
    )]
    MetadataTooSmall { disk: DiskUuid, size_max: MiB },
    /// Both replicas are needed.
    #[error("the replica of disk {disk} on this node {}", trouble_words(*.trouble))]
    ReplicaInTrouble { disk: DiskUuid, trouble: ReplicaTrouble },
    /// Two guests would write to one disk.
    #[error(
        "disk {disk} is in use on its other node; `gnt-instance \
         deactivate-disks` releases it if no \
         guest runs there"
    )]
    InUseElsewhere { disk: DiskUuid },
    /// A disk that cannot be.
    #[error("a disk of {size} is too small: it must have at least 1 MiB")]
    BadSize {
        /// What was given.
        size: MiB,
    },
    /// No room.
    #[error("not enough free space for {size} at {path}")]
    NoSpace {
        /// What was to be made.
        path: PathBuf,
        /// How much was asked for.
        size: MiB,
        /// What the system said, if it was the system.
        #[source]
        source: Option<std::io::Error>,
    },
    /// Another thing has the name.
    #[error("{path} exists with {actual_bytes} bytes, not {expected_bytes}")]
    Conflict {
        /// What is there.
        path: PathBuf,
        /// The size of the disk that was asked for.
        expected_bytes: u64,
        /// The size of what is there.
        actual_bytes: u64,
    },
    /// The disk is not there.
    #[error("disk {disk} does not exist at {place}")]
    NotFound {
        disk: DiskUuid,
        /// Where it should be.
        place: String,
    },
    /// The replica of a mirrored disk lacks what was written to the other one.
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
    /// Its data are a mixture of old and new blocks.
    #[error("the replica of disk {disk} on this node was never copied completely, and is unusable")]
    Inconsistent { disk: DiskUuid },
    /// The [`Arbiter`](crate::Arbiter) forbids the use of a replica.
    #[error("{}", .0.one_line())]
    NotPermitted(Box<gantry_model::errors::Fault>),
    /// A replica gets nothing of what it lacks.
    #[error(
        "the replica of disk {disk} on this node lacks {missing} and has received nothing for \
         {waited_s} s; make sure that the node with the current replica is up, and start or fail \
         over the instance again"
    )]
    NotSyncing {
        disk: DiskUuid,
        /// How much it lacks.
        missing: MiB,
        /// How long nothing came.
        waited_s: u64,
    },
    /// A guest is to come that still executes on the node of the other replica.
    #[error("disk {disk} is no longer shared between its nodes; start the migration again")]
    NotShared { disk: DiskUuid },
    /// A replica is to be used alone while the other one is in use as well.
    #[error(
        "disk {disk} is still shared between its nodes: the other node has not closed its \
         replica; migrate with --cleanup to close it"
    )]
    StillShared { disk: DiskUuid },
    /// What is asked of replicas of disks, of a storage that has none.
    #[error("{0} disks have no replicas on other nodes")]
    NotMirrored(DiskTemplate),
    /// A storage whose disks keep their size.
    #[error("{0} disks cannot grow")]
    CannotGrow(DiskTemplate),
    /// A storage without lasting snapshots.
    #[error("{0} disks have no snapshots")]
    NoSnapshots(DiskTemplate),
    /// A disk cannot have as many devices to itself as it wants.
    #[error(
        "the disk needs {wanted} empty device(s) with {each} in volume group {group}, which has \
         {found}"
    )]
    NoSpindles { group: String, wanted: u32, each: MiB, found: usize },
    /// A snapshot that the configuration has is not in the storage.
    #[error("the snapshot of disk {index} is missing: there is no {place}")]
    SnapshotMissing { index: u32, place: String },
    /// A storage whose disks keep their names.
    #[error("{0} disks cannot be renamed")]
    CannotRename(DiskTemplate),
    /// Disks that hold no data.
    #[error("{0} disks hold no data")]
    NoData(DiskTemplate),
    /// The image is not there or not a file.
    #[error("image {path} is not a readable file")]
    BadImage {
        /// Its path.
        path: PathBuf,
        /// Why, if the system said so.
        #[source]
        source: Option<std::io::Error>,
    },
    /// The image is nothing that can be copied onto a disk.
    #[error("image {path} {problem}")]
    UnfitImage {
        /// Its path.
        path: PathBuf,
        /// Why not.
        problem: ImageProblem,
    },
    /// The image could not be unpacked or converted.
    #[error("could not read {format} image {path}")]
    NotConverted {
        /// Its path.
        path: PathBuf,
        /// What it is.
        format: ImageFormat,
        /// What the program said.
        #[source]
        source: gantry_host::CommandError,
    },
    /// The image does not fit.
    #[error("image {path} has {image_bytes} bytes, the disk only {disk_bytes}")]
    ImageTooLarge {
        /// Its path.
        path: PathBuf,
        /// Its size.
        image_bytes: u64,
        /// Size of the disk.
        disk_bytes: u64,
    },
    /// A part that is not in the disk.
    #[error("{size} at offset {offset} do not fit in a disk of {disk_size}")]
    OutOfDisk {
        /// Where the part begins.
        offset: MiB,
        /// How large it is.
        size: MiB,
        /// The size of the disk.
        disk_size: MiB,
    },
    /// A file could not be used.
    #[error("could not {attempt} {path}")]
    Io {
        /// A verb.
        attempt: &'static str,
        /// On what.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The work was lost: its thread pool has shut down.
    #[error("could not {attempt}: no thread is available")]
    NoThread {
        /// A verb.
        attempt: &'static str,
        /// Why.
        #[source]
        source: gantry_host::BlockingLost,
    },
    /// A fake storage was told to fail.
    #[error("injected fault: {attempt} of disk {disk}")]
    Injected {
        /// What was attempted.
        attempt: &'static str,
        disk: DiskUuid,
    },
}

fn trouble_words(trouble: ReplicaTrouble) -> &'static str {
    match trouble {
        ReplicaTrouble::StorageFailed => {
            "has lost its storage; `gnt-instance replace-disks --auto` rebuilds it"
        }
        ReplicaTrouble::Disconnected => {
            "does not reach the other one; check the replication network and the other node, then \
             run `gnt-instance activate-disks`"
        }
        ReplicaTrouble::StandAlone => {
            "refuses the other one, usually after a split brain (see the kernel's log); \
             `gnt-instance resolve-split-brain` keeps the side that you choose"
        }
    }
}

impl StorageError {
    /// A storage of template `expected` was asked about another kind of disk.
    pub(crate) fn not_of(expected: DiskTemplate, disk: &Volume) -> Self {
        Self::WrongTemplate { disk: disk.uuid, expected, actual: disk.template() }
    }

    /// What kind of failure it is for others.
    #[must_use]
    pub fn code(&self) -> FaultCode {
        match self {
            Self::UnfitImage { problem: ImageProblem::NoProgram { .. }, .. }
            | Self::NotConverted { .. } => FaultCode::EnvironmentError,
            Self::WrongTemplate { .. }
            | Self::PathNotAllowed { .. }
            | Self::BadSize { .. }
            | Self::OutOfDisk { .. }
            | Self::NotMirrored(_)
            | Self::CannotGrow(_)
            | Self::NoSnapshots(_)
            | Self::CannotRename(_)
            | Self::OtherGroup { .. }
            | Self::NoData(_)
            | Self::ImageTooLarge { .. }
            | Self::UnfitImage { .. }
            | Self::BadImage { .. } => FaultCode::WrongInput,
            Self::NotMounted { .. } | Self::OfAnotherCluster { .. } => FaultCode::EnvironmentError,
            Self::NoSpace { .. } | Self::NoSpindles { .. } => FaultCode::InsufficientResources,
            Self::Conflict { .. } | Self::GroupExists { .. } => FaultCode::AlreadyExists,
            Self::NotFound { .. }
            | Self::SnapshotMissing { .. }
            | Self::Outdated { .. }
            | Self::Inconsistent { .. }
            | Self::StillLocked { .. }
            | Self::NotPermitted(_)
            | Self::MetadataTooSmall { .. }
            | Self::ReplicaInTrouble { .. }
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
            | Self::Injected { .. } => FaultCode::EnvironmentError,
        }
    }
}

/// Whether a part is within a disk.
pub(crate) fn check_part(disk: &Volume, offset: MiB, size: MiB) -> Result<(), StorageError> {
    match offset.0.checked_add(size.0) {
        Some(end) if end <= disk.size.0 => Ok(()),
        _ => Err(StorageError::OutOfDisk { offset, size, disk_size: disk.size }),
    }
}
