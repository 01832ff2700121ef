//! Why an operation on a repository has failed.

use std::io;

/// The texts name objects by their path in the repository.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The storage of the repository, or a disk, has failed.
    #[error("could not {attempt}")]
    Io {
        /// Such as `read blobs/ab/ab12…`.
        attempt: String,
        /// What the system or the server says.
        source: io::Error,
    },
    /// The settings of the repository cannot be used.
    #[error("{0}")]
    Settings(String),
    /// Its first object is missing.
    #[error("there is no repository in {0}; a directory must be mounted on all nodes")]
    NoRepository(String),
    /// A new repository would share its place with something else.
    #[error("{0} is neither empty nor a repository")]
    NotEmpty(String),
    /// Its first object cannot be decrypted.
    #[error("the key does not open the repository in {0}")]
    WrongKey(String),
    /// An object that is needed does not exist.
    #[error("{0} is missing in the repository")]
    Missing(String),
    /// An object is not what was written.
    #[error("{0} is damaged in the repository")]
    Damaged(String),
    /// With the words for what was asked for.
    #[error("the repository has no {0}; `gantry backup catalog` lists its backups")]
    NoBackup(String),
    /// Blobs that the operation relies on may be gone.
    #[error(
        "the repository is being pruned, or that was interrupted; try again after `gantry backup \
         prune` has succeeded"
    )]
    Pruning,
    /// The blobs that a backup needs are unknown.
    #[error("nothing is pruned while backup {0} is unreadable; `gantry backup forget` removes it")]
    Unreadable(gantry_model::config::backups::BackupId, #[source] Box<Self>),
    /// The result of a verification, with one line for each backup.
    #[error(
        "{}\nTo restore an instance, choose an intact backup from `gantry backup catalog INSTANCE` \
         with --backup. Make a new backup only if its disks are good: that repairs the blocks \
         that they still contain, and lets older backups expire",
        .0.join("\n")
    )]
    Unsound(Vec<String>),
    /// A prune has ended, but has kept expired backups. With its summary and the damage.
    #[error(
        "{}\nOlder backups of these instances were kept. Make a new backup of each whose disks \
         are good, or remove the damaged ones with `gantry backup forget`"
    , .0.join("\n"))]
    Spared(Vec<String>),
    /// The target of a restore cannot hold the backup.
    #[error("the backup has {needed} bytes, but the disk only {present}; grow it first")]
    TooSmall {
        /// The size of the disk in the backup.
        needed: u64,
        /// The size of the target.
        present: u64,
    },
}

impl BackupError {
    pub(crate) fn is_full(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether the repository has lost data, as opposed to being out of reach.
    pub(crate) fn is_loss(&self) -> bool {
        /// What a disk says about a bad sector.
        const EIO: i32 = 5;
        match self {
            Self::Io { source, .. } => source.raw_os_error() == Some(EIO),
            _ => matches!(self, Self::Missing(_) | Self::Damaged(_)),
        }
    }
}

pub(crate) fn failed(verb: &str, what: &str) -> impl FnOnce(io::Error) -> BackupError {
    move |source| BackupError::Io { attempt: format!("{verb} {what}"), source }
}
