//! The export that an import fills, with a journal of how far it has come.
//!
//! The journal never records more than has been flushed. It belongs to one state of the source, so
//! that a copy is never put together from two.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable::{self, FileLock};
use serde::{Deserialize, Serialize};

use crate::config;
use crate::error::ConvertError;

const JOURNAL_FILE: &str = "import.json";
const LOCK_FILE: &str = "import.lock";

/// How many bytes are read between two records. Each costs a flush; an interruption repeats them.
const CHECKPOINT_BYTES: u64 = 128 << 20;

#[derive(Default, Serialize, Deserialize)]
struct Journal {
    /// See [`super::DiskSource::stamp`].
    stamp: String,
    complete_disks: BTreeSet<usize>,
    /// How far the first incomplete disk, or the archive with all disks, has been read.
    offset: u64,
}

pub(crate) struct Dumps {
    dir: PathBuf,
    journal: Journal,
    _lock: FileLock,
}

/// The raw file for one disk. What was not written reads as zeros.
pub(crate) struct Dump {
    pub(crate) file: File,
    pub(crate) path: PathBuf,
}

impl Dumps {
    /// Opens or creates the directory, and empties it unless it has a copy with this `stamp`.
    pub(super) fn open(dir: &Path, stamp: &str, may_continue: bool) -> Result<Self, ConvertError> {
        let failed = ConvertError::io("prepare", dir);
        durable::create_dir(dir).map_err(&failed)?;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        fs::set_permissions(dir, private).map_err(&failed)?;
        let lock = FileLock::try_acquire(&dir.join(LOCK_FILE)).map_err(&failed)?;
        let lock = lock.ok_or(ConvertError::Busy)?;
        let recorded = durable::read(&dir.join(JOURNAL_FILE)).map_err(&failed)?;
        let journal = recorded.and_then(|bytes| serde_json::from_slice::<Journal>(&bytes).ok());
        if let Some(journal) = journal.filter(|journal| may_continue && journal.stamp == stamp) {
            return Ok(Self { dir: dir.to_owned(), journal, _lock: lock });
        }
        // These go first, so that nothing describes the files that are removed next.
        for name in [config::FILE, JOURNAL_FILE] {
            durable::remove(&dir.join(name)).map_err(&failed)?;
        }
        for entry in fs::read_dir(dir).map_err(&failed)? {
            let path = entry.map_err(&failed)?.path();
            if path.is_dir() {
                durable::remove_dir(&path).map_err(&failed)?;
            } else if !path.ends_with(LOCK_FILE) {
                durable::remove(&path).map_err(&failed)?;
            }
        }
        let journal = Journal { stamp: stamp.to_owned(), ..Journal::default() };
        Ok(Self { dir: dir.to_owned(), journal, _lock: lock })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether an earlier attempt has copied anything.
    pub(super) fn has_progress(&self) -> bool {
        self.journal.offset > 0 || !self.journal.complete_disks.is_empty()
    }

    pub(crate) fn is_complete(&self, index: usize) -> bool {
        self.journal.complete_disks.contains(&index)
    }

    /// The offset in bytes at which the copy continues.
    pub(crate) fn offset(&self) -> u64 {
        self.journal.offset
    }

    pub(crate) fn path(&self, index: usize) -> PathBuf {
        self.dir.join(config::dump_name(index))
    }

    /// Opens a dump with what it has so far. Only one without any progress is created.
    pub(crate) fn open_dump(&self, index: usize) -> Result<Dump, ConvertError> {
        let path = self.path(index);
        let is_new = self.offset() == 0 && !self.is_complete(index);
        let mut options = File::options();
        let opened = options.read(true).write(true).create(is_new).truncate(is_new).mode(0o600);
        let file = opened.open(&path).map_err(ConvertError::io("open", &path))?;
        Ok(Dump { file, path })
    }

    /// Notes that everything before `offset` has been written to these dumps.
    pub(crate) fn advance<'a>(
        &mut self,
        offset: u64,
        dumps: impl IntoIterator<Item = &'a Dump>,
    ) -> Result<(), ConvertError> {
        if offset < self.journal.offset + CHECKPOINT_BYTES {
            return Ok(());
        }
        dumps.into_iter().try_for_each(Dump::flush)?;
        self.journal.offset = offset;
        self.write_journal()
    }

    /// Records that these disks are complete. Their dumps must have been flushed.
    pub(crate) fn complete(
        &mut self,
        disks: impl IntoIterator<Item = usize>,
    ) -> Result<(), ConvertError> {
        self.journal.complete_disks.extend(disks);
        self.journal.offset = 0;
        self.write_journal()
    }

    fn write_journal(&self) -> Result<(), ConvertError> {
        let path = self.dir.join(JOURNAL_FILE);
        let text = serde_json::json!(self.journal).to_string();
        durable::write(&path, text.as_bytes()).map_err(ConvertError::io("write", &path))
    }

    pub(super) fn discard(self) -> Result<(), ConvertError> {
        let failed = ConvertError::io("remove", &self.dir);
        durable::remove(&self.dir.join(JOURNAL_FILE)).map_err(&failed)?;
        durable::remove_dir(&self.dir).map_err(failed)
    }
}

impl Dump {
    pub(crate) fn flush(&self) -> Result<(), ConvertError> {
        self.file.sync_all().map_err(self.write_error())
    }

    pub(crate) fn set_length(&self, bytes: u64) -> Result<(), ConvertError> {
        self.file.set_len(bytes).map_err(self.write_error())
    }

    pub(crate) fn write_error(&self) -> impl Fn(std::io::Error) -> ConvertError {
        ConvertError::io("write", &self.path)
    }
}
