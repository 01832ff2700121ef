//! The list of directories in which a node allows disk image files.
//!
//! Only the node's administrator writes the list, so the master cannot create files in arbitrary
//! directories. As in Ganeti, a missing or empty list allows nothing.

use std::path::{Path, PathBuf};

use gantry_host::{PathList, format_paths};

use crate::error::StorageError;

/// A node's list of allowed directories (`file-storage-paths`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedPaths(PathList);

impl AllowedPaths {
    /// Uses the list in the file at this path.
    pub fn new(list: impl Into<PathBuf>) -> Self {
        Self(PathList::new(list))
    }

    /// Returns the new content of the list file: `existing` plus any missing `directories`.
    #[must_use]
    pub fn render<'a>(existing: &'a str, directories: impl IntoIterator<Item = &'a str>) -> String {
        let header = "# Directories below which image files of disks may be made on this node.";
        let existing = if existing.is_empty() { header } else { existing };
        let is_new = |directory: &&str| {
            !directory.is_empty() && !existing.lines().any(|line| line.trim() == *directory)
        };
        let new = directories.into_iter().filter(is_new);
        existing.lines().chain(new).flat_map(|line| [line, "\n"]).collect()
    }

    pub(crate) fn file(&self) -> &Path {
        self.0.file()
    }

    pub(crate) fn directories(&self) -> Result<Vec<PathBuf>, StorageError> {
        let directories = self.0.read().map_err(|source| {
            let path = self.0.file().to_owned();
            StorageError::Io { attempt: "read", path, source }
        })?;
        Ok(directories.unwrap_or_default())
    }

    /// Checks that a file may be created at `path`.
    ///
    /// # Errors
    /// [`StorageError::PathNotAllowed`] if `path` is not below a listed directory, and
    /// [`StorageError::Io`] if the list cannot be read.
    pub fn check(&self, path: &Path) -> Result<(), StorageError> {
        let directories = self.directories()?;
        if directories.iter().any(|directory| path != directory && path.starts_with(directory)) {
            return Ok(());
        }
        Err(StorageError::PathNotAllowed {
            path: path.display().to_string(),
            accepted: format!(
                "a path below one of the directories in {}, which allows {}",
                self.0.file().display(),
                format_paths(&directories)
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(text: Option<&str>, path: &str) -> Result<(), String> {
        let dir = tempfile::tempdir().expect("tempdir");
        let list = dir.path().join("file-storage-paths");
        if let Some(text) = text {
            std::fs::write(&list, text).expect("writes");
        }
        AllowedPaths::new(list).check(Path::new(path)).map_err(|error| error.to_string())
    }

    // covers: S33
    #[test]
    fn a_list_that_is_missing_or_empty_allows_nothing() {
        for list in [None, Some(""), Some("/\n")] {
            let error = allows(list, "/srv/disks/a").expect_err("not allowed");
            assert!(error.contains("allows nothing"), "{error}");
        }
    }

    // covers: S33
    #[test]
    fn paths_below_a_listed_directory_are_allowed() {
        let list = AllowedPaths::render("", ["/srv/disks", "", "/srv/shared"]);
        assert_eq!(allows(Some(&list), "/srv/disks/a/b"), Ok(()));
        assert_eq!(allows(Some(&list), "/srv/shared/a"), Ok(()));
        for other in ["/srv/disks", "/srv/disks2/a", "/etc/x"] {
            let error = allows(Some(&list), other).expect_err(other);
            assert!(error.contains("allows /srv/disks, /srv/shared"), "{error}");
        }
    }

    #[test]
    fn adding_directories_preserves_existing_entries() {
        let written = "# Ours\n/srv/ours\n/srv/disks";
        let list = AllowedPaths::render(written, ["/srv/disks", "/srv/shared"]);
        assert_eq!(list, "# Ours\n/srv/ours\n/srv/disks\n/srv/shared\n");
    }
}
