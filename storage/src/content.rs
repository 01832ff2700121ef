//! Writes images, zeros and copies of other disks onto a disk.
//!
//! This works on the attached device, so it is the same for every storage backend. The caller must
//! ensure that no guest uses the disk.

pub(crate) mod checksums;

pub(crate) mod discard;
pub(crate) mod dump;
pub(crate) mod transfer;

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::fs::file_locks;
use gantry_host::fs::sparse;
use gantry_host::{Blocking, BulkWriter, Device, ImagePaths, run_blocking};
use gantry_model::config::MirrorRole::Secondary;
use gantry_model::config::Volume;
use gantry_model::units::MiB;

use crate::contract::Storage;
use crate::device_lock::DeviceLock;
use crate::error::{StorageError, check_range};
use crate::image::{ImageFile, ImageFormat, Target};

/// Writes data onto disks of any storage backend.
#[derive(Clone)]
pub struct Content {
    blocking: Arc<dyn Blocking>,
    images: ImagePaths,
}

impl Content {
    /// Runs its I/O on `blocking`, and reads only the image files that `images` allows.
    #[must_use]
    pub fn new(blocking: Arc<dyn Blocking>, images: ImagePaths) -> Self {
        Self { blocking, images }
    }

    /// The paths from which images may be copied.
    #[must_use]
    pub fn images(&self) -> &ImagePaths {
        &self.images
    }

    /// Copies an image's content to the start of a disk, flushes the disk, and returns the image's
    /// format. The rest of the disk is unchanged.
    ///
    /// # Errors
    /// Before anything is written: `NotFound` for a missing disk, `BadImage` for a missing image,
    /// `ImageTooLarge`, and [`StorageError::UnsupportedImage`] for an image that has an unknown
    /// format or refers to other files. A damaged image may fail after a partial write.
    pub async fn write_image(
        &self,
        storage: &dyn Storage,
        disk: &Volume,
        image: &Path,
    ) -> Result<ImageFormat, StorageError> {
        if let Some(records) = storage.capabilities().recorder {
            return records.write_image(disk, image).await;
        }
        let path = image.to_owned();
        let images = self.images.clone();
        let image =
            self.run_blocking("read an image", move || ImageFile::open(&path, &images)).await?;
        let format = image.format();
        let size_bytes = disk.size.bytes();
        let write = move |device: &Path| {
            image.check_fits(size_bytes)?;
            let file = open(device)?;
            image.copy_to(&Target { writer: BulkWriter::new(&file), path: device, size_bytes })
        };
        with_device(&*self.blocking, storage, disk, "write an image", write).await?;
        Ok(format)
    }

    /// Copies a raw file to the start of a disk and flushes the disk. The format is not probed,
    /// because a guest may have written the first bytes of the file.
    ///
    /// # Errors
    /// `NotFound` for a missing disk and `ImageTooLarge`, both before anything is written. `Io` if
    /// the file is missing, or if reading or writing fails.
    pub async fn write_raw(
        &self,
        storage: &dyn Storage,
        disk: &Volume,
        image: PathBuf,
    ) -> Result<(), StorageError> {
        if let Some(records) = storage.capabilities().recorder {
            return records.write_image(disk, &image).await.map(drop);
        }
        let disk_bytes = disk.size.bytes();
        let write = move |device: &Path| {
            let source = File::open(&image).map_err(io_error("open", &image))?;
            let image_bytes = source.metadata().map_err(io_error("read", &image))?.len();
            if image_bytes > disk_bytes {
                return Err(StorageError::ImageTooLarge { path: image, image_bytes, disk_bytes });
            }
            let file = open(device)?;
            let copied = BulkWriter::new(&file).copy(&source, image_bytes);
            copied.and_then(|()| file.sync_all()).map_err(io_error("write an image to", device))
        };
        with_device(&*self.blocking, storage, disk, "write an image", write).await
    }

    /// Makes a range of a disk read as zeros, and flushes the disk. A range that reaches the end of
    /// the disk also covers any extra space of the device.
    ///
    /// # Errors
    /// `NotFound` or [`StorageError::OutOfRange`], both before anything is written. `Io` if writing
    /// fails.
    pub async fn wipe(
        &self,
        storage: &dyn Storage,
        disk: &Volume,
        offset: MiB,
        size: MiB,
    ) -> Result<(), StorageError> {
        if let Some(records) = storage.capabilities().recorder {
            return records.wipe(disk, offset, size).await;
        }
        check_range(disk, offset, size)?;
        let is_thin = storage.allocates_on_demand();
        let is_last = offset.0 + size.0 == disk.size.0;
        let wipe = move |device: &Path| {
            let mut file = open(device)?;
            let device_end = file.seek(SeekFrom::End(0)).map_err(io_error("measure", device))?;
            let range =
                offset.bytes()..if is_last { device_end } else { offset.bytes() + size.bytes() };
            wipe_device(&file, range, is_thin).map_err(io_error("wipe", device))
        };
        storage.deallocate(disk, offset, size).await?;
        with_device(&*self.blocking, storage, disk, "wipe a disk", wipe).await
    }

