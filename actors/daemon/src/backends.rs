//! The hypervisors and storages of a real node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_host::{Pool, RealRunner};
use gantry_hv::fake::FakeHypervisor;
use gantry_hv::ganeti::{GanetiHost, WithGanetiGuests};
use gantry_hv::kvm::{KvmConfig, KvmHypervisor};
use gantry_hv::{Hypervisor, HypervisorRegistry, ManagedConfig, container, xen};
use gantry_model::search_paths::{DEFAULT_STATE_DIR, EXTSTORAGE_SEARCH_PATH};
use gantry_storage::{AllowedPaths, NodeStorageConfig, StorageRegistry};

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

/// Registers every storage backend that this node can use.
pub fn build_storage_registry(
    state_dir: &StateDir,
    file: &NodeFile,
) -> Result<StorageRegistry, DaemonError> {
    let state_path = state_dir.path();
    let provider_dirs = if state_path == Path::new(DEFAULT_STATE_DIR) {
        EXTSTORAGE_SEARCH_PATH.map(PathBuf::from).to_vec()
    } else {
        vec![state_path.join("extstorage")]
    };
    let config = NodeStorageConfig {
        cluster: file.cluster,
        node: file.name.as_str(),
        file_dir: &file.file_storage_dir,
        shared_file_dir: &file.shared_file_storage_dir,
        allowed_paths: AllowedPaths::new(state_dir.storage_paths_file()),
        provider_dirs,
        attached_dir: state_path.join("attached"),
        san_lock_file: state_path.join("san.lock"),
        fake_dir: state_dir.fake_dir().join("disks"),
    };
    gantry_storage::built_in_backends(config)
        .map_err(DaemonError::context("set up the storage backends"))
}
