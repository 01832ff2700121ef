//! Helpers that replace the gateway's files atomically and reload them when they change.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::Mutex;

use crate::GatewayError;

/// Creates the directory, sets a restrictive umask and raises the open file limit.
pub(crate) fn prepare(directory: &Path) -> Result<(), GatewayError> {
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard_limit)| setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit));
    if let Err(error) = raised {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    make_directory(directory, 0o700)
}

/// Creates a directory and its parents. An existing directory keeps its mode.
pub(crate) fn make_directory(directory: &Path, mode: u32) -> Result<(), GatewayError> {
    if directory.is_dir() {
        return Ok(());
    }
    if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        make_directory(parent, 0o755)?;
    }
    let created = std::fs::DirBuilder::new().mode(mode).create(directory);
    created
        .and_then(|()| std::fs::set_permissions(directory, Permissions::from_mode(mode)))
        .map_err(GatewayError::file(directory))
}

/// Replaces a file atomically. If root writes the file, the directory's owner becomes the file's
/// owner, so that the gateway can read the file.
pub(crate) fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(content)?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    if nix::unistd::geteuid().is_root() {
        let owner = directory.metadata()?;
        std::os::unix::fs::fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()))?;
    }
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

/// Inode, size and ctime, which change when a file is written, replaced or given a new owner.
type Version = Option<(u64, u64, i64, i64)>;

/// A cached, parsed file. Each access checks the file, so a change applies to the next request.
pub(crate) struct WatchedFile<T> {
    path: PathBuf,
    cached: Mutex<Option<(Version, Arc<T>)>>,
}

impl<T> WatchedFile<T> {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, cached: Mutex::new(None) }
    }

    /// If the file has changed, calls `read` with the path, the content and the previous value.
    pub(crate) fn get(
        &self,
        read: impl FnOnce(&Path, io::Result<Vec<u8>>, Option<&T>) -> T,
    ) -> Arc<T> {
        let metadata = self.path.metadata().ok();
        let version = metadata.map(|metadata| {
            (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec())
        });
        let mut cached = self.cached.lock();
        if let Some((_, value)) =
            cached.as_ref().filter(|(cached_version, _)| *cached_version == version)
        {
            return Arc::clone(value);
        }
        let previous = cached.as_ref().map(|(_, value)| &**value);
        let value = Arc::new(read(&self.path, std::fs::read(&self.path), previous));
        *cached = Some((version, Arc::clone(&value)));
        value
    }
}
