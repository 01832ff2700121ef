//! A key-value store for the state of the fake backends, which survives the crash of a node agent.
//!
//! The simulation keeps it in memory; daemons that share a machine keep it in a file. Every access
//! is exclusive among all users of the same store.
//!
//! The file is an append-only log, so the cost of an access depends on its changes and not on the
//! size of the store. Each process keeps the records in memory and reads only what others have
//! appended since. The changes of one access form one atomic frame. Nothing is flushed: the state
//! need not survive a power loss, and flushes would dominate the cost.

mod log;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use log::{Change, LogFile};
use parking_lot::Mutex;

use crate::fs::durable;
use crate::fs::durable::FileLock;

/// A store of named byte records.
#[derive(Debug)]
pub struct RecordStore {
    /// The directory of the file, if there is one.
    directory: Option<PathBuf>,
    content: Mutex<Content>,
}

#[derive(Debug, Default)]
struct Content {
    records: BTreeMap<String, Vec<u8>>,
    /// The open log file; `None` before the first access and after a failed one.
    file: Option<LogFile>,
}

impl RecordStore {
    /// Creates an empty store in memory.
    #[must_use]
    pub fn in_memory() -> Self {
        Self { directory: None, content: Mutex::default() }
    }

    /// Opens the store in this directory, and creates the directory if necessary. Blocks.
    ///
    /// # Errors
    /// The OS error if the directory cannot be created.
    pub fn in_directory(path: &Path) -> io::Result<Self> {
        durable::create_dir(path)?;
        Ok(Self { directory: Some(path.to_owned()), content: Mutex::default() })
    }

    /// Runs `work` with exclusive access to the records. Blocks if the store is in a directory.
    /// Changes that `work` made before it failed are kept.
    ///
    /// # Errors
    /// The error of `work`, an OS error, or `InvalidData` if the file is damaged.
    pub fn with_exclusive_access<R>(
        &self,
        work: impl FnOnce(&mut Records<'_>) -> io::Result<R>,
    ) -> io::Result<R> {
        let mut content = self.content.lock();
        let Some(directory) = &self.directory else {
            return work(&mut Records { records: &mut content.records, changes: None });
        };
        let _lock = FileLock::acquire(&directory.join(".lock"))?;
        let mut file = LogFile::catch_up(directory, content.file.take(), &mut content.records)?;
        let mut changes = Vec::new();
        let mut records = Records { records: &mut content.records, changes: Some(&mut changes) };
        let outcome = work(&mut records);
        // If this fails, memory is ahead of the file, so the next access reloads the whole file.
        file.append(&changes)?;
        if file.needs_compaction(&content.records) {
            file = LogFile::compact(directory, &content.records)?;
        }
        content.file = Some(file);
        outcome
    }
}

/// Exclusive access to the records.
pub struct Records<'a> {
    records: &'a mut BTreeMap<String, Vec<u8>>,
    /// The changes to append to the file; `None` for a store in memory.
    changes: Option<&'a mut Vec<Change>>,
}

impl Records<'_> {
    /// Reads a record; `None` if it does not exist.
    ///
    /// # Errors
    /// `InvalidInput` if the name is not a valid record name.
    pub fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.records.get(validate_name(name)?).cloned())
    }

    /// Writes a record.
    ///
    /// # Errors
    /// `InvalidInput` if the name is not a valid record name.
    pub fn put(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let name = validate_name(name)?;
        self.records.insert(name.to_owned(), bytes.to_owned());
        if let Some(changes) = &mut self.changes {
            changes.push(Change { name: name.to_owned(), bytes: Some(bytes.to_owned()) });
        }
        Ok(())
    }

    /// Removes a record, if it exists.
    ///
    /// # Errors
    /// `InvalidInput` if the name is not a valid record name.
    pub fn remove(&mut self, name: &str) -> io::Result<()> {
        if self.records.remove(validate_name(name)?).is_some()
            && let Some(changes) = &mut self.changes
        {
            changes.push(Change { name: name.to_owned(), bytes: None });
        }
        Ok(())
    }

    /// The names that begin with `prefix`, in order.
    ///
    /// # Errors
    /// Currently never fails.
    pub fn names(&self, prefix: &str) -> io::Result<Vec<String>> {
        let after = self.records.range(prefix.to_owned()..);
        let matching = after.take_while(|(name, _)| name.starts_with(prefix));
        Ok(matching.map(|(name, _)| name.clone()).collect())
    }
}

/// Accepts only plain file names, because the legacy format stores each record in its own file.
fn validate_name(name: &str) -> io::Result<&str> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.is_empty() || name.starts_with('.') || !name.chars().all(plain) {
        let text = format!("{name:?} is not a valid record name");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(name)
}

#[cfg(test)]
mod tests;
