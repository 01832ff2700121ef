//! Validates the paths of disk files.
//!
//! The cluster can change its storage directory, but only to one that the node's administrator has
//! listed. So the master can never choose freely where a node writes.

use std::path::{Path, PathBuf};

use gantry_model::config::{DiskLocation, DiskTemplate, Volume};

use super::{DiskFile, NAME_BYTES_MAX, PATH_BYTES_MAX, io_error, is_normalized};
use crate::error::StorageError;
use crate::file::allowed_paths::AllowedPaths;

#[derive(Clone)]
pub(super) struct Directory {
    /// The cluster's storage directory at the time when the node joined.
    pub(super) path: PathBuf,
    pub(super) template: DiskTemplate,
    pub(super) allowed: Option<AllowedPaths>,
}

impl Directory {
    /// The other directories in the node's list.
    pub(super) fn other_directories(&self) -> Result<Vec<PathBuf>, StorageError> {
        let listed = self.allowed.as_ref().map(AllowedPaths::directories).transpose()?;
        let listed = listed.into_iter().flatten();
        Ok(listed.filter(|path| is_normalized(path) && !path.starts_with(&self.path)).collect())
    }

    /// The directory that contains `path`: this one, or else the innermost listed one.
    pub(super) fn find_containing(&self, path: &Path) -> Result<Self, StorageError> {
        if path.starts_with(&self.path) {
            return Ok(self.clone());
        }
        let others = self.other_directories()?.into_iter().filter(|other| path.starts_with(other));
        let innermost = others.max_by_key(|other| other.components().count());
        Ok(Self { path: innermost.unwrap_or_else(|| self.path.clone()), ..self.clone() })
    }

    /// Validates a disk's location and returns its file.
    pub(super) fn disk_file(&self, disk: &Volume) -> Result<DiskFile, StorageError> {
        let path = match &disk.location {
            DiskLocation::File { path } | DiskLocation::SharedFile { path }
                if disk.template() == self.template =>
            {
                path
            }
            _ => {
                return Err(StorageError::WrongTemplate {
                    disk: disk.uuid,
                    expected: self.template,
                    actual: disk.template(),
                });
            }
        };
        let path = PathBuf::from(path);
        let directory = self.find_containing(&path)?;
        directory.check(&path)?;
        let size_bytes = disk.size.bytes();
        if disk.size.0 == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        let base = directory.path;
        let disk = disk.clone();
        Ok(DiskFile { path, base, disk, size_bytes })
    }

    /// Checks that `candidate` is a valid path inside this directory.
    pub(super) fn check(&self, candidate: &Path) -> Result<(), StorageError> {
        if candidate.as_os_str().len() > PATH_BYTES_MAX
            || candidate.iter().any(|name| name.len() > NAME_BYTES_MAX)
        {
            let accepted = format!(
                "at most {PATH_BYTES_MAX} bytes long, and {NAME_BYTES_MAX} between two slashes"
            );
            return Err(StorageError::PathNotAllowed {
                path: candidate.display().to_string(),
                accepted,
            });
        }
        let inside = candidate != self.path && candidate.starts_with(&self.path);
        if is_normalized(candidate) && inside && self.contains_resolved(candidate)? {
            return Ok(());
        }
        let list = self.allowed.as_ref().map(|list| list.file().display());
        let list = list.map(|list| format!(" or under a directory in {list}")).unwrap_or_default();
        Err(StorageError::PathNotAllowed {
            path: candidate.display().to_string(),
            accepted: format!(
                "an absolute path without . and .. under {}{list}",
                self.path.display()
            ),
        })
    }

    /// Whether a path is still inside this directory after resolving symbolic links.
    fn contains_resolved(&self, candidate: &Path) -> Result<bool, StorageError> {
        let resolve = |path: &Path| path.canonicalize().map_err(io_error("resolve", path));
        if !self.path.exists() {
            // The directory does not exist yet, so it contains no links.
            return Ok(true);
        }
        if candidate.symlink_metadata().is_ok_and(|metadata| metadata.is_symlink()) {
            return Ok(false);
        }
        let parents = candidate.ancestors().skip(1);
        let Some(existing) = parents.into_iter().find(|path| path.exists()) else {
            return Ok(false);
        };
        Ok(resolve(existing)?.starts_with(resolve(&self.path)?))
    }
}
