//! Creates a one-node cluster: the CA, the certificates and the first log entry.
//!
//! No daemon may be using the state directory. `node.json` is written last, and a directory without
//! it is not a node, so an interrupted initialization can be repeated.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

use gantry_engine::state::{InitCluster, STATE_LEVEL};
use gantry_host::RealRunner;
use gantry_host::fs::durable::FileLock;
use gantry_link::identity::{CertificateAuthority, ClusterUuid as LinkCluster};
use gantry_model::config::trust::RevocationList;
use gantry_model::config::{
    Cluster, ClusterSettings, DiskTemplate, InstancePolicy, NicParams, Node, NodeGroup,
};
use gantry_model::ids::{ClusterUuid, GroupUuid, NodeUuid};
use gantry_model::names::{ClusterName, GroupName, NodeName};
use gantry_model::params::{
    BackendParams, HypervisorDefaults, HypervisorKind, is_normalized_abs_path,
};
use gantry_model::units::Timestamp;
use gantry_runtime::Platform;
use gantry_storage::{LvmStorage, SharedMarker, StorageError};
use gantry_wire::Role;

use crate::error::DaemonError;
use crate::log_parts::LogParts;
use crate::state_dir::{NodeFile, StateDir, StateDirError};

/// The initial configuration of a cluster.
#[derive(Clone, Debug)]
pub struct InitOptions {
    pub cluster_name: ClusterName,
    /// Name of this node.
    pub node_name: NodeName,
    /// Where this node's daemon will listen, `host:port`.
    pub address: String,
    /// Hypervisors in use; the first is the default.
    pub enabled_hypervisors: Vec<HypervisorKind>,
    /// Disk templates in use.
    pub enabled_disk_templates: Vec<DiskTemplate>,
    /// Directory of `file` disks; absolute.
    pub file_storage_dir: String,
    /// Directory of `sharedfile` disks, the same on every node; absolute.
    pub shared_file_storage_dir: String,
    /// Default NIC parameters.
    pub nicparams: NicParams,
    /// First three bytes of generated MAC addresses.
    pub mac_prefix: String,
    /// Defaults of backend parameters.
    pub beparams: BackendParams,
    /// Defaults of hypervisor parameters.
    pub hvparams: HypervisorDefaults,
    /// The desired number of master candidates.
    pub candidate_pool_size: u32,
    /// The remaining cluster-wide settings.
    pub settings: ClusterSettings,
    pub policy: InstancePolicy,
    /// This node's address for disk replication, if it differs from `address`.
    pub secondary_ip: Option<IpAddr>,
}

/// Creates a cluster with this node as its master.
///
/// # Errors
/// - [`DaemonError::Input`] if an option is invalid or the directory already belongs to a cluster.
/// - [`DaemonError::StateDir`] if the directory is in use, has leftovers or cannot be written.
/// - [`DaemonError::Component`] if another step fails, such as creating the log.
pub async fn init(state_dir: &StateDir, options: InitOptions) -> Result<NodeFile, DaemonError> {
    for (what, directory) in [
        ("file storage directory", &options.file_storage_dir),
        ("shared file storage directory", &options.shared_file_storage_dir),
    ] {
        if !is_normalized_abs_path(directory) {
            let text = format!("{what} {directory:?} is not an absolute path without . and ..");
            return Err(DaemonError::Input(text));
        }
    }
    check_secondary_ip(options.secondary_ip)?;
    if let Err(error) = options.settings.ndparams.check_for_cluster() {
        return Err(DaemonError::Input(error.to_string()));
    }
    check_volume_group(&options).await?;
    if options.enabled_hypervisors.is_empty() {
        return Err(DaemonError::Input("no hypervisor is enabled".into()));
    }
    create(state_dir, |now, platform| {
        let cluster = ClusterUuid(platform.random_uuid());
        let node = NodeUuid(platform.random_uuid());
        first_entry(&options, cluster, node, String::new(), now, platform)
    })
    .await
}

/// Creates a cluster whose first objects exist already, with their ids. It gets a new CA.
///
/// # Errors
/// As for [`init`].
pub async fn init_with(
    state_dir: &StateDir,
    mut first: InitCluster,
) -> Result<NodeFile, DaemonError> {
    first.node.cpu_level = gantry_host::cpu_level();
    create(state_dir, |_, _| first).await
}

