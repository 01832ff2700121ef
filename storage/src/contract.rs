//! What every storage promises; the conformance suite checks it of each.
//!
//! - All or nothing: a disk that `find` finds has its full size. A creation that fails, or whose
//!   agent dies, leaves nothing that `find` finds.
//! - Absolute: done again, `create` and `remove` change nothing and succeed.
//! - `find` and `recover` ask the world now; nothing is answered from memory.
//! - What was answered as done is on disk.
//! - A future may be dropped at any point: the effect is then there or not, and asking tells which.
//!
//! What is written onto a disk does not depend on its storage: see [`Content`](crate::Content).

pub(crate) mod checkpoints;
pub(crate) mod fence;
pub(crate) mod grow;
pub(crate) mod mirror;
pub(crate) mod rename;
pub(crate) mod snapshot;
pub(crate) mod user_snapshots;
pub(crate) mod volume_groups;

use std::path::Path;

use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::DiskTrouble;
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{
    Allocation, Answered, CallOutcome, DiskCreate, DiskGrow, DiskRemove, DiskRename, Recovery,
};
use gantry_model::storage_units::{ProviderReport, Spindles};
use gantry_model::units::MiB;
use gantry_model::verify::{Checkup, Examination};

use crate::contract::grow::Grow;
use crate::contract::mirror::Mirror;
use crate::contract::rename::Rename;
use crate::contract::snapshot::Snapshot;
use crate::contract::user_snapshots::KeptSnapshots;
use crate::contract::volume_groups::VolumeGroups;
use crate::error::StorageError;
use crate::image::ImageFormat;

/// Space of a pool on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// All of it.
    pub total: MiB,
    /// What new disks can have.
    pub free: MiB,
    /// None unless it is a volume group.
    pub spindles: Spindles,
}

impl Room {
    /// Of a storage that allocates on demand or does not tell: only a creation can fail.
    pub const UNLIMITED: Self = Self::of(MiB(1 << 40), MiB(1 << 40));

    /// Of a pool without spindles.
    #[must_use]
    pub const fn of(total: MiB, free: MiB) -> Self {
        Self { total, free, spindles: Spindles { total: 0, free: 0 } }
    }
}

/// What a disk has got: all of a new one, or what an existing one was extended by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allocated {
    /// The size of the disk in bytes. A storage may round up.
    pub size_bytes: u64,
    /// Whether what it has got reads as zeros. If not, it may hold data of a disk that was removed.
    pub reads_as_zeros: bool,
}

impl Allocated {
    /// What the job is told.
    #[must_use]
    pub fn outcome(self) -> CallOutcome {
        DiskCreate::outcome(Allocation {
            size: MiB::whole(self.size_bytes),
            reads_as_zeros: self.reads_as_zeros,
        })
    }
}

/// A disk that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its size in bytes.
    pub size_bytes: u64,
    /// Whether something on the node has it open, as far as the storage can tell.
    pub in_use: bool,
}

/// Optional abilities. What is not here is refused with a typed error, never imitated. Each has a
/// trait and a conformance suite of its own.
#[derive(Clone, Copy, Default)]
pub struct Capabilities<'a> {
    /// A disk can become larger.
    pub grow: Option<&'a dyn Grow>,
    /// A disk can get another name.
    pub rename: Option<&'a dyn Rename>,
    /// A disk can have a temporary snapshot to read from.
    pub snapshot: Option<&'a dyn Snapshot>,
    /// A disk can have snapshots that last, and return to them.
    pub kept: Option<&'a dyn KeptSnapshots>,
    /// The storage knows what has changed on a disk.
    pub marks: Option<&'a dyn crate::Marks>,
    /// A disk has a replica on each of two nodes.
    pub mirror: Option<&'a dyn Mirror>,
    /// Other nodes can be kept from writing to a disk.
    pub fence: Option<&'a dyn crate::Fence>,
    /// Disks are in volume groups, which can be managed.
    pub groups: Option<&'a dyn VolumeGroups>,
    /// Disks are managed by providers, which can be listed.
    pub providers: Option<&'a dyn Providers>,
    /// Disks hold no data, only a record of what was written to them.
    pub records: Option<&'a dyn Records>,
}

/// A storage whose work is done by the scripts of others.
pub trait Providers: Send + Sync {
    /// All of them in the order of the search path, also those that are broken or hidden.
    fn providers(&self) -> BoxFuture<'_, Result<Vec<ProviderReport>, StorageError>>;
}

/// What is done instead of writing where disks hold no data.
pub trait Records: Send + Sync {
    /// Notes that an image was copied to the start of a disk; says in which format it was.
    ///
    /// # Errors
    /// As [`Content::write_image`](crate::Content::write_image).
    fn write_image<'a>(
        &'a self,
        disk: &'a Volume,
        image: &'a Path,
    ) -> BoxFuture<'a, Result<ImageFormat, StorageError>>;

    /// Notes that a part of a disk was overwritten with zeros.
    ///
    /// # Errors
    /// As [`Content::wipe`](crate::Content::wipe).
    fn wipe<'a>(
        &'a self,
        disk: &'a Volume,
        offset: MiB,
        size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>>;
}

