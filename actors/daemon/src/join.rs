//! Joins a cluster with a one-time token.
//!
//! The token names the CA to trust and the master candidates that may see the secret; any other
//! node could use the secret to join in this node's place. The candidates forward the request to
//! the current master. As in `init`, `node.json` is written last.
//!
//! A node that rejoins may still have its old state directory. Its guests, disks and journal are
//! kept. Its log and cluster keys are discarded, because the cluster has withdrawn both from the
//! node before it answers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_engine::state::STATE_LEVELS;
use gantry_link::Link;
use gantry_link::identity::{
    ClusterUuid as LinkCluster, Credentials, JoinEndpoint, JoinToken, NodeKey, Trust,
};
use gantry_link::quic::{DialError, LinkIdentity, QuicLink, RefuseInbound};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{ClusterUuid, NodeUuid};
use gantry_model::messages::{Join, JoinReply, cluster_path};
use gantry_wire::{BootId, Envelope, ErrorChain, Message};
use tokio::time::Instant;

use crate::error::DaemonError;
use crate::state_dir::{NodeFile, StateDir};

/// How long the cluster may take to admit a node. Admission waits for the big lock, and so for all
/// running jobs.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(120);

/// How long to keep trying while no candidate answers. A lower value fails on a busy machine; a
/// higher one delays the error when a firewall blocks the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long closing the connection may take.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Joins the cluster of `token` and writes the node's identity to `state_dir`.
///
/// `address` is where the daemon will listen. Set `is_address_guessed` unless the user chose it.
///
/// # Errors
/// - [`DaemonError::AlreadyInCluster`] if the directory belongs to a node that may not rejoin.
/// - [`DaemonError::Refused`] if the master rejects the request for another reason.
/// - [`DaemonError::Component`] if no master candidate can be reached.
/// - [`DaemonError::Input`] if the answer names another node or CA.
/// - [`DaemonError::StateDir`] if the directory is in use or cannot be written.
pub async fn join(
    state_dir: &StateDir,
    token: &JoinToken,
    address: String,
    is_address_guessed: bool,
) -> Result<NodeFile, DaemonError> {
    state_dir.create()?;
    let _lock = state_dir.lock()?;
    let previous = state_dir.load_node()?;
    let dir = state_dir.identity()?;
    let failed = |source| DaemonError::from(state_dir.identity_error(source));
    let key = NodeKey::generate().map_err(failed)?;
    let csr = key.certificate_request().map_err(failed)?;
    let request = Join {
        secret: token.secret().to_vec(),
        csr,
        address,
        is_address_guessed,
        levels: STATE_LEVELS,
        cpu_level: gantry_host::cpu_level(),
        existing_identity: previous.as_ref().map(|previous| (previous.cluster, previous.node)),
    };
    let joined =
        send_join_request(token, &request).await.map_err(|error| match (&previous, error) {
            (Some(previous), DaemonError::Refused { fault, .. })
                if fault.code == FaultCode::Forbidden =>
            {
                DaemonError::AlreadyInCluster {
                    state_dir: state_dir.path().to_owned(),
                    cluster: previous.cluster_name.clone(),
                    node: previous.name.clone(),
                    fault: Box::new(fault),
                }
            }
            (_, error) => error,
        })?;
    let is_raft_member = joined.is_raft_member;
    let JoinReply { cluster, node, node_name, address, chain, master, revocations, .. } = joined;
    state_dir.check_outside(&cluster.shared_file_storage_dir)?;
    let credentials = key.with_chain(chain).map_err(failed)?;
    check_certificate_subject(&credentials, node)?;
    if let Some(previous) = &previous {
        clear_previous_node(state_dir, previous, cluster.uuid, node)?;
    }
    let trust = Trust::from_pem(LinkCluster(cluster.uuid.0), &cluster.ca_certificate);
    dir.save_trust(&restrict_to_token_ca(trust.map_err(failed)?, token)?).map_err(failed)?;
    dir.save_credentials(&credentials).map_err(failed)?;
    dir.load_or_create_endpoint_keys().map_err(failed)?;
    state_dir.remove_damaged_journal()?;
    state_dir.archive_log()?;
    let file = NodeFile {
        version: NodeFile::VERSION,
        cluster: cluster.uuid,
        cluster_name: cluster.name,
        node,
        name: node_name,
        address,
        file_storage_dir: cluster.file_storage_dir,
        shared_file_storage_dir: cluster.shared_file_storage_dir,
        holds_log: is_raft_member,
        log_in_use: false,
        journal_in_use: state_dir.has_journal(),
        master: master.uuid,
        master_address: master.address,
        revocations,
    };
    state_dir.write_storage_paths(&file)?;
    state_dir.save_node(&file)?;
    Ok(file)
}

/// Clears away the state of the directory's previous node that must not be reused.
fn clear_previous_node(
    state_dir: &StateDir,
    previous: &NodeFile,
    cluster: ClusterUuid,
    node: NodeUuid,
) -> Result<(), DaemonError> {
    if previous.node != node {
        // The previous node was removed from the cluster, and a new node takes its place.
        state_dir.destroy_keys()?;
        state_dir.retire(previous.cluster)?;
    } else if previous.cluster != cluster {
        // The node's cluster was merged into this one. Disks, images and scripts are kept.
        state_dir.destroy_keys()?;
        state_dir.archive_journal(previous.cluster)?;
    }
    Ok(())
}

