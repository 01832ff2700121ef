//! The files with the saved memory of guests. These functions block.
//!
//! ```text
//! <base>/saved-memory/            mode 0700: memory contains the secrets of its guest
//!   <instance>.<memory id>        QEMU's migration stream, a record, and a footer
//!   <instance>.<memory id>.new    the same, until it is complete and flushed
//! ```
//!
//! The footer is written last, so a truncated file has none. A complete file never changes.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use gantry_host::fs::durable;
use gantry_host::{BulkWriter, stall};
use gantry_model::config::MemoryId;
use gantry_model::formats::Version;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::facts::MovableGuest;
use serde::{Deserialize, Serialize};

use crate::error::{HvError, io_error};
use crate::kvm::lifecycle::records::RECORD_VERSION;

const PARTIAL_SUFFIX: &str = ".new";

/// The last bytes of a file. The length and the CRC-32 of the record come before them.
const MAGIC: [u8; 8] = *b"GANTRYVM";
const FOOTER_BYTES: u64 = 16;

/// A record has some kilobytes. A higher limit lets a damaged footer claim more memory.
const RECORD_BYTES_MAX: u64 = 16 << 20;

/// The size of the copy buffer. A smaller one costs more system calls, a larger one more cache.
const CHUNK_BYTES: usize = 1 << 20;

/// How much is written between two flushes in the background.
const FLUSH_BYTES: u64 = 16 << 20;

/// Describes the stream that precedes it.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SavedRecord {
    version: Version<RECORD_VERSION>,
    pub(super) guest: MovableGuest,
    stream_bytes: u64,
    /// QEMU does not notice damage in the pages of its stream.
    stream_crc32: u32,
}

/// The directory with all saved memory of a node.
#[derive(Clone)]
pub(crate) struct MemoryFiles {
    dir: PathBuf,
}

/// A file that has a stream, which QEMU may not have completed.
pub(super) struct PartialFile {
    file: File,
    path: PathBuf,
    final_path: PathBuf,
    stream_bytes: u64,
    stream_crc32: u32,
}

/// A complete file.
pub(super) struct SavedFile {
    file: File,
    path: PathBuf,
    pub(super) record: SavedRecord,
}

impl MemoryFiles {
    pub(super) fn new(base: &Path) -> Self {
        Self { dir: base.join("saved-memory") }
    }

    fn path(&self, instance: InstanceUuid, memory: MemoryId) -> PathBuf {
        self.dir.join(format!("{instance}.{memory}"))
    }

    fn partial_path(&self, instance: InstanceUuid, memory: MemoryId) -> PathBuf {
        self.dir.join(format!("{instance}.{memory}{PARTIAL_SUFFIX}"))
    }

    /// Writes `stream` to a new file. Fails before the file system is full.
    pub(super) fn receive(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
        stream: impl Read,
        bytes_max: u64,
    ) -> Result<PartialFile, HvError> {
        let path = self.partial_path(instance, memory);
        let write = || {
            durable::create_dir(&self.dir)?;
            std::fs::set_permissions(&self.dir, Permissions::from_mode(0o700))?;
            durable::remove(&path)?;
            let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
            let (stream_bytes, stream_crc32) = copy_stream(stream, &file, bytes_max)?;
            Ok((file, stream_bytes, stream_crc32))
        };
        let (file, stream_bytes, stream_crc32) = write().map_err(io_error("write", &path))?;
        let final_path = self.path(instance, memory);
        Ok(PartialFile { file, path, final_path, stream_bytes, stream_crc32 })
    }

    /// Opens a complete file, and reads its record.
    pub(super) fn open(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> Result<Option<SavedFile>, HvError> {
        let path = self.path(instance, memory);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error("open", &path)(error)),
        };
        let record = read_record(&file, &path)?;
        Ok(Some(SavedFile { file, path, record }))
    }

    /// Whether the memory is complete. A crash may have come before its name was flushed.
    pub(super) fn confirm(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> Result<bool, HvError> {
        let path = self.path(instance, memory);
        let exists = path.try_exists().map_err(io_error("look for", &path))?;
        if exists {
            durable::sync_parent(&path).map_err(io_error("flush", &self.dir))?;
        }
        Ok(exists)
    }

    pub(super) fn link(
        &self,
        instance: InstanceUuid,
        from: MemoryId,
        to: MemoryId,
    ) -> Result<(), HvError> {
        if self.confirm(instance, to)? {
            return Ok(());
        }
        let path = self.path(instance, to);
        match std::fs::hard_link(self.path(instance, from), &path) {
            Ok(()) => durable::sync_parent(&path).map_err(io_error("flush", &self.dir)),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(HvError::NoSavedMemory),
            Err(error) => Err(io_error("create", &path)(error)),
        }
    }

    pub(super) fn discard(&self, instance: InstanceUuid, memory: MemoryId) -> Result<(), HvError> {
        for path in [self.path(instance, memory), self.partial_path(instance, memory)] {
            durable::remove(&path).map_err(io_error("remove", &path))?;
        }
        Ok(())
    }

    /// Durably removes the memory of the instance's suspensions. Its space is freed when the
    /// returned files are dropped.
    pub(crate) fn unlink_suspensions(&self, instance: InstanceUuid) -> Result<Vec<File>, HvError> {
        let mut files = Vec::new();
        for (owner, memory) in self.list()? {
            if owner == instance && matches!(memory, MemoryId::Suspension(_)) {
                files.extend(File::open(self.path(instance, memory)).ok());
                self.discard(instance, memory)?;
            }
        }
        Ok(files)
    }

    pub(super) fn list(&self) -> Result<Vec<(InstanceUuid, MemoryId)>, HvError> {
        let entries = match std::fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io_error("list", &self.dir)(error)),
        };
        let mut found = Vec::new();
        for entry in entries {
            let name = entry.map_err(io_error("list", &self.dir))?.file_name();
            found.extend(name.to_str().and_then(parse_name));
        }
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }
}

