//! The error type of conversions.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use gantry_storage::StorageError;

/// A failed conversion. The message does not repeat the source, so print the whole chain.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// A file could not be read or written, or a program failed on it.
    #[error("cannot {attempt} {path:?}")]
    Io {
        /// The action that failed, as a verb.
        attempt: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The content of a file is wrong, unsafe or not supported.
    #[error("{file:?}: {problem}")]
    Invalid {
        /// The file that has the problem.
        file: PathBuf,
        /// What is wrong, and what to do.
        problem: Box<dyn Error + Send + Sync>,
    },
    /// The value of an option is wrong.
    #[error("{option}: {problem}")]
    Usage {
        /// The option, with its dashes.
        option: &'static str,
        /// What is wrong, and what is allowed.
        problem: Box<dyn Error + Send + Sync>,
    },
    /// A file differs from the manifest.
    #[error("{file:?} does not have the checksum that the manifest lists; copy the package again")]
    Checksum {
        /// The file's name in the package.
        file: String,
    },
    /// An image is damaged, or could not be written as a raw disk.
    #[error("cannot convert the disk image {file:?}")]
    Image {
        /// The image's name in the package.
        file: String,
        /// The error from probing or converting the image.
        source: Box<StorageError>,
    },
    /// The dump was written by an OS export script, in that script's own format.
    #[error(
        "dump {file:?} is not a whole disk; export the instance with `gnt-backup export --raw`"
    )]
    NotWholeDisk {
        /// The dump's name in the export.
        file: String,
    },
    /// A command on a Proxmox host has failed, or the connection to it.
    #[error("cannot {attempt} on {host}: {reason}")]
    Host {
        /// The action that failed, as a verb with its object.
        attempt: String,
        /// The host as the user has named it.
        host: String,
        /// What the command or ssh has printed.
        reason: String,
    },
    /// The guest runs, or its disks do not have all of its state.
    #[error("{0}")]
    NotStopped(String),
    /// The source was written to while it was being copied.
    #[error("the source has changed during the copy; keep its guest stopped, and import it again")]
    SourceChanged,
    /// Another process imports the same source under the same name.
    #[error("the same import is already running")]
    Busy,
    /// The result would overwrite an existing file or directory.
    #[error("{path:?} already exists; remove it, or use --name or --output-dir")]
    Exists {
        /// The path that already exists.
        path: PathBuf,
    },
}

impl ConvertError {
    /// Whether the same import may succeed later, as after a full disk or a lost connection.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Io { source, .. } => {
                source.raw_os_error().is_some() || source.kind() == io::ErrorKind::StorageFull
            }
            Self::Image { source, .. } => matches!(**source, StorageError::Io { .. }),
            Self::Host { .. } | Self::Busy => true,
            Self::Invalid { .. }
            | Self::Usage { .. }
            | Self::Checksum { .. }
            | Self::NotWholeDisk { .. }
            | Self::NotStopped(_)
            | Self::SourceChanged
            | Self::Exists { .. } => false,
        }
    }

    pub(crate) fn io(attempt: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { attempt, path: path.to_owned(), source }
    }

    pub(crate) fn invalid(
        file: impl AsRef<Path>,
        problem: impl Into<Box<dyn Error + Send + Sync>>,
    ) -> Self {
        Self::Invalid { file: file.as_ref().to_owned(), problem: problem.into() }
    }

    pub(crate) fn usage(option: &'static str, problem: impl Error + Send + Sync + 'static) -> Self {
        Self::Usage { option, problem: Box::new(problem) }
    }
}
