//! Stores a repository in a directory, which nodes usually share over NFS.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

use gantry_host::fs::{durable, sparse};

use crate::store::{OBJECT_BYTES_MAX, Store, blob_directories};

const TEMP_DIR: &str = "tmp";

pub(crate) struct Directory(pub(crate) PathBuf);

fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Store for Directory {
    /// The parent directory must exist; if it is missing, it is probably not mounted.
    fn create(&self) -> io::Result<bool> {
        let make = |name: &str| match DirBuilder::new().mode(0o700).create(self.0.join(name)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            result => result,
        };
        make("")?;
        let subdirectories = [TEMP_DIR, "backups", "blobs"];
        let is_foreign =
            |name: &String| name != "lost+found" && !subdirectories.contains(&name.as_str());
        if self.list("", "")?.iter().any(is_foreign) {
            return Ok(false);
        }
        for name in subdirectories.map(String::from).into_iter().chain(blob_directories()) {
            // An interrupted earlier attempt leaves only empty directories.
            let entries = none_if_missing(self.list(&name, ""))?.unwrap_or_default();
            if entries.iter().any(|entry| name != "blobs" || entry.len() != 2) {
                return Ok(false);
            }
            make(&name)?;
        }
        durable::sync_parent(&self.0).and(self.flush("")).and(self.flush("blobs")).map(|()| true)
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = none_if_missing(File::open(self.0.join(name)))? else { return Ok(None) };
        let metadata = file.metadata()?;
        // Anything but a file is reported as an empty object, which counts as damage.
        if !metadata.is_file() {
            return Ok(Some(Vec::new()));
        }
        let mut bytes = Vec::with_capacity(metadata.len().min(OBJECT_BYTES_MAX) as usize);
        file.take(OBJECT_BYTES_MAX).read_to_end(&mut bytes).map(|_| Some(bytes))
    }

    /// NFS asks its server when a file is opened, but answers `stat` from its cache.
    fn has(&self, name: &str) -> io::Result<bool> {
        none_if_missing(File::open(self.0.join(name))).map(|file| file.is_some())
    }

    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.0.join(TEMP_DIR).join(uuid::Uuid::new_v4().to_string());
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        // Blobs must leave some space free, so that pruning still works when no more blobs fit.
        let reserve = if name.starts_with("blobs") { sparse::check_reserve(&file) } else { Ok(()) };
        let written = reserve.and_then(|()| file.write_all(bytes)).and_then(|()| file.sync_all());
        // Leave the node's page cache to its guests.
        let written = written.and_then(|()| sparse::drop_cache(&file));
        written.and_then(|()| fs::rename(&temporary, self.0.join(name))).inspect_err(|_| {
            let _pruned_later = fs::remove_file(&temporary);
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        none_if_missing(fs::remove_file(self.0.join(name))).map(drop)
    }

    /// A missing directory is an error: without `backups`, all blobs would look unused.
    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.0.join(directory))? {
            names.extend(
                entry?.file_name().into_string().ok().filter(|name| name.starts_with(prefix)),
            );
        }
        Ok(names)
    }

    fn flush(&self, directory: &str) -> io::Result<()> {
        File::open(self.0.join(directory))?.sync_all()
    }

    fn clean(&self) -> io::Result<()> {
        for name in self.list(TEMP_DIR, "")? {
            if name.parse::<uuid::Uuid>().is_ok() {
                self.remove(&format!("{TEMP_DIR}/{name}"))?;
            }
        }
        Ok(())
    }

    fn n_unconfirmed(&self) -> Option<u64> {
        None
    }

    /// Four hide the latency of NFS. More use more cores, but leave most of them to the guests.
    fn n_workers(&self) -> usize {
        std::thread::available_parallelism().map_or(0, |cores| cores.get() / 4).clamp(4, 8)
    }
}
