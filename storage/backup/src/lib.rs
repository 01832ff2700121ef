//! Repositories of deduplicated, encrypted backups of disks.
//!
//! `docs/repository-format.md` specifies the objects.
//!
//! A header names the map of each disk, and the map says which blob holds which bytes. So a backup
//! never depends on another one. *Invariant: a header is written after all its blobs are durable,
//! and removed before any of them.*
//!
//! Long operations implement [`BackupOperation`], and the caller advances them step by step. All
//! calls block their thread. This crate knows nothing about guests, volumes or cluster locks.

#![warn(missing_docs)]

mod copy;
mod create;
mod directory;
mod error;
mod lock;
mod map;
mod nbd_server;
mod pending;
mod prune;
mod reader;
mod repository;
mod restore;
mod s3;
mod sample;
mod seal;
mod source;
mod step_size;
mod store;
#[cfg(test)]
mod tests;
mod verify;

pub use copy::CopyOperation;
pub use create::{BackupMetadata, BaseBackup, CreateOperation, DiskChanges, DiskSource};
pub use error::BackupError;
pub use lock::LockOperation;
pub use nbd_server::BackupNbdServer;
pub use prune::PruneOperation;
pub use reader::Reader;
pub use repository::{BackupHeader, FORMAT_VERSION, OpenRepository};
pub use restore::RestoreOperation;
pub use source::{FilePrefix, Source};
pub use verify::VerifyOperation;

/// A long repository operation. It only makes progress while `step` runs.
pub trait BackupOperation: Send {
    /// Processes a few dozen MiB. Must not be called again after an error or [`Progress::Done`].
    ///
    /// # Errors
    /// [`BackupError::Io`] if the repository or a disk fails. Other variants report damage or a
    /// concurrent prune.
    fn step(&mut self) -> Result<Progress, BackupError>;

    /// Says how long the last step took, so that steps can be smaller if the repository is slow.
    fn adapt_step_size(&mut self, _last_step: std::time::Duration) {}

    /// Returns the warnings for the user that the steps have found since the last call.
    fn take_warnings(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Cleans up after a failure or cancellation, so that other operations are not blocked.
    ///
    /// # Errors
    /// [`BackupError::Io`] if the repository fails.
    fn abandon(&mut self) -> Result<(), BackupError> {
        Ok(())
    }
}

/// The result of one step of a [`BackupOperation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The operation needs more steps.
    Running(gantry_model::rpc::progress::Progress),
    /// The operation has finished. Contains a summary for the user.
    Done(String),
}

impl Progress {
    fn running(activity: gantry_model::rpc::progress::Activity, done: u64, total: u64) -> Self {
        Self::Running(gantry_model::rpc::progress::Progress::new(activity, done.min(total), total))
    }
}

fn format_mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
