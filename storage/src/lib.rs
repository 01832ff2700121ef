//! Storage backends for instance disks.
//!
//! The node's disk actors look up a backend by disk template in the [`StorageRegistry`]. Every
//! backend implements [`Storage`], and may offer optional capabilities such as [`Grow`] and
//! [`Mirror`].
//!
//! - Files and logical volumes: [`FileStorage`], [`LvmStorage`], [`ThinStorage`].
//! - ZFS volumes: [`ZfsStorage`].
//! - Replicated volumes: [`DrbdStorage`].
//! - Logical volumes that all nodes see: [`SanStorage`].
//! - External storage: [`RbdStorage`], [`GlusterStorage`], [`ExtStorage`], [`BlockdevStorage`].
//! - Backends of an embedding program: [`ProviderRouter`].
//! - No data: [`DisklessStorage`] and [`fake`].
//!
//! The crate also copies images onto disks ([`ImageFile`]) and streams disks between nodes
//! ([`RangeReader`], [`RangeWriter`]). With the `testing` feature, `conformance` provides the tests
//! that every backend must pass.
//!
//! It does not depend on hypervisors, which only receive a [`Device`](gantry_host::Device), or on
//! actors or the configuration. Callers choose the name of a new disk and pass it in the
//! [`Volume`](gantry_model::config::Volume).

#![warn(missing_docs)]

mod blockdev;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod content;
mod contract;
mod device_lock;
mod diskless;
mod drbd;
mod error;
mod ext;
pub mod fake;
mod file;
mod gluster;
mod image;
mod lvm;
pub mod patch;
mod provider_router;
mod rbd;
mod registry;
mod zfs;

use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::{Pool, RealRunner};
use gantry_model::ids::ClusterUuid;

pub use blockdev::BlockdevStorage;
pub use content::Content;
pub use content::checksums::{CHECKSUM_BLOCK_BYTES, block_checksums};
pub use content::dump::{DumpReader, DumpTarget, DumpWriter};
pub use content::transfer::{RangeReader, RangeWriter, copy_range};
pub use contract::checkpoints::DiskCheckpoints;
pub use contract::cluster_lock::{ClusterLock, SharedMetadata};
pub use contract::fence::Fence;
pub use contract::grow::Grow;
pub use contract::mirror::{Arbiter, Mirror, ObservedReplica, Suspension};
pub use contract::rename::Rename;
pub use contract::snapshot::Snapshot;
pub use contract::take_file::TakeFile;
pub use contract::user_snapshots::UserSnapshots;
pub use contract::volume_groups::VolumeGroups;
pub use contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Providers, Storage,
    WriteRecorder, check_min_size, recover_by_finding,
};
pub use diskless::DisklessStorage;
pub use drbd::DrbdStorage;
pub use drbd::ganeti::GanetiReplica;
pub use error::StorageError;
pub use ext::ExtStorage;
pub use file::FileStorage;
pub use file::allowed_paths::AllowedPaths;
pub use file::shared_marker::SharedMarker;
pub use gluster::GlusterStorage;
pub use image::{ImageFile, ImageFormat, ImageProblem, find_checksum, sha256_of, verify_checksum};
pub use lvm::{LvmStorage, SanStorage, ThinStorage, create_group, list_machine_disks};
pub use provider_router::ProviderRouter;
pub use rbd::RbdStorage;
pub use registry::StorageRegistry;
pub use zfs::ZfsStorage;

/// What the built-in backends need to know about their node.
pub struct NodeStorageConfig<'a> {
    /// The node's cluster, which marks shared storage as its own.
    pub cluster: ClusterUuid,
    /// The node's name.
    pub node: &'a str,
    /// The directory of `file` disks.
    pub file_dir: &'a str,
    /// The directory of `sharedfile` disks; empty if there is none.
    pub shared_file_dir: &'a str,
    /// The other directories that may hold disks.
    pub allowed_paths: AllowedPaths,
    /// The directories that are searched for `ext` providers.
    pub provider_dirs: Vec<PathBuf>,
    /// Where the attachments of `ext` disks are recorded.
    pub attached_dir: PathBuf,
    /// A file that LVM's commands keep locked while they change the metadata of a SAN.
    pub san_lock_file: PathBuf,
    /// Where fake disks are recorded.
    pub fake_dir: PathBuf,
}

/// Registers every backend of this crate that the node can use. A new backend needs one line here.
///
/// # Errors
/// If a directory in `config` cannot be used.
pub fn built_in_backends(config: NodeStorageConfig<'_>) -> Result<StorageRegistry, StorageError> {
    let runner = Arc::new(RealRunner);
    let pool = Arc::new(Pool);
    let allowed = config.allowed_paths;
    let files = FileStorage::new(config.file_dir, pool.clone())?
        .with_allowed_paths(allowed.clone())
        .with_foreign_directory(config.shared_file_dir);
    let ext =
        ExtStorage::new(runner.clone(), pool.clone(), config.provider_dirs, config.attached_dir);
    let fakes = fake::FakeStore::in_directory(&config.fake_dir, pool.clone())?;
    let mut backends: Vec<Arc<dyn Storage>> = vec![
        Arc::new(files),
        Arc::new(ext),
        Arc::new(GlusterStorage::new(runner.clone(), pool.clone(), allowed.clone())),
        Arc::new(RbdStorage::new(runner.clone())),
        Arc::new(BlockdevStorage::new(pool.clone())),
        Arc::new(DisklessStorage),
        Arc::new(fake::FakeStorage::new(&fakes, config.node)),
        Arc::new(fake::FakeStorage::mirrored(&fakes, config.node)),
    ];
    if !config.shared_file_dir.is_empty() {
        let shared = FileStorage::shared(config.shared_file_dir, pool.clone())?
            .with_marker(SharedMarker::new(config.cluster))
            .with_foreign_directory(config.file_dir);
        backends.push(Arc::new(shared.with_allowed_paths(allowed)));
    }
    // LVM and ZFS work for root only.
    if nix::unistd::geteuid().is_root() {
        let san =
            SanStorage::new(runner.clone(), pool.clone(), config.cluster, config.san_lock_file);
        backends.push(Arc::new(san));
        backends.push(Arc::new(ZfsStorage::new(runner.clone(), pool)));
        let lvm = Arc::new(LvmStorage::new(runner.clone()));
        backends.push(Arc::new(DrbdStorage::new(runner, Arc::clone(&lvm))));
        backends.push(Arc::new(ThinStorage::new(Arc::clone(&lvm))));
        backends.push(lvm);
    }
    Ok(backends.into_iter().fold(StorageRegistry::new(), StorageRegistry::with))
}
