//! Converts the images of a package to raw dumps, and dumps to images.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use gantry_host::{BulkWriter, ImagePaths, tail};
use gantry_model::units::MiB;
use gantry_storage::{ImageFile, ImageProblem, StorageError};

use crate::args::DiskFormat;
use crate::compression::Filter;
use crate::error::ConvertError;
use crate::files;
use crate::machine::{Disk, Image};

const QEMU_IMG: &str = "/usr/bin/qemu-img";

/// The reason why a disk image of a package is rejected. All sizes are in bytes.
#[derive(Debug, thiserror::Error)]
enum ImageError {
    #[error("it is shorter than its disk of {capacity} bytes; copy it again")]
    ShorterThanDisk { capacity: u64 },
    #[error("it has {found} bytes instead of {listed}; copy the package again")]
    Truncated { found: u64, listed: u64 },
    #[error("it {0}")]
    Unfit(ImageProblem),
}

/// Converts a disk of the package in `dir` to a new raw dump, rounded up to whole MiB, and flushes
/// it. Returns the dump's length in bytes.
pub(crate) fn convert_to_dump(dir: &Path, disk: &Disk, path: &Path) -> Result<u64, ConvertError> {
    let dump = files::create(path)?;
    let failed = ConvertError::io("write", path);
    dump.write_all_at(&disk.content, 0).map_err(&failed)?;
    if let Some(image) = &disk.image {
        let file = open_image(dir, image, path.parent().unwrap_or(path))?;
        if write_raw(image, &file, &dump, path)? {
            check_raw_length(image, disk, dump.metadata().map_err(&failed)?.len())?;
        }
    }
    let bytes = dump.metadata().map_err(&failed)?.len().max(disk.capacity_bytes).max(1);
    let bytes = MiB(bytes.div_ceil(MiB(1).bytes())).bytes();
    dump.set_len(bytes).and_then(|()| dump.sync_all()).map_err(failed)?;
    Ok(bytes)
}

/// Opens an image. A compressed one is first unpacked into an unnamed file in `scratch`.
fn open_image(dir: &Path, image: &Image, scratch: &Path) -> Result<File, ConvertError> {
    let file = image.open(dir)?;
    let found = files::length(&file, &image.file)?;
    if let Some(listed) = image.file_bytes.filter(|listed| found < *listed) {
        let problem = ImageError::Truncated { found, listed };
        return Err(ConvertError::invalid(&image.file, problem));
    }
    if !image.is_gzip {
        return Ok(file);
    }
    let unpack = || {
        let unpacked = tempfile::tempfile_in(scratch)?;
        files::write_sparse(&mut Filter::gunzip(file)?, &unpacked).map(|_| unpacked)
    };
    unpack().map_err(ConvertError::io("decompress", Path::new(&image.file)))
}

/// Writes the image's content to `dump`. Returns whether the image is raw.
fn write_raw(image: &Image, file: &File, dump: &File, path: &Path) -> Result<bool, ConvertError> {
    if image.is_raw() {
        return copy(file, dump, path).map(|()| true);
    }
    let is_named_raw = image.file.trim_end_matches(".gz").ends_with(".raw");
    match probe(file).and_then(|probed| probed.convert_to_raw(dump, path)) {
        Ok(()) => Ok(is_named_raw),
        Err(error) if is_named_raw && is_unknown(&error) => copy(file, dump, path).map(|()| true),
        Err(error) => Err(image_error(image, error)),
    }
}

fn image_error(image: &Image, error: StorageError) -> ConvertError {
    match error {
        StorageError::UnsupportedImage { problem, .. } => {
            ConvertError::invalid(&image.file, ImageError::Unfit(problem))
        }
        _ => ConvertError::Image { file: image.file.clone(), source: Box::new(error) },
    }
}