async fn create(
    state_dir: &StateDir,
    make_first: impl FnOnce(Timestamp, &Platform) -> InitCluster,
) -> Result<NodeFile, DaemonError> {
    let platform = Platform::real(gantry_runtime::RealConfig::default())
        .map_err(DaemonError::context("start the threads"))?;
    let now = Timestamp(u64::try_from(platform.clock().wall_us()).unwrap_or_default());
    let mut first = make_first(now, &platform);
    let InitCluster { cluster, node, .. } = first.clone();
    if !cluster.shared_file_storage_dir.is_empty() {
        state_dir.check_outside(&cluster.shared_file_storage_dir)?;
    }
    let _lock = lock_unused(state_dir)?;
    if state_dir.has_journal() {
        // An old journal would make the node reject the new cluster's calls as stale.
        return Err(StateDirError::Orphaned { path: state_dir.journal() }.into());
    }

    first.cluster.ca_certificate =
        create_identities(state_dir, cluster.uuid, node.uuid, now)?.trust().to_pem();
    bootstrap(state_dir, node.uuid, first, &platform).await?;
    // Mark the directory only now, so that a failed bootstrap leaves no marker behind.
    if cluster.enabled_disk_templates.contains(&DiskTemplate::SharedFile) {
        SharedMarker::new(cluster.uuid)
            .write(cluster.shared_file_storage_dir.as_ref())
            .map_err(DaemonError::context("mark the shared file storage directory"))?;
    }

    let file = NodeFile {
        version: NodeFile::VERSION,
        cluster: cluster.uuid,
        cluster_name: cluster.name,
        node: node.uuid,
        name: node.name,
        address: node.address.clone(),
        file_storage_dir: cluster.file_storage_dir,
        shared_file_storage_dir: cluster.shared_file_storage_dir,
        holds_log: true,
        log_in_use: true,
        journal_in_use: false,
        master: node.uuid,
        master_address: node.address,
        revocations: RevocationList::default(),
    };
    state_dir.write_storage_paths(&file)?;
    state_dir.install_first_log()?;
    state_dir.save_node(&file)?;
    Ok(file)
}

/// Creates and locks the state directory of a new cluster, and checks that it has no node or log.
/// The checks follow the lock, because until then another process can create a cluster there.
pub(crate) fn lock_unused(state_dir: &StateDir) -> Result<FileLock, DaemonError> {
    state_dir.create()?;
    let lock = state_dir.lock();
    // If a node's daemon holds the lock, naming the cluster helps more than reporting the lock.
    if let Some(node) = state_dir.load_node()? {
        let text = format!(
            "{} already belongs to cluster {} (node {})",
            state_dir.path().display(),
            node.cluster_name,
            node.name
        );
        return Err(DaemonError::Input(text));
    }
    let lock = lock?;
    state_dir.check_no_log()?;
    Ok(lock)
}

/// Checks that the secondary IP belongs to this host.
fn check_secondary_ip(address: Option<IpAddr>) -> Result<(), DaemonError> {
    let Some(address) = address else { return Ok(()) };
    match UdpSocket::bind((address, 0)) {
        Ok(_) => Ok(()),
        Err(_) => Err(DaemonError::Input(format!(
            "You gave {address} as secondary IP, but it does not belong to this host."
        ))),
    }
}

/// Checks that the volume group exists if LVM is enabled; otherwise no disk could be created.
async fn check_volume_group(options: &InitOptions) -> Result<(), DaemonError> {
    let group = options.settings.vg_name.as_deref();
    let required = group
        .filter(|_| options.enabled_disk_templates.iter().any(|template| template.is_on_lvm()));
    let Some(group) = required else { return Ok(()) };
    let lvm = LvmStorage::new(Arc::new(RealRunner));
    match lvm.group_space(group).await {
        Ok(_) => Ok(()),
        Err(StorageError::NoGroup { .. }) => Err(DaemonError::Input(format!(
            "there is no volume group {group} on this node; create it with vgcreate, or name \
             another one with --vg-name"
        ))),
        Err(error) => Err(DaemonError::context("look for the volume group")(error)),
    }
}

