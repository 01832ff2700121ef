//! Offline operations on the state of a stopped node (`gantry state`).
//!
//! They read the state, recover from the loss of a majority of the Raft members, or create the
//! first node of a cluster from an exported state. A new log is built next to the old one and
//! replaces it only when it is complete; after a crash, the next start finishes the swap. The
//! commands, not this module, ask the user for confirmation.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_client::{Client, ClientConfig};
use gantry_engine::state::{ClusterState, STATE_LEVELS};
use gantry_host::fs::durable;
use gantry_link::identity::{ClusterUuid as LinkCluster, NodeKey, Trust};
use gantry_master::CertificateSigner;
use gantry_model::config::Node;
use gantry_model::config::trust::RevocationList;
use gantry_model::ids::Revision;
use gantry_model::names::NodeName;
use gantry_node::journal::Journal;
use gantry_runtime::Platform;
use gantry_store::{SavedState, copy_history};
use gantry_wire::Role;

use crate::error::DaemonError;
use crate::init::lock_unused;
use crate::log_parts::{LogParts, NoTransport};
use crate::signer::Keyring;
use crate::state_dir::{NodeFile, StateDir};

/// Decodes a file that `gantry state export` has written.
///
/// # Errors
/// [`DaemonError::Component`] if the file is damaged or has an unsupported state level.
pub fn read_state(document: &[u8]) -> Result<SavedState, DaemonError> {
    SavedState::from_document(document, STATE_LEVELS)
        .map_err(DaemonError::context("decode the state"))
}

/// How long a node may take to report that the cluster has a master. A lower value could miss one
/// on a slow network. If all nodes are dead, the command waits this long.
const MASTER_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of an exported state: the snapshot size limit plus the header line.
const DOCUMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024 + 4096;

fn start_platform() -> Result<Platform, DaemonError> {
    Platform::real(gantry_runtime::RealConfig::default())
        .map_err(DaemonError::context("start the threads"))
}

/// Reads the log of a stopped node.
///
/// # Errors
/// - [`DaemonError::NotANode`] or [`DaemonError::Input`] if there is no node or no log.
/// - [`DaemonError::StateDir`] if the daemon is running.
/// - [`DaemonError::Component`] if the log cannot be read.
pub fn read_log(state_dir: &StateDir) -> Result<(NodeFile, SavedState), DaemonError> {
    let _lock = lock_state_dir(state_dir)?;
    read_locked(state_dir, &start_platform()?)
}

fn lock_state_dir(state_dir: &StateDir) -> Result<durable::FileLock, DaemonError> {
    if !state_dir.has_node() {
        return Err(DaemonError::NotANode { state_dir: state_dir.path().to_owned() });
    }
    Ok(state_dir.lock()?)
}

fn read_locked(
    state_dir: &StateDir,
    platform: &Platform,
) -> Result<(NodeFile, SavedState), DaemonError> {
    let not_a_node = || DaemonError::NotANode { state_dir: state_dir.path().to_owned() };
    let file = state_dir.load_node()?.ok_or_else(not_a_node)?;
    state_dir.finish_recovery()?;
    if !file.holds_log || !state_dir.has_log() {
        let text = format!(
            "node {} does not hold the log of its cluster: look on a master candidate",
            file.name
        );
        return Err(DaemonError::Input(text));
    }
    let log = LogParts::real(state_dir.log_dir(), file.log_in_use);
    let config = log.store_config(file.node, platform, Arc::new(NoTransport));
    let contents = SavedState::read(&config).map_err(DaemonError::context("read the log"))?;
    if contents.is_empty() {
        let text = format!("the log of node {} has no cluster in it yet", file.name);
        return Err(DaemonError::Input(text));
    }
    Ok((file, contents))
}

/// Whether the node has the key that the secrets of the cluster are sealed with.
///
/// # Errors
/// [`DaemonError::StateDir`] if the key file cannot be read.
pub fn has_cluster_key(state_dir: &StateDir, state: &ClusterState) -> Result<bool, DaemonError> {
    let keys = state_dir.identity()?.load_cluster_keys();
    let keys = keys.map_err(|source| state_dir.identity_error(source))?;
    Ok(keys.contains_key(&state.trust.key_generation.0))
}

