//! Opens and writes the files of a package or export.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt};
use std::path::Path;

use gantry_host::{BulkWriter, stall};
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rustix::fs::{Mode, OFlags};

use crate::args::DiskFormat;
use crate::error::ConvertError;
use crate::machine::Image;

/// The copy buffer's size. A lower value takes more system calls; a higher one finds fewer holes.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// Why a file of a package or export is not read.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error("a reference must be a plain file name, without a directory or URL")]
    UnsafeName,
    #[error("it must be a regular file, not a link or device")]
    NotRegular,
    #[error("it must not exceed {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error("it must be text in UTF-8")]
    NotUtf8,
    #[error("another program has it open; shut the guest down first")]
    InUse,
}

/// Whether an untrusted name stays within its directory and is not a URL.
pub(crate) fn is_plain_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name)
        && !name.contains(|character: char| character.is_control() || "/\\:".contains(character))
}

/// Opens a regular file that is directly in `dir`.
pub(crate) fn open_in(dir: &Path, name: &str) -> Result<File, ConvertError> {
    if !is_plain_name(name) {
        return Err(ConvertError::invalid(name, FileError::UnsafeName));
    }
    // Without NONBLOCK, opening a pipe would wait forever.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let irregular = || ConvertError::invalid(name, FileError::NotRegular);
    let failed = ConvertError::io("open", Path::new(name));
    let file = match rustix::fs::open(dir.join(name), flags, Mode::empty()) {
        Err(rustix::io::Errno::LOOP) => return Err(irregular()),
        opened => File::from(opened.map_err(|errno| failed(errno.into()))?),
    };
    if file.metadata().map_err(failed)?.is_file() { Ok(file) } else { Err(irregular()) }
}

impl Image {
    /// A guest can write the header of any format to its disk, so such an image is never probed.
    pub(crate) fn is_raw(&self) -> bool {
        self.format == DiskFormat::Raw.uri()
    }

    /// Opens the image of a package in `dir`, unless a guest may still be writing to it.
    pub(crate) fn open(&self, dir: &Path) -> Result<File, ConvertError> {
        let file = match &self.host_path {
            Some(path) => open_file_or_device(path)?,
            None => open_in(dir, &self.file)?,
        };
        if is_locked(&file) {
            return Err(ConvertError::invalid(&self.file, FileError::InUse));
        }
        Ok(file)
    }
}

fn open_file_or_device(path: &Path) -> Result<File, ConvertError> {
    let kind = path.metadata().map_err(ConvertError::io("open", path))?.file_type();
    if !kind.is_file() && !kind.is_block_device() {
        return Err(ConvertError::invalid(path, FileError::NotRegular));
    }
    File::open(path).map_err(ConvertError::io("open", path))
}

/// QEMU locks some bytes of each image that it uses.
fn is_locked(file: &File) -> bool {
    let mut lock =
        libc::flock { l_type: libc::F_WRLCK as _, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok() && i32::from(lock.l_type) != libc::F_UNLCK
}

pub(crate) fn length(file: &File, name: &str) -> Result<u64, ConvertError> {
    Ok(file.metadata().map_err(ConvertError::io("read", Path::new(name)))?.len())
}

pub(crate) fn read_text(
    file: impl Read,
    path: &Path,
    bytes_max: usize,
) -> Result<String, ConvertError> {
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(ConvertError::io("read", path))?;
    if bytes.len() > bytes_max {
        return Err(ConvertError::invalid(path, FileError::TooLarge { bytes_max }));
    }
    String::from_utf8(bytes).map_err(|_| ConvertError::invalid(path, FileError::NotUtf8))
}

/// Creates a file that only its owner can read, because disks contain secrets.
pub(crate) fn create(path: &Path) -> Result<File, ConvertError> {
    let created = File::options().read(true).write(true).create_new(true).mode(0o600).open(path);
    created.map_err(ConvertError::io("create", path))
}

pub(crate) fn write_text(path: &Path, text: &str) -> Result<(), ConvertError> {
    let written = write_sparse(&mut text.as_bytes(), &create(path)?);
    written.map(drop).map_err(ConvertError::io("write", path))
}

/// Writes the chunks of `bytes` that are not all zeros.
pub(crate) fn write_nonzero(to: &BulkWriter<'_>, mut offset: u64, bytes: &[u8]) -> io::Result<()> {
    static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];
    for chunk in bytes.chunks(CHUNK_BYTES) {
        if *chunk != ZEROS[..chunk.len()] {
            to.write(offset, chunk)?;
        }
        offset += chunk.len() as u64;
    }
    stall::set_write_position(offset);
    stall::report_progress();
    Ok(())
}

/// Fills a new file, with holes for zeros, and returns its length. Fails before the file system
/// is full.
pub(crate) fn write_sparse(from: &mut dyn Read, to: &File) -> io::Result<u64> {
    let writer = BulkWriter::sparse(to);
    let mut offset = 0;
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    loop {
        chunk.clear();
        let n_bytes = from.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        if n_bytes == 0 {
            return to.set_len(offset).map(|()| offset);
        }
        write_nonzero(&writer, offset, &chunk)?;
        offset += n_bytes as u64;
    }
}