/// Returns the length and the CRC-32 of the stream. A second thread flushes meanwhile, so that the
/// disk does not wait for QEMU, or QEMU for the disk.
fn copy_stream(mut stream: impl Read, file: &File, bytes_max: u64) -> io::Result<(u64, u32)> {
    let (request_flush, requests) = mpsc::sync_channel(1);
    thread::scope(move |scope| {
        let flush = move || requests.iter().try_for_each(|()| file.sync_data());
        let flusher =
            thread::Builder::new().name("flush-memory".into()).spawn_scoped(scope, flush)?;
        let writer = BulkWriter::sparse(file);
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut hasher = crc32fast::Hasher::new();
        let mut stream_bytes = 0;
        loop {
            let chunk = match stream.read(&mut buffer) {
                Ok(0) => break,
                Ok(length) => &buffer[..length],
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            if stream_bytes > bytes_max {
                return Err(io::Error::other("QEMU sends more than the guest's memory"));
            }
            hasher.update(chunk);
            writer.write(stream_bytes, chunk)?;
            let before = stream_bytes;
            stream_bytes += chunk.len() as u64;
            if stream_bytes / FLUSH_BYTES > before / FLUSH_BYTES {
                let _is_busy = request_flush.try_send(());
            }
        }
        drop(request_flush);
        // Linux reports a failed write only to the first flush.
        flusher.join().map_err(|_| io::Error::other("the thread that flushes has panicked"))??;
        Ok((stream_bytes, hasher.finalize()))
    })
}

fn parse_name(name: &str) -> Option<(InstanceUuid, MemoryId)> {
    let (instance, memory) = name.strip_suffix(PARTIAL_SUFFIX).unwrap_or(name).split_once('.')?;
    Some((instance.parse().ok()?, memory.parse().ok()?))
}

impl PartialFile {
    /// Completes the file, flushes it, and gives it its name.
    pub(super) fn commit(self, guest: MovableGuest) -> Result<(), HvError> {
        let Self { file, path, final_path, stream_bytes, stream_crc32 } = self;
        let record = SavedRecord { version: Version, guest, stream_bytes, stream_crc32 };
        let write = || {
            let mut tail = gantry_wire::encode(&record).map_err(io::Error::other)?;
            let length = u32::try_from(tail.len()).map_err(io::Error::other)?;
            let crc32 = crc32fast::hash(&tail);
            tail.extend([&length.to_le_bytes()[..], &crc32.to_le_bytes(), &MAGIC].concat());
            BulkWriter::new(&file).write(stream_bytes, &tail)?;
            file.sync_all()?;
            durable::rename(&path, &final_path)
        };
        write().map_err(io_error("write", &path))
    }
}

fn read_record(file: &File, path: &Path) -> Result<SavedRecord, HvError> {
    let damaged = |reason| HvError::MemoryDamaged { path: path.to_owned(), reason };
    let truncated = || damaged("its end is missing");
    let size = file.metadata().map_err(io_error("read", path))?.len();
    let footer_offset = size.checked_sub(FOOTER_BYTES).ok_or_else(truncated)?;
    let mut footer = [0; FOOTER_BYTES as usize];
    file.read_exact_at(&mut footer, footer_offset).map_err(io_error("read", path))?;
    if !footer.ends_with(&MAGIC) {
        return Err(truncated());
    }
    let word = |offset: usize| u32::from_le_bytes(std::array::from_fn(|i| footer[offset + i]));
    let unreadable = || damaged("its description of the guest is unreadable");
    let length = u64::from(word(0));
    let offset = footer_offset.checked_sub(length).filter(|_| length <= RECORD_BYTES_MAX);
    let offset = offset.ok_or_else(unreadable)?;
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, offset).map_err(io_error("read", path))?;
    if crc32fast::hash(&bytes) != word(4) {
        return Err(unreadable());
    }
    let record: SavedRecord = gantry_wire::decode(&bytes)
        .map_err(|error| io_error("decode", path)(io::Error::other(error)))?;
    if record.stream_bytes != offset {
        return Err(damaged("its length has changed"));
    }
    Ok(record)
}

impl SavedFile {
    /// Sends the stream to QEMU. Its end has the state of the devices, from which QEMU writes to
    /// the TPM's disk, so the last chunk is only sent if the checksum is right.
    ///
    /// Success does not mean that QEMU has taken it. A QEMU that refuses a stream exits, and the
    /// rest is still checked, because damage is the more useful explanation.
    pub(super) fn send(self, mut qemu: impl Write) -> Result<(), HvError> {
        let Self { mut file, path, record } = self;
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut hasher = crc32fast::Hasher::new();
        let mut is_connected = true;
        let mut remaining = record.stream_bytes;
        while remaining > 0 {
            // The first chunk is the short one.
            let length = (remaining - 1) % CHUNK_BYTES as u64 + 1;
            let chunk = &mut buffer[..length as usize];
            file.read_exact(chunk).map_err(io_error("read", &path))?;
            hasher.update(chunk);
            remaining -= length;
            if remaining == 0 && hasher.clone().finalize() != record.stream_crc32 {
                return Err(HvError::MemoryDamaged { path, reason: "its checksum is wrong" });
            }
            is_connected = is_connected && qemu.write_all(chunk).is_ok();
            stall::report_progress();
        }
        Ok(())
    }
}
