//! On-disk storage: the store's files, the real disk, and a simulated disk with fault injection.
//!
//! This module provides durability: a committed log transaction and a replaced snapshot survive a
//! power loss. It stores the types of [`crate::formats`] and contains no Raft logic.

pub(crate) mod checksum;
mod dirty_pages;
mod error;
mod faulty;
mod faulty_files;
pub(crate) mod generation_file;
mod history_files;
pub(crate) mod level_file;
pub(crate) mod log_file;
pub(crate) mod partial_file;
mod real;
pub(crate) mod snapshot_codec;
pub(crate) mod snapshot_file;
mod unfinished;

use std::fmt::Debug;
use std::io;
use std::time::Duration;

pub use error::DiskError;
pub use faulty::{FaultyBackend, FaultyDisk, Medium};
pub use history_files::HistoryFiles;
pub use real::RealDisk;
use redb::StorageBackend;

/// Marker file that exists if this node's state has diverged from that of the other members.
pub(crate) const DIVERGED_FILE: &str = "diverged";

/// Marker file that exists if the cluster was recovered without this log.
pub const OUTDATED_FILE: &str = "outdated";

/// Storage for the files of one store.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Opens the log file, creating an empty one if it does not exist.
    ///
    /// # Errors
    /// If the file cannot be opened or created.
    fn open_log(&self) -> io::Result<Box<dyn StorageBackend>>;

    /// Reads a whole file; `None` if it does not exist.
    ///
    /// # Errors
    /// If the file exists but cannot be read.
    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a whole file atomically. After a crash the file has either its old or its new
    /// content. The new content is durable when this returns.
    ///
    /// # Errors
    /// If the new content cannot be written. The file then keeps its old content.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Opens the history directory.
    ///
    /// # Errors
    /// If the directory cannot be opened or created.
    fn open_history(&self) -> io::Result<Box<dyn HistoryFiles>>;

    /// Returns the free space in bytes, or `None` if it is unlimited.
    ///
    /// # Errors
    /// If the file system cannot be queried.
    fn free_bytes(&self) -> io::Result<Option<u64>>;

    /// The delay, in tokio time, that a simulated disk adds to each flush. Zero for real disks.
    fn simulated_sync_delay(&self) -> Duration {
        Duration::ZERO
    }
}