/// Joins the cluster that this node's cluster was merged into. If that fails, the node restarts
/// with its old identity, so that the merge can reach it again.
pub(crate) async fn join_merged_cluster(state_dir: &StateDir, token: &JoinToken, address: String) {
    match join(state_dir, token, address, true).await {
        Ok(file) => tracing::info!(cluster = %file.cluster_name, "joined another cluster"),
        Err(error) => {
            tracing::error!(error = %ErrorChain(&error), "could not join the other cluster");
        }
    }
}

/// Reduces `trust` to the CA that the token names. During a CA rotation there is a second one,
/// which the daemon gets from the master once it runs.
fn restrict_to_token_ca(trust: Trust, token: &JoinToken) -> Result<Trust, DaemonError> {
    trust.restrict_to(token.authority).ok_or_else(|| {
        let text = "the cluster does not trust the CA that the join token names";
        DaemonError::Input(text.to_owned())
    })
}

/// Sends the join request to one of the master candidates in the token.
async fn send_join_request(token: &JoinToken, request: &Join) -> Result<JoinReply, DaemonError> {
    let boot = BootId(uuid::Uuid::new_v4());
    let link = QuicLink::client(LinkIdentity::joiner(token), boot, Arc::new(RefuseInbound))
        .map_err(DaemonError::context("open the network"))?;
    let body = gantry_wire::encode(request).map_err(DaemonError::context("encode the request"))?;
    let answer = ask_candidates(&link, &token.endpoints, &body.into()).await;
    link.close(CLOSE_TIMEOUT).await;
    let joined: Result<JoinReply, Fault> =
        gantry_wire::decode(&answer?).map_err(DaemonError::context("read the cluster's answer"))?;
    joined.map_err(|fault| DaemonError::Refused {
        attempted: "the master refused",
        fault: flatten_fault(fault),
    })
}

/// Moves all details of a fault into its message, the only part that an error chain displays.
fn flatten_fault(fault: Fault) -> Fault {
    let message = fault.one_line();
    Fault { message, chain: Vec::new(), hooks: Vec::new(), ..fault }
}

/// Tries the candidates in turn until one answers. Retrying is safe, as a repeated request does not
/// add a second node, and useful, as the master may have just changed. If none answers, returns the
/// error of the first candidate, which was the master when the token was created.
async fn ask_candidates(
    link: &QuicLink,
    candidates: &[JoinEndpoint],
    body: &Bytes,
) -> Result<Bytes, DaemonError> {
    let deadline = Instant::now() + ADMISSION_TIMEOUT;
    let connect_deadline = Instant::now() + CONNECT_TIMEOUT;
    let mut first_error = None;
    let mut queue = candidates.iter().collect::<VecDeque<_>>();
    while let Some(candidate) = queue.pop_front() {
        let error = match link.connect_to(candidate.node, vec![candidate.addr]).await {
            Ok(peer) => {
                let remaining = deadline.saturating_duration_since(Instant::now());
                let deadline_ms = u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX);
                let message = Join::WIRE_NAME.into();
                let envelope = Envelope::new(cluster_path(), message, body.clone(), deadline_ms);
                match link.ask(peer.node, envelope).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => DaemonError::context("present the join token")(error),
                }
            }
            Err(error) => {
                if matches!(error, DialError::Timeout { .. }) && Instant::now() < connect_deadline {
                    queue.push_back(candidate);
                }
                DaemonError::context("reach a master candidate named in the join token")(error)
            }
        };
        first_error.get_or_insert(error);
    }
    Err(first_error.unwrap_or_else(|| {
        DaemonError::Input("the join token names no master candidate".to_owned())
    }))
}

fn check_certificate_subject(credentials: &Credentials, node: NodeUuid) -> Result<(), DaemonError> {
    if credentials.name().id == node.0 {
        return Ok(());
    }
    let text = format!("the cluster sent a certificate for {}", credentials.name());
    Err(DaemonError::Input(text))
}

#[cfg(test)]
mod tests {
    use gantry_link::identity::CertificateAuthority;
    use gantry_wire::NodeId;

    use super::*;

    #[test]
    fn only_the_ca_named_in_the_token_is_trusted() {
        let cluster = LinkCluster(uuid::Uuid::from_u128(7));
        let [named, other] =
            [1, 2].map(|at| CertificateAuthority::create(cluster, at).expect("a CA"));
        let node = NodeId(uuid::Uuid::from_u128(1));
        let candidate = JoinEndpoint { node, addr: ([192, 0, 2, 1], 1811).into() };
        let token = JoinToken::new(named.fingerprint(), [7; 32], vec![candidate]).expect("a token");
        let authorities = [&other, &named].map(|authority| authority.certificate().clone());
        let answer = Trust { authorities: authorities.to_vec(), ..other.trust() };
        assert_eq!(restrict_to_token_ca(answer, &token).expect("it is there"), named.trust());
        assert!(restrict_to_token_ca(other.trust(), &token).is_err());
    }
}
