//! Opens the journal file, at startup and again after a disk error.

use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::{BackendError, Builder, Database, StorageBackend};

use super::JournalError;
use super::tables::{FORMAT, META_FORMAT, Tables};

/// The size of the page cache. It holds the steps of unsettled jobs, a few hundred kilobytes on a
/// busy node. A lower value makes lookups read the disk; a higher one wastes memory on every node.
const CACHE_BYTES: usize = 512 * 1024;

/// Where a journal is kept.
#[derive(Clone)]
pub enum Medium {
    /// A file.
    File(PathBuf),
    /// A custom backend, such as a simulated disk: a name for messages, and a factory. The factory
    /// is called again when the journal is reopened after a failure.
    Backend(PathBuf, Arc<dyn Fn() -> Box<dyn StorageBackend> + Send + Sync>),
}

impl std::fmt::Debug for Medium {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Medium").field(&self.path()).finish()
    }
}

impl Medium {
    pub(super) fn path(&self) -> &Path {
        match self {
            Self::File(path) | Self::Backend(path, _) => path,
        }
    }

    /// Wraps a database error.
    pub(super) fn wrap_error(
        &self,
        attempt: &'static str,
        source: impl Into<redb::Error>,
    ) -> JournalError {
        JournalError::Disk {
            attempt,
            path: self.path().to_owned(),
            source: Arc::new(source.into()),
        }
    }

    /// Runs `work` and turns a panic into an error, because redb panics on some damaged files.
    pub(super) fn catch_panic<T>(
        &self,
        attempt: &'static str,
        work: impl FnOnce() -> Result<T, JournalError>,
    ) -> Result<T, JournalError> {
        std::panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
            let reason = "its content contradicts itself".to_owned();
            Err(self.wrap_error(attempt, redb::Error::Corrupted(reason)))
        })
    }

    /// Opens or creates the database, and checks its format.
    pub(super) fn open(&self) -> Result<Database, JournalError> {
        let db = match self {
            Self::File(path) => self.open_file(path)?,
            Self::Backend(_, make) => {
                let db = builder()
                    .create_with_backend(BoxedBackend(make()))
                    .map_err(|error| self.wrap_error("open", error))?;
                self.write_format(&db)?;
                db
            }
        };
        self.check_format(&db)?;
        Ok(db)
    }

    /// Creates a new file under a temporary name, so that a partly created journal is never opened.
    fn open_file(&self, path: &Path) -> Result<Database, JournalError> {
        let io_error =
            |attempt| move |error: std::io::Error| self.wrap_error(attempt, to_redb_error(error));
        if !path.try_exists().map_err(io_error("look for"))? {
            let temp_path = path.with_extension("redb.new");
            if temp_path.try_exists().map_err(io_error("look for"))? {
                std::fs::remove_file(&temp_path).map_err(io_error("remove the incomplete"))?;
            }
            let db =
                builder().create(&temp_path).map_err(|error| self.wrap_error("make", error))?;
            self.write_format(&db)?;
            drop(db);
            std::fs::rename(&temp_path, path).map_err(io_error("name"))?;
            if let Some(dir) = path.parent() {
                std::fs::File::open(dir)
                    .and_then(|dir| dir.sync_all())
                    .map_err(io_error("flush the directory of"))?;
            }
        }
        builder().open(path).map_err(|error| self.wrap_error("open", error))
    }

    /// Writes the format number if the file has none.
    fn write_format(&self, db: &Database) -> Result<(), JournalError> {
        let write = || {
            let txn = begin_write(db)?;
            {
                let mut tables = Tables::open(&txn)?;
                if tables.meta(META_FORMAT)? == 0 {
                    tables.set_meta(META_FORMAT, FORMAT)?;
                }
            }
            Ok::<_, redb::Error>(txn.commit()?)
        };
        write().map_err(|error| self.wrap_error("make", error))
    }

    fn check_format(&self, db: &Database) -> Result<(), JournalError> {
        let read = || {
            let txn = begin_write(db)?;
            let found = Tables::open(&txn)?.meta(META_FORMAT)?;
            txn.abort()?;
            Ok::<_, redb::Error>(found)
        };
        let found = read().map_err(|error| self.wrap_error("read", error))?;
        if found != FORMAT {
            let path = self.path().to_owned();
            return Err(JournalError::Format { path, found, supported: FORMAT });
        }
        Ok(())
    }
}

/// Begins a transaction with two-phase commit. One-phase commit has lost data in double crashes.
pub(super) fn begin_write(db: &Database) -> Result<redb::WriteTransaction, redb::Error> {
    let mut txn = db.begin_write()?;
    txn.set_two_phase_commit(true);
    Ok(txn)
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    // By default redb trusts the pages, so damage would only show in the middle of a call.
    builder.set_check_integrity_on_open(true);
    builder
}

fn to_redb_error(error: std::io::Error) -> redb::Error {
    redb::Error::Io(error)
}

/// A type-erased backend.
#[derive(Debug)]
struct BoxedBackend(Box<dyn StorageBackend>);

impl StorageBackend for BoxedBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }
}
