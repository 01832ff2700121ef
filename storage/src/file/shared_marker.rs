//! The marker file that proves that all nodes see the same shared directory.
//!
//! The file contains the cluster's id. If the directory is not mounted on a node, its path is a
//! local directory there, and other nodes would not see a disk that is created in it.

use std::io::{ErrorKind, Write as _};
use std::path::Path;

use crate::error::StorageError;

const MARKER_FILE: &str = ".gantry-cluster";

/// The marker of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedMarker(String);

impl SharedMarker {
    /// Creates the marker for the cluster with this id.
    pub fn new(cluster: impl ToString) -> Self {
        Self(cluster.to_string())
    }

    /// The path of the marker file in a shared directory.
    #[must_use]
    pub fn path_in(directory: &Path) -> std::path::PathBuf {
        directory.join(MARKER_FILE)
    }

    /// Whether the directory contains the marker of any cluster.
    pub(crate) fn exists_in(directory: &Path) -> bool {
        directory.join(MARKER_FILE).exists()
    }

    /// Creates the directory and writes the marker file into it.
    ///
    /// # Errors
    /// [`StorageError::ForeignCluster`], or [`StorageError::Io`] if writing fails.
    pub fn write(&self, directory: &Path) -> Result<(), StorageError> {
        let path = directory.join(MARKER_FILE);
        let io_error = |attempt, path: &Path| {
            let path = path.to_owned();
            move |source| StorageError::Io { attempt, path, source }
        };
        std::fs::create_dir_all(directory).map_err(io_error("create", directory))?;
        let created = std::fs::File::options().write(true).create_new(true).open(&path);
        match created {
            Ok(mut file) => {
                writeln!(file, "{}", self.0).map_err(io_error("write", &path))?;
                file.sync_all().map_err(io_error("flush", &path))
            }
            Err(error) if error.kind() == ErrorKind::AlreadyExists => self.check(directory),
            Err(error) => Err(io_error("create", &path)(error)),
        }
    }

    /// Removes the marker file when the cluster is destroyed.
    ///
    /// # Errors
    /// The errors of [`Self::check`], or [`StorageError::Io`] if the file cannot be removed.
    pub fn remove(&self, directory: &Path) -> Result<(), StorageError> {
        self.check(directory)?;
        let path = directory.join(MARKER_FILE);
        let removed = std::fs::remove_file(&path);
        removed.map_err(|source| StorageError::Io { attempt: "remove", path, source })
    }

    /// Checks that the directory contains this cluster's marker.
    ///
    /// # Errors
    /// [`StorageError::NotMounted`] if there is no marker, [`StorageError::ForeignCluster`] if it
    /// names another cluster, and [`StorageError::Io`] if it cannot be read.
    pub fn check(&self, directory: &Path) -> Result<(), StorageError> {
        let path = directory.join(MARKER_FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) if text.trim() == self.0 => Ok(()),
            Ok(text) => Err(StorageError::ForeignCluster {
                path: directory.to_owned(),
                mark: path,
                cluster: text.trim().to_owned(),
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(StorageError::NotMounted {
                path: directory.to_owned(),
                mark: path,
                cluster: self.0.clone(),
            }),
            Err(source) => Err(StorageError::Io { attempt: "read", path, source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_with_our_marker_is_accepted() {
        let dir = tempfile::tempdir().expect("tempdir");
        let shared = dir.path().join("shared");
        let ours = SharedMarker::new("a");
        let theirs = SharedMarker::new("b");
        let missing = ours.check(&shared).expect_err("nobody has marked it");
        assert!(matches!(missing, StorageError::NotMounted { .. }), "{missing}");
        ours.write(&shared).expect("marked");
        ours.write(&shared).expect("marked already");
        ours.check(&shared).expect("the same");
        let refused = theirs.write(&shared).expect_err("it is of another cluster");
        assert!(matches!(refused, StorageError::ForeignCluster { .. }), "{refused}");
        ours.remove(&shared).expect("removed");
        theirs.write(&shared).expect("it is free now");
    }
}
