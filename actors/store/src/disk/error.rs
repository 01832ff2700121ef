//! The errors of a store's disk.

use std::io;

use gantry_model::levels::Levels;

use crate::level::LevelError;

/// Why the files of a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// An operation on a file failed.
    #[error("cannot {action} {file}")]
    Io {
        action: &'static str,
        file: String,
        #[source]
        source: std::io::Error,
    },
    /// A redb operation on the log failed.
    #[error("cannot {action} the log")]
    Log {
        action: &'static str,
        #[source]
        source: Box<redb::Error>,
    },
    /// Another process has the log open.
    #[error("the log is in use by another process")]
    InUse,
    /// Stored data is corrupt.
    #[error("{what} is corrupt: {detail}")]
    Corrupt {
        /// The corrupt part, such as `log record 17` or `snapshot`.
        what: String,
        /// How the corruption was detected.
        detail: String,
    },
    /// A file has the format of another version of the program.
    #[error("{file} has format {found}, this program reads {known}")]
    UnknownVersion {
        file: &'static str,
        found: u32,
        /// The format version that this program reads.
        known: u32,
    },
    /// Stored data has a state level that this program does not support.
    #[error("{what} is not compatible with this program")]
    Level {
        /// The affected part, such as `the snapshot`.
        what: &'static str,
        #[source]
        source: LevelError,
    },
    /// A log entry is intact, but this program cannot decode it.
    #[error("log entry {index} is unknown to this program: {detail}")]
    UnknownEntry {
        index: u64,
        /// The decoder's error message.
        detail: String,
    },
    /// The files belong to another node.
    #[error("the log belongs to node {found}, this is {this}")]
    WrongNode { found: String, this: String },
    /// A value could not be encoded.
    #[error("cannot encode {what}")]
    Encode {
        what: String,
        #[source]
        source: gantry_wire::CodecError,
    },
    /// The log is closed because the store has shut down.
    #[error("the log has been closed")]
    Closed,
    /// An earlier write failed, so all further writes are rejected.
    #[error("the disk failed before: {reason}")]
    Failed {
        /// The error of that write.
        reason: String,
    },
}

impl DiskError {
    /// Whether the error indicates corrupt data, so that retrying would not help.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        let is_damaged = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
        };
        match self {
            Self::Corrupt { .. } => true,
            Self::Io { source, .. } => is_damaged(source),
            Self::Log { source, .. } => match source.as_ref() {
                redb::Error::Corrupted(_) => true,
                redb::Error::Io(error) => is_damaged(error),
                _ => false,
            },
            _ => false,
        }
    }

    /// Converts the error to a [`LevelError`] if it is caused by an incompatible program version.
    pub(crate) fn to_level_error(&self, levels: Levels) -> Option<LevelError> {
        let known = levels.newest;
        match self {
            Self::Level { source, .. } => Some(source.clone()),
            Self::UnknownEntry { index, detail } => {
                let what = format!("log entry {index}");
                let detail = detail.clone();
                Some(LevelError::Unreadable { what, known, detail })
            }
            // The checksum has already been verified, so a newer program wrote the file.
            Self::UnknownVersion { file, found, known: format } if found > format => {
                let detail = format!("it has format {found}, this program reads {format}");
                Some(LevelError::Unreadable { what: (*file).to_owned(), known, detail })
            }
            _ => None,
        }
    }

    /// Wraps the error of a file operation.
    pub(crate) fn io(action: &'static str, file: &str, source: std::io::Error) -> Self {
        Self::Io { action, file: file.to_owned(), source }
    }

    /// Wraps the error of a log transaction.
    pub(crate) fn log(action: &'static str, source: impl Into<redb::Error>) -> Self {
        match source.into() {
            redb::Error::DatabaseAlreadyOpen => Self::InUse,
            redb::Error::Corrupted(detail) => Self::Corrupt { what: "the log file".into(), detail },
            source => Self::Log { action, source: Box::new(source) },
        }
    }

    /// Creates a `Corrupt` error.
    pub(crate) fn corrupt(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::Corrupt { what: what.into(), detail: detail.into() }
    }
}

impl From<DiskError> for std::io::Error {
    fn from(error: DiskError) -> Self {
        Self::other(error)
    }
}