/// The last entry that a stopped node has acted on; `None` if its journal is missing or damaged.
///
/// # Errors
/// [`DaemonError::Component`] if the journal cannot be read for another reason.
pub fn read_journal_revision(state_dir: &StateDir) -> Result<Option<Revision>, DaemonError> {
    if !state_dir.has_journal() {
        return Ok(None);
    }
    match Journal::open(&state_dir.journal()).and_then(|journal| journal.revision()) {
        Ok(revision) => Ok(Some(revision)),
        Err(error) if error.is_damage() => Ok(None),
        Err(error) => Err(DaemonError::context("read the journal")(error)),
    }
}

/// Makes a stopped node the only member of a new log that continues from all its entries. Returns
/// the path to which the old log was moved. A missing or damaged journal is replaced.
///
/// # Errors
/// - [`DaemonError::Input`] if there is nothing to recover or the cluster still has a master.
/// - [`DaemonError::Component`] if the new log cannot be created.
/// - The errors of [`read_log`].
pub async fn recover(state_dir: &StateDir) -> Result<PathBuf, DaemonError> {
    let _lock = lock_state_dir(state_dir)?;
    let platform = start_platform()?;
    let (mut file, log) = read_locked(state_dir, &platform)?;
    let is_alone = log.voters.len() == 1 && log.voters.contains(&file.node);
    let known = read_journal_revision(state_dir)?;
    if is_alone && known.is_some_and(|known| known <= log.last) {
        let text =
            format!("node {} is the only voting node, so there is nothing to recover", file.name);
        return Err(DaemonError::Input(text));
    }
    check_no_master(state_dir, &log.state, "start the daemon of this node instead").await?;
    let store_config = |dir, in_use| {
        LogParts::real(dir, in_use).store_config(file.node, &platform, Arc::new(NoTransport))
    };
    let old = store_config(state_dir.log_dir(), true);
    let new = store_config(state_dir.staging_log_dir(), false);
    state_dir.clear_staging_log()?;
    log.create_log(&new, None).map_err(DaemonError::context("begin a new log"))?;
    copy_history(&old, &new).map_err(DaemonError::context("copy the history"))?;
    file.master = file.node;
    file.master_address.clone_from(&file.address);
    if known.is_none() {
        state_dir.remove_damaged_journal()?;
        file.journal_in_use = false;
    }
    state_dir.save_node(&file)?;
    state_dir.commit_recovered_log()?;
    let old_log = state_dir.finish_recovery()?;
    Ok(old_log.unwrap_or_else(|| state_dir.path().to_owned()))
}

/// Options for creating a cluster from an exported state.
#[derive(Clone, Debug)]
pub struct ImportOptions {
    pub file: PathBuf,
    /// The file with the key that the state's secrets are sealed with.
    pub cluster_key: PathBuf,
    /// The node in the exported state that this machine becomes.
    pub node_name: NodeName,
    /// Where the daemon will listen, if that differs from the exported address.
    pub address: Option<String>,
}

/// Creates the first node of a cluster from an exported state. Also returns the other nodes' names.
///
/// # Errors
/// - [`DaemonError::Input`] if the directory belongs to a cluster, the node is not in the state, or
///   the cluster still has a master.
/// - [`DaemonError::Component`] if the state cannot be read or the key does not match it.
/// - [`DaemonError::StateDir`] if the directory is in use or cannot be written.
pub async fn import(
    state_dir: &StateDir,
    options: &ImportOptions,
) -> Result<(NodeFile, Vec<NodeName>), DaemonError> {
    let exported = SavedState::from_document(&read_document(&options.file)?, STATE_LEVELS)
        .map_err(DaemonError::context("read the saved state"))?;
    let node = find_node(&exported.state, &options.node_name)?;
    let Some(cluster) = exported.state.cluster.clone() else {
        return Err(DaemonError::Input("there is no cluster in the saved state".into()));
    };
    state_dir.check_outside(&cluster.shared_file_storage_dir)?;
    let _lock = lock_unused(state_dir)?;
    let platform = start_platform()?;
    issue_certificates(state_dir, &exported.state, &node, &options.cluster_key, &platform)?;
    let advice = "to test a backup, use a machine that cannot reach any of the nodes";
    if let Err(error) = check_no_master(state_dir, &exported.state, advice).await {
        state_dir.destroy_keys()?;
        return Err(error);
    }
    let address = options.address.clone().unwrap_or_else(|| node.address.clone());
    let others = exported.state.node_names.iter().filter(|(_, uuid)| **uuid != node.uuid);
    let others = others.map(|(name, _)| name.clone()).collect();
    state_dir.clear_staging_log()?;
    let log = state_dir.staging_log_dir();
    let config =
        LogParts::real(log, false).store_config(node.uuid, &platform, Arc::new(NoTransport));
    let created = exported.create_log(&config, Some(address.clone()));
    created.map_err(DaemonError::context("begin a new log"))?;
    let file = NodeFile {
        version: NodeFile::VERSION,
        cluster: cluster.uuid,
        cluster_name: cluster.name.clone(),
        node: node.uuid,
        name: node.name.clone(),
        address: address.clone(),
        file_storage_dir: cluster.file_storage_dir.clone(),
        shared_file_storage_dir: cluster.shared_file_storage_dir.clone(),
        holds_log: true,
        log_in_use: true,
        journal_in_use: state_dir.has_journal(),
        master: node.uuid,
        master_address: address,
        revocations: RevocationList::default(),
    };
    state_dir.write_storage_paths(&file)?;
    state_dir.install_first_log()?;
    state_dir.save_node(&file)?;
    Ok((file, others))
}

