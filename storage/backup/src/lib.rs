//! Repositories of deduplicated, encrypted backups of disks.
//!
//! `docs/repository-format.md` specifies the objects.
//!
//! A header names the map of each disk, and the map says which blob holds which bytes. So a backup
//! never depends on another one. *Invariant: a header is written after all its blobs are durable,
//! and removed before any of them.*
//!
//! Long operations are [`Work`], which the caller advances step by step. All calls block their
//! thread. Deliberately absent: guests, volumes and locks of the cluster.

#![warn(missing_docs)]

mod create;
mod directory;
mod error;
mod lend;
mod map;
mod nbd;
mod prune;
mod reader;
mod repository;
mod restore;
mod s3;
mod seal;
mod source;
mod store;
#[cfg(test)]
mod tests;
mod verify;

pub use create::{Base, Create, DiskSource};
pub use error::BackupError;
pub use lend::Lender;
pub use nbd::NbdSource;
pub use prune::Prune;
pub use reader::Reader;
pub use repository::Archive;
pub use restore::Restore;
pub use source::{Head, Parts, Source};
pub use verify::Verify;

/// A long operation. Nothing happens between its steps.
pub trait Work: Send {
    /// Handles a few dozen MiB. It must not be called again after an error or its end.
    ///
    /// # Errors
    /// When the repository or a disk fails.
    fn step(&mut self) -> Result<Progress, BackupError>;

    /// Takes back what would hinder others, after a failure or a cancel.
    ///
    /// # Errors
    /// When the repository fails.
    fn abandon(&mut self) -> Result<(), BackupError> {
        Ok(())
    }
}

/// How far [`Work`] is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The work has come this far.
    Part(gantry_model::rpc::progress::Progress),
    /// With a summary for people.
    Done(String),
}

impl Progress {
    fn of(activity: gantry_model::rpc::progress::Activity, done: u64, total: u64) -> Self {
        Self::Part(gantry_model::rpc::progress::Progress::new(activity, done.min(total), total))
    }
}

fn in_mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