    /// Copies a disk or snapshot to the start of another disk on this node, and verifies the copy.
    /// The two disks may belong to different storage backends.
    ///
    /// # Errors
    /// `NotFound`, `NoData`, or [`StorageError::OutOfRange`] if the target is smaller, all before
    /// anything is written. `Io` if reading, writing or verifying fails.
    pub async fn copy(
        &self,
        source_storage: &dyn Storage,
        source: &Volume,
        target_storage: &dyn Storage,
        target: &Volume,
    ) -> Result<(), StorageError> {
        check_range(target, MiB(0), source.size)?;
        let path = attach(source_storage, source).await?;
        let is_thin = target_storage.allocates_on_demand();
        let copy = move |device: &Path| {
            let source = File::open(&path).map_err(io_error("open", &path))?;
            copy_device(&source, &open(device)?, is_thin)
                .map_err(io_error("copy a disk to", device))
        };
        let copied =
            with_device(&*self.blocking, target_storage, target, "copy a disk", copy).await;
        copied.and(source_storage.detach(source).await)
    }

    /// Allocates the holes of a file-based disk. A guest may be using the disk.
    ///
    /// # Errors
    /// `NotFound` if the disk does not exist, and `Io` if there is not enough free space.
    pub async fn allocate_holes(
        &self,
        storage: &dyn Storage,
        disk: &Volume,
    ) -> Result<(), StorageError> {
        let path = attach(storage, disk).await?;
        let whole_disk = 0..disk.size.bytes();
        let reserve = move || {
            sparse::reserve(&open(&path)?, whole_disk).map_err(io_error("reserve space for", &path))
        };
        self.run_blocking("reserve space", reserve).await
    }

    /// Runs `work` on the blocking thread pool. `action` describes it in error messages.
    pub fn run_blocking<'a, T: Send + 'static>(
        &'a self,
        action: &'static str,
        work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> BoxFuture<'a, Result<T, StorageError>> {
        Box::pin(run(&*self.blocking, action, work))
    }
}

pub(crate) async fn run<T: Send + 'static>(
    blocking: &dyn Blocking,
    action: &'static str,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    let result = run_blocking(blocking, work).await;
    result.map_err(|source| StorageError::NoThread { attempt: action, source })?
}

/// Attaches a disk, runs `work` on its device, and detaches the disk. A disk that was already
/// in use stays attached: a guest keeps its disk while newly added space is wiped.
pub(crate) async fn with_device(
    blocking: &dyn Blocking,
    storage: &dyn Storage,
    disk: &Volume,
    action: &'static str,
    work: impl FnOnce(&Path) -> Result<(), StorageError> + Send + 'static,
) -> Result<(), StorageError> {
    let was_in_use = match storage.capabilities().mirror {
        Some(mirror) => mirror.state(disk).await?.role.is_some_and(|role| role != Secondary),
        None => storage.find(disk).await?.is_some_and(|found| found.in_use),
    };
    let device = attach(storage, disk).await?;
    let result = run(blocking, action, move || {
        let _guard = DeviceLock::acquire(&device);
        work(&device)
    });
    let result = result.await;
    let detached = if was_in_use { Ok(()) } else { storage.detach(disk).await };
    result.and(detached)
}

/// Copies the whole source device, regardless of the disk size in the configuration.
fn copy_device(mut source: &File, mut target: &File, is_thin: bool) -> io::Result<()> {
    let length = source.seek(SeekFrom::End(0))?;
    if target.seek(SeekFrom::End(0))? < length {
        return Err(io::Error::other("the source has become larger than the target"));
    }
    let writer = BulkWriter::new(target);
    source.rewind()?;
    if is_thin {
        writer.update(0..length, source)?;
    } else {
        writer.copy(source, length)?;
    }
    target.sync_all()?;
    sparse::drop_cache(target)?;
    source.rewind()?;
    if writer.update(0..length, source)? {
        return Err(io::Error::other("the storage returns other data than were written to it"));
    }
    Ok(())
}

/// Zeroes a range. Discarded blocks need not read as zeros, so on thin storage this reads the range
/// and overwrites whatever is not zero.
fn wipe_device(file: &File, range: Range<u64>, is_thin: bool) -> io::Result<()> {
    let writer = BulkWriter::new(file);
    if is_thin {
        sparse::drop_cache(file)?;
        writer.update(range, io::repeat(0))?;
    } else {
        writer.zero(range)?;
    }
    file.sync_all()
}

pub(crate) async fn attach(storage: &dyn Storage, disk: &Volume) -> Result<PathBuf, StorageError> {
    match storage.attach(disk).await? {
        Device::Path(path) => Ok(path),
        Device::Record | Device::Rbd(_) => {
            storage.detach(disk).await.and(Err(StorageError::NoData(disk.template())))
        }
    }
}

pub(crate) fn io_error(
    attempt: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> StorageError {
    let path: PathBuf = path.to_owned();
    move |source| StorageError::Io { attempt, path, source }
}

pub(crate) fn open(device: &Path) -> Result<File, StorageError> {
    let file = File::options().read(true).write(true).open(device);
    let file = file.map_err(io_error("open", device))?;
    file_locks::lock_for_writing(&file).map_err(io_error("lock", device))?;
    Ok(file)
}
