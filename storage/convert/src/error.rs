//! The error type of OVF conversions.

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
    /// The result would overwrite an existing file or directory.
    #[error("{path:?} already exists; remove it, or use --name or --output-dir")]
    Exists {
        /// The path that already exists.
        path: PathBuf,
    },
}

impl ConvertError {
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
