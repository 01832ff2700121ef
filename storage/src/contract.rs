//! The [`Storage`] trait, which every storage backend implements.
//!
//! The conformance suite checks these guarantees for each backend:
//!
//! - Creation is atomic: a disk that `find` returns has its full size. If `create` fails or the
//!   agent dies, `find` returns no partial disk.
//! - `create` and `remove` are idempotent.
//! - `find` and `recover` inspect the actual storage and never answer from a cache.
//! - An operation that has reported success is durable.
//! - A future may be dropped at any point. The operation has then either taken effect or not, and
//!   `find` or `recover` tells which.
//!
//! Writing data to a disk does not depend on the backend: see [`Content`](crate::Content).

pub(crate) mod checkpoints;
pub(crate) mod cluster_lock;
pub(crate) mod fence;
pub(crate) mod grow;
pub(crate) mod mirror;
pub(crate) mod rename;
pub(crate) mod snapshot;
pub(crate) mod take_file;
pub(crate) mod user_snapshots;
pub(crate) mod volume_groups;

use std::path::Path;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::{DiskProblem, StoragePool};
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{
    Allocation, CallOutcome, CallWithAnswer, DiskCreate, DiskGrow, DiskRemove, DiskRename, Recovery,
};
use gantry_model::storage_units::{ProviderReport, Spindles};
use gantry_model::units::MiB;
use gantry_model::verify::{Code, HealthCheck, HealthReport, Problem};

use crate::contract::grow::Grow;
use crate::contract::mirror::Mirror;
use crate::contract::rename::Rename;
use crate::contract::snapshot::Snapshot;
use crate::contract::user_snapshots::UserSnapshots;
use crate::contract::volume_groups::VolumeGroups;
use crate::error::StorageError;
use crate::image::ImageFormat;

/// The default of [`Storage::response_timeout`]. A shorter time would fail jobs while LVM runs on
/// saturated disks; with a longer one, jobs on a hung backend would hold their locks for longer.
const RESPONSE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);

/// The usage above which a pool in a storage cluster is reported. Ceph's own warning comes at 85.
const NEARLY_FULL_PERCENT: u64 = 80;

/// The capacity of a storage pool on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolSpace {
    /// The size of the pool.
    pub total: MiB,
    /// The space that is available for new disks.
    pub free: MiB,
    /// Zero unless the pool is a volume group.
    pub spindles: Spindles,
}

impl PoolSpace {
    /// The capacity of a pool that does not report its space. A lack of space then only shows when
    /// a disk is created or written.
    pub const UNLIMITED: Self = Self::new(MiB(1 << 40), MiB(1 << 40));

    /// Reports a pool in a storage cluster that is nearly or completely full. Guests cannot write
    /// to a full one.
    pub(crate) fn check_usage(self, pool: &StoragePool, fix: String) -> Option<Problem> {
        let text = if self.free.0 == 0 {
            format!("{pool} is full")
        } else if self.free.0 * 100 < self.total.0 * (100 - NEARLY_FULL_PERCENT) {
            format!("{pool} is more than {NEARLY_FULL_PERCENT}% full")
        } else {
            return None;
        };
        let problem = Problem::new(Code::GroupStorage, text, fix).error_if(self.free.0 == 0);
        Some(Problem { lacks_space: true, ..problem })
    }

    /// The capacity of a pool without spindles.
    #[must_use]
    pub const fn new(total: MiB, free: MiB) -> Self {
        Self { total, free, spindles: Spindles { total: 0, free: 0 } }
    }
}

/// The result of allocating space for a new disk or a grown one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocatedSpace {
    /// The size of the whole disk in bytes. A backend may round up.
    pub size_bytes: u64,
    /// Whether the new space reads as zeros. If not, it may hold data of a removed disk.
    pub reads_as_zeros: bool,
}

impl AllocatedSpace {
    /// Converts this to the call outcome that the job receives.
    #[must_use]
    pub fn into_outcome(self) -> CallOutcome {
        DiskCreate::outcome(Allocation {
            size: MiB::from_bytes_floor(self.size_bytes),
            reads_as_zeros: self.reads_as_zeros,
        })
    }
}

/// The size and usage of an existing disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskInfo {
    /// The actual size, which may be larger than the configured size.
    pub size_bytes: u64,
    /// Whether a process on this node has the disk open, as far as the backend can tell.
    pub in_use: bool,
}

