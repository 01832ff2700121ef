//! The error type of repository operations.

use std::io;

use gantry_model::config::backups::BackupId;

/// A failed repository operation. The messages name objects by their path in the repository.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A backup that the user wants to remove is protected.
    #[error("backup {0} is protected; first run `gantry backup unprotect {0}`")]
    Protected(BackupId),
    /// I/O on the repository's storage or on a disk failed.
    #[error("could not {attempt}")]
    Io {
        /// The failed action, such as `read blobs/ab/ab12…`.
        attempt: String,
        /// The error from the operating system or the server.
        source: io::Error,
    },
    /// The repository's settings or the request are invalid. Contains the message.
    #[error("{0}")]
    Settings(String),
    /// There is no keyring at this location.
    #[error("there is no repository in {0}; a directory must be mounted on all nodes")]
    NoRepository(String),
    /// The location of a new repository already contains something else.
    #[error("{0} is neither empty nor a repository")]
    NotEmpty(String),
    /// The server at this location returns a web page instead of the keyring.
    #[error("{0} is not a Gantry repository: it answers with a web page; check the host and port")]
    WebPage(String),
    /// The keyring at this location cannot be decrypted.
    #[error("the key does not open the repository in {0}")]
    WrongKey(String),
    /// An object that is needed does not exist.
    #[error("{0} is missing in the repository")]
    Missing(String),
    /// An object fails its integrity check.
    #[error("{0} is damaged in the repository")]
    Damaged(String),
    /// No backup matches. Contains a description of what was requested.
    #[error("the repository has no {0}; `gantry backup catalog` lists its backups")]
    NoBackup(String),
    /// A prune is running or was interrupted, so blobs that the operation relies on may be gone.
    #[error(
        "the repository is being pruned, or that was interrupted; try again after `gantry backup \
         prune` has succeeded"
    )]
    Pruning,
    /// An earlier request may still take effect, and would then damage this operation's work.
    #[error(
        "the server has not confirmed an earlier {change}, which may still take effect; try again \
         after {}",
        .until.to_utc_text()
    )]
    Unconfirmed {
        /// What the request does, such as `removal of unused blobs`.
        change: &'static str,
        /// When the server no longer accepts the request.
        until: gantry_model::units::Timestamp,
    },
    /// A prune has found that a listing lacks backups. Contains the id of an affected backup.
    #[error(
        "nothing is pruned, because two listings of the repository disagree about backup {0}; try \
         again, and check the server unless another cluster has just removed backups"
    )]
    IncompleteListing(gantry_model::config::backups::BackupId),
    /// A prune cannot tell which blobs this backup needs.
    #[error("nothing is pruned while backup {0} is unreadable; `gantry backup forget` removes it")]
    Unreadable(gantry_model::config::backups::BackupId, #[source] Box<Self>),
    /// A verification found damage. Contains a summary and one line per damaged backup.
    #[error(
        "{}\nTo restore an instance, choose an intact backup from `gantry backup catalog INSTANCE` \
         with --backup. Make a new backup only if its disks are good: that repairs the blocks \
         that they still contain, and lets older backups expire",
        .0.join("\n")
    )]
    VerificationFailed(Vec<String>, Vec<gantry_model::tasks::DamagedBackup>),
    /// A prune finished but kept expired backups because newer ones are damaged. Contains its
    /// summary and the findings.
    #[error(
        "{}\nOlder backups of these instances were kept. Make a new backup of each whose disks \
         are good, or remove the damaged ones with `gantry backup forget`"
    , .0.join("\n"))]
    ExpiredKept(Vec<String>),
    /// A copy has left out backups that are damaged in its source. Contains its summary and one
    /// line for each.
    #[error(
        "some backups are damaged in the source; run `gantry backup verify` there, then make new \
         ones or forget these\n{}",
        .0.join("\n")
    )]
    NotCopied(Vec<String>),
    /// The target of a restore cannot hold the backup.
    #[error("the backup has {needed} bytes, but the disk only {present}; grow it first")]
    TooSmall {
        /// The size of the disk in the backup, in bytes.
        needed: u64,
        /// The size of the target, in bytes.
        present: u64,
    },
}

impl BackupError {
    pub(crate) fn is_full(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether the repository has lost data, as opposed to being unreachable.
    pub(crate) fn is_data_loss(&self) -> bool {
        /// The errno for a bad sector.
        const EIO: i32 = 5;
        match self {
            Self::Io { source, .. } => source.raw_os_error() == Some(EIO),
            _ => matches!(self, Self::Missing(_) | Self::Damaged(_)),
        }
    }
}

pub(crate) fn io_error(verb: &str, object: &str) -> impl FnOnce(io::Error) -> BackupError {
    move |source| BackupError::Io { attempt: format!("{verb} {object}"), source }
}
