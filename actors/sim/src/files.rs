//! Real files for simulated machines, so that their disks, images and backups hold data.

use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::Inline;
use gantry_model::names::NodeName;
use gantry_storage::{FileStorage, SharedMarker, StorageRegistry};

/// An empty directory in which all machines of a cluster keep their files. All I/O runs on the
/// simulation's thread and takes no virtual time. A power cut loses nothing that was written.
#[derive(Clone, Debug)]
pub struct SimFiles(pub PathBuf);

impl SimFiles {
    /// The directory of the template `file`.
    #[must_use]
    pub fn local_disks(&self) -> PathBuf {
        self.0.join("local-disks")
    }

    /// The directory of the template `sharedfile`.
    #[must_use]
    pub fn shared_disks(&self) -> PathBuf {
        self.0.join("shared-disks")
    }

    pub(crate) fn create_state_dir(&self, node: &NodeName) -> PathBuf {
        create_directory(self.0.join(node.as_str()))
    }

    pub(crate) fn add_backends(&self, backends: StorageRegistry) -> StorageRegistry {
        let local = FileStorage::new(create_directory(self.local_disks()), Arc::new(Inline));
        SharedMarker::new("simulated").write(&self.shared_disks()).expect("it is writable");
        let shared = FileStorage::shared(self.shared_disks(), Arc::new(Inline));
        [local, shared].into_iter().fold(backends, |backends, storage| {
            backends.with(Arc::new(storage.expect("the directory is absolute")))
        })
    }
}

fn create_directory(path: PathBuf) -> PathBuf {
    std::fs::create_dir_all(&path).expect("the simulation may write to its directory");
    path
}