/// An intent whose result was not recorded. What is written to a disk is none: it is written again.
#[derive(Clone, Copy, Debug)]
pub enum DiskIntent<'a> {
    /// A creation.
    Create(&'a DiskCreate),
    /// A removal.
    Remove(&'a DiskRemove),
    /// A growth.
    Grow(&'a DiskGrow),
    /// A new name.
    Rename(&'a DiskRename),
}

/// A kind of storage on one node.
pub trait Storage: Send + Sync + 'static {
    /// Which disks it holds.
    fn template(&self) -> DiskTemplate;

    /// Its optional abilities.
    fn capabilities(&self) -> Capabilities<'_>;

    /// All pools that disks can come from, with their space, for the reports of the node. It may
    /// have been measured some minutes ago.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn pools(&self) -> BoxFuture<'_, Result<Vec<(String, Room)>, StorageError>>;

    /// The disks on this node that are not healthy, for the reports of the node. Empty for a
    /// storage that only finds that out by using a disk.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn troubles(&self) -> BoxFuture<'_, Result<Vec<(DiskUuid, DiskTrouble)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// For `gnt-cluster verify`: adds what is wrong with its own tools, and finds out whether
    /// `pool` takes new disks. It changes nothing.
    ///
    /// # Errors
    /// Why the pool takes none.
    fn examine<'a>(
        &'a self,
        _checkup: &'a Checkup,
        pool: &'a str,
        _found: &'a mut Examination,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { self.room(pool).await.map(drop) })
    }

    /// The space of one pool, measured now.
    ///
    /// # Errors
    /// When there is no such pool here, disks may not be in it, or that cannot be found out.
    fn room<'a>(&'a self, pool: &'a str) -> BoxFuture<'a, Result<Room, StorageError>>;

    /// Makes a disk of full size.
    ///
    /// # Errors
    /// When there is no room, the place is not allowed, or another disk of that name is there.
    fn create<'a>(&'a self, new: &'a DiskCreate) -> BoxFuture<'a, Result<Allocated, StorageError>>;

    /// Removes a disk. One that is not there is removed.
    ///
    /// # Errors
    /// When it is still there.
    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>>;

    /// The disk, if it is there.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn find<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Option<Found>, StorageError>>;

    /// Makes a disk usable on this node and says how. Done again, it says the same. The disk may be
    /// larger than `disk` says: storage rounds up, or it has grown since its guest was described.
    ///
    /// # Errors
    /// When it does not exist or is smaller than `disk` says.
    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>>;

    /// The same for a guest, whose hypervisor may not need a device.
    ///
    /// # Errors
    /// As [`Storage::attach`].
    fn attach_for_guest<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.attach(disk)
    }

    /// Lets the node read a disk that is attached for a guest, without disturbing that guest.
    ///
    /// # Errors
    /// As [`Storage::attach`].
    fn attach_reader<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.attach(disk)
    }

    /// Undoes [`Storage::attach_reader`]. The guest keeps the disk.
    ///
    /// # Errors
    /// When a device that was made for reading is still open.
    fn detach_reader<'a>(&'a self, _disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    /// Whether zeros that are written to a disk take space that an untouched part does not take.
    fn allocates_on_demand(&self) -> bool {
        false
    }

    /// Gives back the space of a part that is about to be wiped, if it can. What the part reads as
    /// afterwards is not defined.
    ///
    /// # Errors
    /// When the disk does not exist, or old data could reappear in the part after the wipe.
    fn deallocate<'a>(
        &'a self,
        _disk: &'a Volume,
        _offset: MiB,
        _size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    /// Takes back [`Storage::attach`].
    ///
    /// # Errors
    /// When something still uses the disk.
    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>>;

    /// How an intent ended, asked of the world. Never a guess.
    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery>;
}

/// How an intent ended, for a storage whose operations are all or nothing: `find` tells.
/// A change of the owner is made again.
pub(crate) async fn recover_by_finding(
    storage: &dyn Storage,
    intent: DiskIntent<'_>,
    reads_as_zeros: bool,
) -> Recovery {
    let disk = match intent {
        DiskIntent::Create(create) => &create.disk,
        DiskIntent::Remove(remove) => &remove.disk,
        DiskIntent::Grow(grow) => &grow.disk,
        DiskIntent::Rename(_) => return Recovery::NotStarted,
    };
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
            Recovery::Done(Allocated { size_bytes, reads_as_zeros }.outcome())
        }
        (DiskIntent::Create(_), Some(_)) => {
            Recovery::Unknown(format!("{} exists, but is too small", disk.location))
        }
        _ => Recovery::NotStarted,
    }
}

/// The size of a disk that was found, if it is large enough.
pub(crate) fn check_holds(disk: &Volume, size_bytes: Option<u64>) -> Result<u64, StorageError> {
    let place = disk.location.to_string();
    let expected_bytes = disk.size.bytes();
    match size_bytes {
        None => Err(StorageError::NotFound { disk: disk.uuid, place }),
        Some(actual_bytes) if actual_bytes < expected_bytes => {
            Err(StorageError::Conflict { path: place.into(), expected_bytes, actual_bytes })
        }
        Some(actual_bytes) => Ok(actual_bytes),
    }
}
