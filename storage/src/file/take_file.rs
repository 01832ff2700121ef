//! Makes a file a disk by giving it the disk's name as a second one.

use std::fs::{File, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::fs::durable;
use gantry_model::config::Volume;
use nix::fcntl::{AT_FDCWD, AtFlags};

use super::{DiskFile, FileStorage, io_error};
use crate::contract::take_file::TakeFile;
use crate::error::StorageError;

impl TakeFile for FileStorage {
    fn take_file<'a>(
        &'a self,
        disk: &'a Volume,
        file: &'a Arc<File>,
    ) -> BoxFuture<'a, Result<bool, StorageError>> {
        let source = Arc::clone(file);
        Box::pin(self.with_file("fill a disk", disk, move |disk| disk.take(&source)))
    }
}

impl DiskFile {
    fn take(&self, source: &File) -> Result<bool, StorageError> {
        self.check_exact_size()?;
        let disk = self.path.metadata().map_err(io_error("inspect", &self.path))?;
        let offered = source.metadata().map_err(io_error("inspect the source of", &self.path))?;
        let is_taken = (offered.dev(), offered.ino()) == (disk.dev(), disk.ino());
        if !is_taken {
            if !can_replace(&offered, &disk) {
                return Ok(false);
            }
            let temporary = self.temporary_path()?;
            durable::remove(&temporary).map_err(io_error("remove", &temporary))?;
            // By descriptor, because the caller has checked this file and not its name.
            let open = format!("/proc/self/fd/{}", source.as_raw_fd());
            let flags = AtFlags::AT_SYMLINK_FOLLOW;
            // Some file systems have no links, and none allows one across two of its mounts.
            if nix::unistd::linkat(AT_FDCWD, open.as_str(), AT_FDCWD, &temporary, flags).is_err() {
                return Ok(false);
            }
            durable::rename(&temporary, &self.path).map_err(io_error("rename", &temporary))?;
        }
        let mut file = self.open_writable()?;
        durable::reserve_holes(&mut file)
            .and_then(|()| file.sync_all())
            .map_err(self.classify_io_error("reserve space for", &self.path))?;
        Ok(true)
    }
}

/// Nobody may reach the disk through the offered file who could not reach it anyway.
fn can_replace(offered: &Metadata, disk: &Metadata) -> bool {
    let properties = |file: &Metadata| (file.dev(), file.len(), file.uid(), file.mode());
    properties(offered) == properties(disk) && offered.nlink() == 1
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, OpenOptionsExt};
    use std::path::Path;

    use gantry_model::config::{DiskLocation, DiskMode};
    use gantry_model::ids::{DiskUuid, InstanceUuid};
    use gantry_model::units::MiB;

    use super::*;

    /// A new disk of 1 MiB, and a sparse file of that size which begins with `data`.
    fn disk_and_source(dir: &Path) -> (DiskFile, File) {
        let volume = Volume {
            uuid: DiskUuid(uuid::Uuid::nil()),
            instance: InstanceUuid(uuid::Uuid::nil()),
            index: 0,
            size: MiB(1),
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: DiskLocation::Fake,
        };
        let disk = DiskFile {
            path: dir.join("disk"),
            base: dir.into(),
            disk: volume,
            size_bytes: 1 << 20,
        };
        disk.create().expect("created");
        let source =
            File::options().write(true).create_new(true).mode(0o600).open(dir.join("dump"));
        let source = source.expect("created");
        source.write_all_at(b"data", 0).and(source.set_len(1 << 20)).expect("written");
        (disk, source)
    }

    #[test]
    fn the_file_becomes_the_disk_with_all_its_space_also_in_a_second_attempt() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disk, source) = disk_and_source(dir.path());
        for _attempt in 0..2 {
            assert!(disk.take(&source).expect("no error"));
        }
        assert!(std::fs::read(&disk.path).expect("readable").starts_with(b"data\0"));
        assert!(disk.path.metadata().expect("it exists").blocks() * 512 >= 1 << 20);
    }

    #[test]
    fn a_file_with_another_name_is_left_for_a_copy() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disk, source) = disk_and_source(dir.path());
        std::fs::hard_link(dir.path().join("dump"), dir.path().join("other")).expect("linked");
        assert!(!disk.take(&source).expect("no error"));
    }

    #[test]
    fn a_file_that_others_can_read_is_left_for_a_copy() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disk, source) = disk_and_source(dir.path());
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        source.set_permissions(mode).expect("changed");
        assert!(!disk.take(&source).expect("no error"));
    }
}