/// The optional features of a backend. A missing feature causes a typed error and is never
/// emulated. Each feature has its own trait and conformance suite.
#[derive(Clone, Copy, Default)]
pub struct Capabilities<'a> {
    /// Disks can grow.
    pub grow: Option<&'a dyn Grow>,
    /// Disks can be renamed.
    pub rename: Option<&'a dyn Rename>,
    /// An existing file can become a disk.
    pub take_file: Option<&'a dyn crate::TakeFile>,
    /// A disk can have a temporary snapshot to read from.
    pub snapshot: Option<&'a dyn Snapshot>,
    /// Disks can have user snapshots and be reverted to them.
    pub user_snapshots: Option<&'a dyn UserSnapshots>,
    /// The backend tracks which blocks have changed between two checkpoints.
    pub checkpoints: Option<&'a dyn crate::DiskCheckpoints>,
    /// A disk has a replica on each of two nodes.
    pub mirror: Option<&'a dyn Mirror>,
    /// Other nodes can be prevented from writing to a disk.
    pub fence: Option<&'a dyn crate::Fence>,
    /// All nodes share the metadata, and change them under a lock.
    pub shared_metadata: Option<&'a dyn crate::SharedMetadata>,
    /// Disks are in volume groups, which can be managed.
    pub groups: Option<&'a dyn VolumeGroups>,
    /// Disks are managed by providers, which can be listed.
    pub providers: Option<&'a dyn Providers>,
    /// Disks hold no data, only a record of what was written to them.
    pub recorder: Option<&'a dyn WriteRecorder>,
}

/// A backend that delegates to external provider scripts.
pub trait Providers: Send + Sync {
    /// Lists all providers in search path order, including broken and shadowed ones.
    fn list_providers(&self) -> BoxFuture<'_, Result<Vec<ProviderReport>, StorageError>>;
}

/// Records writes instead of performing them, for backends whose disks hold no data.
pub trait WriteRecorder: Send + Sync {
    /// Records that an image was copied to the start of a disk, and returns the image's format.
    ///
    /// # Errors
    /// The same as [`Content::write_image`](crate::Content::write_image).
    fn write_image<'a>(
        &'a self,
        disk: &'a Volume,
        image: &'a Path,
    ) -> BoxFuture<'a, Result<ImageFormat, StorageError>>;

    /// Records that a range of a disk was overwritten with zeros.
    ///
    /// # Errors
    /// The same as [`Content::wipe`](crate::Content::wipe).
    fn wipe<'a>(
        &'a self,
        disk: &'a Volume,
        offset: MiB,
        size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>>;
}

