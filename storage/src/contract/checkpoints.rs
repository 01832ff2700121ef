//! What a storage promises that can tell what has changed on a disk.
//!
//! - A *mark* is a snapshot that stays from one backup to the next. No configuration names it.
//! - The marks of a disk are removed with it.
//! - What [`Marks::changes`] leaves out is the same in both marks, whatever happened to the disk
//!   in between.

use std::ops::Range;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::error::StorageError;

type Done<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// Tells marks from other snapshots in the names that a storage gives them.
pub(crate) const MARK_PREFIX: &str = "backup-";

/// Disks that can have marks. A name has letters, digits and hyphens.
pub trait Marks: Send + Sync {
    /// The names of all marks of a disk.
    fn marks<'a>(&'a self, disk: &'a Volume) -> Done<'a, Vec<String>>;

    /// Sets a mark that does not exist yet. A guest may be writing.
    fn mark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a>;

    /// A device to read a mark from.
    fn open_mark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a, PathBuf>;

    /// Removes that device, if it exists.
    fn close_mark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a>;

    /// The bytes that may differ between an older and a newer mark, in ascending order.
    fn changes<'a>(&'a self, disk: &'a Volume, marks: [&'a str; 2]) -> Done<'a, Vec<Range<u64>>>;

    /// Removes a mark that exists.
    fn unmark<'a>(&'a self, disk: &'a Volume, name: &'a str) -> Done<'a>;
}