/// Returns the size of a disk in bytes, and rejects an image that is unfit as far as its header
/// and its length show. The size of a compressed image is only known afterwards.
pub(crate) fn measure(dir: &Path, disk: &Disk) -> Result<u64, ConvertError> {
    let is_readable = |image: &&Image| !image.is_gzip && image.extents.is_empty();
    let Some(image) = disk.image.as_ref().filter(is_readable) else {
        return Ok(disk.capacity_bytes);
    };
    let mut file = open_image(dir, image, dir)?;
    if !image.is_raw() {
        match probe(&file) {
            Ok(probed) => return Ok(probed.disk_size().bytes()),
            Err(error) if image.file.ends_with(".raw") && is_unknown(&error) => {}
            Err(error) => return Err(image_error(image, error)),
        }
    }
    let length = file.seek(SeekFrom::End(0));
    let length = length.map_err(ConvertError::io("read", Path::new(&image.file)))?;
    check_raw_length(image, disk, length).map(|()| length)
}

/// Only the length reveals that a raw image is truncated. Capacities are rounded up to MiB.
fn check_raw_length(image: &Image, disk: &Disk, length: u64) -> Result<(), ConvertError> {
    let capacity = disk.capacity_bytes;
    if image.file_bytes.is_none()
        && disk.firmware().is_none()
        && length + MiB(1).bytes() <= capacity
    {
        return Err(ConvertError::invalid(&image.file, ImageError::ShorterThanDisk { capacity }));
    }
    Ok(())
}

/// Probes the format through the open file, because its path may have been replaced by a symlink.
fn probe(file: &File) -> Result<ImageFile, StorageError> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    ImageFile::open(Path::new(&path), &ImagePaths::allow_all())
}

fn is_unknown(error: &StorageError) -> bool {
    matches!(error, StorageError::UnsupportedImage { problem: ImageProblem::Unknown { .. }, .. })
}

/// Whether a dump begins with neither a partition table nor a file system.
pub(crate) fn has_unknown_content(path: &Path) -> bool {
    ImageFile::open(path, &ImagePaths::allow_all()).is_err_and(|error| is_unknown(&error))
}

fn copy(mut from: &File, to: &File, path: &Path) -> Result<(), ConvertError> {
    let copied = from.metadata().and_then(|metadata| {
        if metadata.is_file() {
            BulkWriter::sparse(to).copy(from, metadata.len())
        } else {
            files::write_sparse(&mut from, to).map(drop)
        }
    });
    copied.map_err(ConvertError::io("write", path))
}

/// Writes a raw dump to a new image at an absolute path.
pub(crate) fn convert_to_image(
    dump: File,
    format: DiskFormat,
    path: &Path,
) -> Result<(), ConvertError> {
    let image = files::create(path)?;
    if format == DiskFormat::Raw {
        return copy(&dump, &image, path);
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "no deadline fits every disk, and the user's Ctrl-C has to reach the program"
    )]
    let mut command = std::process::Command::new(QEMU_IMG);
    // With `-f raw`, QEMU does not interpret what the guest has written.
    command.args(["convert", "-f", "raw", "-O", format.name()]);
    if format == DiskFormat::Vmdk {
        // VMware accepts only this subformat in a package.
        command.args(["-o", "subformat=streamOptimized,adapter_type=lsilogic"]);
    }
    let output = command.arg("/proc/self/fd/0").arg(path).stdin(dump).output();
    let output = output.map_err(ConvertError::io("run (from qemu-utils)", Path::new(QEMU_IMG)))?;
    if output.status.success() {
        return Ok(());
    }
    let message = format!("qemu-img ended with {}: {}", output.status, tail(&output.stderr));
    Err(ConvertError::io("write", path)(io::Error::other(message)))
}

/// Compresses `file` into a new file at `path`.
pub(crate) fn compress(file: File, path: &Path) -> Result<(), ConvertError> {
    let packed = files::create(path)?;
    let written = Filter::gzip(file).and_then(|mut gzip| files::write_sparse(&mut gzip, &packed));
    written.map(drop).map_err(ConvertError::io("write", path))
}