/// An intent whose result was not recorded. Data writes need no recovery: they are repeated.
#[derive(Clone, Copy, Debug)]
pub enum DiskIntent<'a> {
    /// A disk was being created.
    Create(&'a DiskCreate),
    /// A disk was being removed.
    Remove(&'a DiskRemove),
    /// A disk was being grown.
    Grow(&'a DiskGrow),
    /// A disk was being renamed.
    Rename(&'a DiskRename),
}

impl<'a> DiskIntent<'a> {
    /// The disk that was being changed.
    #[must_use]
    pub fn disk(self) -> &'a Volume {
        match self {
            Self::Create(create) => &create.disk,
            Self::Remove(remove) => &remove.disk,
            Self::Grow(grow) => &grow.disk,
            Self::Rename(rename) => &rename.disk,
        }
    }
}

/// The storage backend for one disk template on one node.
pub trait Storage: Send + Sync + 'static {
    /// The disk template that this backend implements.
    fn template(&self) -> DiskTemplate;

    /// The optional features that this backend supports.
    fn capabilities(&self) -> Capabilities<'_>;

    /// How long the node waits while the backend looks up, creates, attaches or detaches a disk
    /// without reporting progress. The operation then keeps running, and its job fails.
    fn response_timeout(&self) -> Duration {
        RESPONSE_TIMEOUT_DEFAULT
    }

    /// Lists the node's pools and their capacity, for its reports. The values may be a few minutes
    /// old. The pools of a storage cluster are not listed, because only the master knows them.
    ///
    /// # Errors
    /// The backend's tool or I/O error if the pools cannot be listed.
    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>>;

    /// Lists the unhealthy disks on this node, for the node's reports. The list is empty if the
    /// backend only notices a problem when a disk is used.
    ///
    /// # Errors
    /// The backend's tool or I/O error if the disks cannot be inspected.
    fn list_disk_problems(
        &self,
    ) -> BoxFuture<'_, Result<Vec<(DiskUuid, DiskProblem)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Runs the checks of `gnt-cluster verify`: adds problems with the backend's tools to the
    /// report, and checks that `pool` accepts new disks. Changes nothing.
    ///
    /// # Errors
    /// The reason why the pool does not accept new disks.
    fn check_health<'a>(
        &'a self,
        _check: &'a HealthCheck,
        pool: &'a StoragePool,
        _report: &'a mut HealthReport,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { self.pool_space(pool).await.map(drop) })
    }

    /// Measures the current capacity of one pool.
    ///
    /// # Errors
    /// Fails if the pool does not exist on this node (`NoGroup` for LVM), is not allowed to hold
    /// disks (`PathNotAllowed`), or cannot be measured.
    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>>;

    /// Creates a disk with its full size.
    ///
    /// # Errors
    /// `NoSpace`, `PathNotAllowed`, or `Conflict` if a different disk has the same name.
    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>>;

    /// Removes a disk. Succeeds if the disk does not exist.
    ///
    /// # Errors
    /// Any error means that the disk may still exist.
    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Removes what [`Storage::create`] has created for a disk, if it has run at all. A backend
    /// must override this if two disks can have the same volume name.
    ///
    /// # Errors
    /// Those of [`Storage::remove`].
    fn undo_create<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.remove(disk)
    }

    /// Looks up a disk. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The backend's tool or I/O error if it cannot tell whether the disk exists.
    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>>;

    /// Makes a disk usable on this node and returns its device. This is idempotent. The device may
    /// be larger than `disk.size`, because the backend rounds up or the disk has grown since.
    ///
    /// # Errors
    /// `NotFound` if the disk does not exist, and `Conflict` if it is smaller than `disk.size`.
    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>>;

    /// Attaches a disk for a guest, whose hypervisor may not need a block device.
    ///
    /// # Errors
    /// The same as [`Storage::attach`].
    fn attach_for_guest<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.attach(disk)
    }

    /// Lets the node read a disk that is attached for a guest, without disturbing that guest.
    ///
    /// # Errors
    /// The same as [`Storage::attach`].
    fn attach_reader<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.attach(disk)
    }

    /// Undoes [`Storage::attach_reader`]. The guest keeps the disk.
    ///
    /// # Errors
    /// Fails if a device that was created for the reader is still open.
    fn detach_reader<'a>(&'a self, _disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    /// Whether the backend is thinly provisioned, so that writing zeros consumes space.
    fn allocates_on_demand(&self) -> bool {
        false
    }

    /// Frees the space of a range that is about to be wiped, if possible. The content of the range
    /// is undefined afterwards.
    ///
    /// # Errors
    /// Fails if the disk does not exist, or if old data could reappear in the range after the wipe.
    fn deallocate<'a>(
        &'a self,
        _disk: &'a Volume,
        _offset: MiB,
        _size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    /// Undoes [`Storage::attach`].
    ///
    /// # Errors
    /// Fails if the disk is still in use.
    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Inspects the actual storage to determine how an intent ended. It never guesses.
    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery>;
}

/// Implements [`Storage::recover`] with `find`, for backends whose operations are atomic. A rename
/// always counts as not started, so it is repeated.
pub async fn recover_by_finding(
    storage: &dyn Storage,
    intent: DiskIntent<'_>,
    reads_as_zeros: bool,
) -> Recovery {
    if matches!(intent, DiskIntent::Rename(_)) {
        return Recovery::NotStarted;
    }
    let disk = intent.disk();
    let size_bytes = match storage.find(disk).await {
        Ok(found) => found.map(|found| found.size_bytes),
        Err(error) => {
            let fault = Fault::from_error(error.code(), "ask what became of a disk", &error);
            return Recovery::Unknown(fault.one_line());
        }
    };
    match (intent, size_bytes) {
        (DiskIntent::Remove(_), None) => Recovery::Done(CallOutcome::default()),
        (DiskIntent::Create(_) | DiskIntent::Grow(_), Some(size_bytes))
            if size_bytes >= disk.size.bytes() =>
        {
            Recovery::Done(AllocatedSpace { size_bytes, reads_as_zeros }.into_outcome())
        }
        (DiskIntent::Create(_), Some(_)) => {
            Recovery::Unknown(format!("{} exists, but is too small", disk.location))
        }
        _ => Recovery::NotStarted,
    }
}

/// Checks that the disk exists and is at least as large as configured, and returns its size.
///
/// # Errors
/// `NotFound` without a size, and `Conflict` if it is too small.
pub fn check_min_size(disk: &Volume, size_bytes: Option<u64>) -> Result<u64, StorageError> {
    let location = disk.location.to_string();
    let expected_bytes = disk.size.bytes();
    match size_bytes {
        None => Err(StorageError::NotFound { disk: disk.uuid, location }),
        Some(actual_bytes) if actual_bytes < expected_bytes => {
            Err(StorageError::Conflict { path: location.into(), expected_bytes, actual_bytes })
        }
        Some(actual_bytes) => Ok(actual_bytes),
    }
}