/// Fails if any node still has a master, because the nodes would switch to a second one.
async fn check_no_master(
    state_dir: &StateDir,
    state: &ClusterState,
    advice: &str,
) -> Result<(), DaemonError> {
    let probes = state.nodes.values().map(|node| async {
        let config = ClientConfig::discover(state_dir.path(), Some(&node.address)).await.ok()?;
        let client = Client::connect(config).await.ok()?;
        client.query_cluster().await.ok().map(|cluster| (node.name.clone(), cluster.master.name))
    });
    let answers = futures_util::future::join_all(
        probes.map(|answer| tokio::time::timeout(MASTER_PROBE_TIMEOUT, answer)),
    );
    let Some((node, master)) = answers.await.into_iter().find_map(|answer| answer.ok().flatten())
    else {
        return Ok(());
    };
    let text = format!(
        "the cluster is alive: node {node} answers, and the master is {master}. A second master \
         with this state would take over all nodes; {advice}"
    );
    Err(DaemonError::Input(text))
}

fn read_document(path: &Path) -> Result<Vec<u8>, DaemonError> {
    let size = std::fs::metadata(path).map_err(DaemonError::context("read the saved state"))?.len();
    if size > DOCUMENT_BYTES_MAX {
        let text = format!("{} has {size} bytes: this is not a saved state", path.display());
        return Err(DaemonError::Input(text));
    }
    std::fs::read(path).map_err(DaemonError::context("read the saved state"))
}

fn find_node(state: &ClusterState, name: &NodeName) -> Result<Arc<Node>, DaemonError> {
    if let Some(node) = state.node_by_name(name) {
        return Ok(node.clone());
    }
    let names: Vec<&str> = state.node_names.keys().map(NodeName::as_str).collect();
    let text = format!(
        "there is no node {name} in the saved state: use --node-name to choose one of {}",
        names.join(", ")
    );
    Err(DaemonError::Input(text))
}

/// Issues the node and operator certificates with the CA in the exported state.
fn issue_certificates(
    state_dir: &StateDir,
    state: &ClusterState,
    node: &Node,
    cluster_key: &Path,
    platform: &Platform,
) -> Result<(), DaemonError> {
    let dir = state_dir.identity()?;
    let failed = |source| DaemonError::from(state_dir.identity_error(source));
    dir.import_cluster_keys(cluster_key).map_err(DaemonError::context("read the cluster key"))?;
    let Some(cluster) = state.cluster.as_ref().map(|cluster| LinkCluster(cluster.uuid.0)) else {
        return Err(DaemonError::Input("there is no cluster in the saved state".into()));
    };
    let keyring = Keyring::open(cluster, dir.clone(), platform.clone()).map_err(failed)?;
    for role in [Role::Candidate, Role::Admin, Role::Reader] {
        let key = NodeKey::generate().map_err(failed)?;
        let csr = key.certificate_request().map_err(failed)?;
        let chain = keyring.sign(state, role, node.uuid.0, &csr);
        let chain = chain.map_err(DaemonError::context("open the cluster's CA"))?;
        dir.save_credentials(&key.with_chain(chain).map_err(failed)?).map_err(failed)?;
    }
    let trust = Trust::from_pem(cluster, &state.trust.bundle()).map_err(failed)?;
    dir.save_trust(&trust).map_err(failed)?;
    dir.load_or_create_endpoint_keys().map_err(failed)?;
    Ok(())
}