fn create_identities(
    state_dir: &StateDir,
    cluster: ClusterUuid,
    node: NodeUuid,
    now: Timestamp,
) -> Result<CertificateAuthority, DaemonError> {
    let dir = state_dir.identity()?;
    let failed = |source| DaemonError::from(state_dir.identity_error(source));
    let authority =
        CertificateAuthority::create(LinkCluster(cluster.0), now.seconds()).map_err(failed)?;
    for (role, id) in [(Role::Candidate, node.0), (Role::Admin, node.0), (Role::Reader, node.0)] {
        let credentials = authority.issue_new(role, id, now.seconds()).map_err(failed)?;
        dir.save_credentials(&credentials).map_err(failed)?;
    }
    dir.save_trust(&authority.trust()).map_err(failed)?;
    dir.save_authority(&authority).map_err(failed)?;
    dir.load_or_create_endpoint_keys().map_err(failed)?;
    Ok(authority)
}

pub(crate) fn first_entry(
    options: &InitOptions,
    cluster: ClusterUuid,
    node: NodeUuid,
    ca_certificate: String,
    now: Timestamp,
    platform: &Platform,
) -> InitCluster {
    let group = NodeGroup::new(
        GroupUuid(platform.random_uuid()),
        GroupName::new("default").expect("a valid name"),
        now,
    );
    InitCluster {
        cluster: Cluster {
            enabled_hypervisors: options.enabled_hypervisors.clone(),
            enabled_disk_templates: options.enabled_disk_templates.clone(),
            file_storage_dir: options.file_storage_dir.clone(),
            shared_file_storage_dir: options.shared_file_storage_dir.clone(),
            nicparams: options.nicparams.clone(),
            mac_prefix: options.mac_prefix.clone(),
            candidate_pool_size: options.candidate_pool_size,
            hvparams: options.hvparams.clone(),
            beparams: options.beparams.clone(),
            settings: options.settings.clone(),
            policy: options.policy.clone(),
            ca_certificate,
            ..Cluster::new(cluster, options.cluster_name.clone(), now)
        },
        node: Node {
            master_candidate: true,
            secondary_ip: options.secondary_ip,
            cpu_level: gantry_host::cpu_level(),
            ..Node::new(node, options.node_name.clone(), options.address.clone(), group.uuid, now)
        },
        group,
        level: STATE_LEVEL,
    }
}

async fn bootstrap(
    state_dir: &StateDir,
    node: NodeUuid,
    first: InitCluster,
    platform: &Platform,
) -> Result<(), DaemonError> {
    state_dir.clear_staging_log()?;
    LogParts::real(state_dir.staging_log_dir(), false).bootstrap(node, platform, first).await
}

/// Options for a minimal cluster, for tests that need a first log entry.
#[cfg(test)]
pub(crate) fn test_options() -> InitOptions {
    InitOptions {
        cluster_name: ClusterName::new("cluster.t").expect("valid"),
        node_name: NodeName::new("node1.t").expect("valid"),
        address: "127.0.0.1:1".into(),
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: vec![DiskTemplate::Diskless],
        file_storage_dir: "/srv/disks".into(),
        shared_file_storage_dir: "/srv/shared".into(),
        nicparams: NicParams::default(),
        mac_prefix: "aa:00:00".into(),
        beparams: BackendParams::default(),
        hvparams: HypervisorDefaults::default(),
        candidate_pool_size: 1,
        settings: ClusterSettings::default(),
        policy: InstancePolicy::without_bounds(vec![DiskTemplate::Diskless]),
        secondary_ip: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_directory_is_locked_before_its_content_is_checked() {
        let dir = tempfile::tempdir().expect("a directory");
        let state_dir = StateDir::new(dir.path());
        // Another `init` has installed its log, but has not written `node.json` yet.
        let _other = state_dir.lock().expect("is free");
        std::fs::create_dir(state_dir.log_dir()).expect("makes");
        std::fs::write(state_dir.log_dir().join("raft.redb"), "entries").expect("writes");
        let error = init(&state_dir, test_options()).await.expect_err("in use");
        assert!(matches!(error, DaemonError::StateDir(StateDirError::InUse { .. })), "{error:?}");
    }
}
