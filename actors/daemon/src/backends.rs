//! The hypervisors and storages of a real node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_host::{Pool, RealRunner};
use gantry_hv::fake::FakeHypervisor;
use gantry_hv::ganeti::{GanetiHost, WithGanetiGuests};
use gantry_hv::kvm::{KvmConfig, KvmHypervisor};
use gantry_hv::{Hypervisor, HypervisorRegistry, ManagedConfig, container, xen};
use gantry_model::search_paths::{DEFAULT_STATE_DIR, EXTSTORAGE_SEARCH_PATH};
use gantry_storage::fake::{FakeStorage, FakeStore};
use gantry_storage::{
    AllowedPaths, BlockdevStorage, DisklessStorage, DrbdStorage, ExtStorage, FileStorage,
    GlusterStorage, LvmStorage, RbdStorage, SharedMarker, StorageRegistry, ThinStorage,
};

use crate::error::DaemonError;
use crate::state_dir::{NodeFile, StateDir};

/// Registers every supported hypervisor. The cluster configuration decides which ones are used.
pub fn build_hypervisor_registry(
    state_dir: &StateDir,
    file: &NodeFile,
) -> Result<HypervisorRegistry, DaemonError> {
    let kvm = KvmHypervisor::new(KvmConfig::new(state_dir.path()));
    let guest_store = gantry_hv::fake::FakeGuestStore::in_directory(
        &state_dir.fake_dir().join("guests"),
        Arc::new(Pool),
    )
    .map_err(DaemonError::context("open the store of the fake hypervisor"))?;
    let fake = FakeHypervisor::new(&guest_store, file.name.as_str());
    let config = ManagedConfig::new(state_dir.path());
    let mut hypervisors: Vec<Arc<dyn Hypervisor>> = vec![
        Arc::new(xen::pvm(config.clone())),
        Arc::new(xen::hvm(config.clone())),
        Arc::new(kvm),
        Arc::new(fake),
        Arc::new(container::lxc(config.clone())),
        Arc::new(container::chroot(config)),
    ];
    // The first hypervisor reports the node's resources, and dom0's kernel sees only dom0's.
    if !gantry_host::is_xen_dom0(&RealRunner) {
        hypervisors.rotate_left(2);
    }
    let ganeti = GanetiHost::new(state_dir.path());
    if ganeti.is_adopted() {
        for hypervisor in &mut hypervisors {
            *hypervisor = Arc::new(WithGanetiGuests::new(hypervisor.clone(), ganeti.clone()));
        }
    }
    Ok(hypervisors.into_iter().fold(HypervisorRegistry::new(), HypervisorRegistry::with))
}

/// Adds the backends whose disks are stored outside the nodes.
fn add_external_storage(registry: StorageRegistry, state_dir: &StateDir) -> StorageRegistry {
    let runner = Arc::new(RealRunner);
    let pool = Arc::new(Pool);
    let state_path = state_dir.path();
    let providers = if state_path == Path::new(DEFAULT_STATE_DIR) {
        EXTSTORAGE_SEARCH_PATH.map(PathBuf::from).to_vec()
    } else {
        vec![state_path.join("extstorage")]
    };
    let ext = ExtStorage::new(runner.clone(), pool.clone(), providers, state_path.join("attached"));
    let allowed = AllowedPaths::new(state_dir.storage_paths_file());
    registry
        .with(Arc::new(ext))
        .with(Arc::new(GlusterStorage::new(runner.clone(), pool.clone(), allowed)))
        .with(Arc::new(RbdStorage::new(runner)))
        .with(Arc::new(BlockdevStorage::new(pool)))
}

/// Registers every storage backend that this node can use.
pub fn build_storage_registry(
    state_dir: &StateDir,
    file: &NodeFile,
) -> Result<StorageRegistry, DaemonError> {
    let allowed = AllowedPaths::new(state_dir.storage_paths_file());
    let files = FileStorage::new(&file.file_storage_dir, Arc::new(Pool))
        .map_err(DaemonError::context("use the file storage directory"))?
        .with_allowed_paths(allowed.clone())
        .with_foreign_directory(&file.shared_file_storage_dir);
    let store = FakeStore::in_directory(&state_dir.fake_dir().join("disks"), Arc::new(Pool))
        .map_err(DaemonError::context("open the store of the fake storage"))?;
    let fake = FakeStorage::new(&store, file.name.as_str());
    let mirrored = FakeStorage::mirrored(&store, file.name.as_str());
    let mut registry = StorageRegistry::new();
    if !file.shared_file_storage_dir.is_empty() {
        let shared = FileStorage::shared(&file.shared_file_storage_dir, Arc::new(Pool))
            .map_err(DaemonError::context("use the shared file storage directory"))?;
        let shared = shared
            .with_marker(SharedMarker::new(file.cluster))
            .with_foreign_directory(&file.file_storage_dir);
        registry = registry.with(Arc::new(shared.with_allowed_paths(allowed)));
    }
    // LVM works for root only.
    if nix::unistd::geteuid().is_root() {
        let lvm = Arc::new(LvmStorage::new(Arc::new(RealRunner)));
        let drbd = DrbdStorage::new(Arc::new(RealRunner), Arc::clone(&lvm));
        let thin = ThinStorage::new(Arc::clone(&lvm));
        registry = registry.with(lvm).with(Arc::new(drbd)).with(Arc::new(thin));
    }
    registry = add_external_storage(registry, state_dir);
    let fakes = registry.with(Arc::new(fake)).with(Arc::new(mirrored));
    Ok(fakes.with(Arc::new(files)).with(Arc::new(DisklessStorage)))
}
