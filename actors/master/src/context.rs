//! The context that all actors of a master share: the log, the clock, the keys and the master term.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{Applied, ClusterState, Command};
use gantry_model::config::trust::{CaRecord, SealedSecret, TrustChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{MasterTerm, NodeUuid};
use gantry_model::lease::GRANT_AGE_MAX;
use gantry_model::messages::{ClusterKeyReply, cluster_path};
use gantry_model::names::SecretName;
use gantry_model::units::Timestamp;
use gantry_runtime::{BlockingClass, System};
use gantry_store::{ProposeError, Snapshot, Store};
use gantry_wire::{NodeId, Role};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::acme::{AcmeClient, Challenges};
use crate::down_nodes::DownNodes;
use crate::job::guest_memory::GuestMemoryCache;
use crate::keys::data_key::DataKeys;
use crate::leases::Leases;
use crate::lock_waits::LockWaits;
use crate::notifications::{NotificationSender, Surveys};
use crate::reconcilers::master_ip::MasterIpHandle;
use crate::reconcilers::networks::NetworksHandle;
use crate::requests::SharedRequests;
use crate::task_outcomes::TaskOutcomes;

/// How long a commit may take before its outcome counts as unknown. A commit is one disk flush. A
/// disk that needs longer is broken or overloaded, and waiting longer would only hide that.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a key operation waits for a thread of the disk pool. A signature takes a millisecond
/// and a flush a few more. A lower value fails jobs when a disk hiccups; a higher one makes nodes
/// wait for a broken disk.
const KEY_OPERATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a key could not be used.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct SignError {
    /// What is wrong with the request, the certificate authority or the cluster key.
    pub reason: String,
}

/// The operations of the master on the cluster's keys.
///
/// All keys except the cluster key are stored sealed in the state. This crate decides what is
/// sealed and when; the implementation decides how. Any method may flush a file, so callers must
/// use a blocking pool.
pub trait CertificateSigner: Send + Sync + 'static {
    /// Returns the changes that move the first CA key from this node's files into the log, sealed.
    /// Empty once the log has that key.
    ///
    /// # Errors
    /// [`SignError`] if there is no CA or its files cannot be read.
    fn bootstrap_changes(&self, state: &ClusterState) -> Result<Vec<TrustChange>, SignError>;

    /// Removes the key files and old cluster keys that the committed state has made obsolete.
    ///
    /// # Errors
    /// [`SignError`] if the log's secrets cannot be unsealed (nothing is removed then), or on a
    /// disk error.
    fn remove_obsolete_keys(&self, state: &ClusterState) -> Result<(), SignError>;

    /// Issues a certificate with the signing CA. Returns the chain in DER form, leaf first.
    ///
    /// # Errors
    /// [`SignError`] if the request cannot be parsed or the CA key cannot be used.
    fn sign(
        &self,
        state: &ClusterState,
        role: Role,
        id: Uuid,
        csr_der: &[u8],
    ) -> Result<Vec<Vec<u8>>, SignError>;

    /// Creates a CA to replace the signing one. No node trusts it yet.
    ///
    /// # Errors
    /// [`SignError`] if the current CA key cannot be used.
    fn create_authority(&self, state: &ClusterState)
    -> Result<(CaRecord, SealedSecret), SignError>;

    /// Returns the current cluster key, to be sent to a master candidate that is not a witness.
    ///
    /// # Errors
    /// [`SignError`] if this node lacks the key.
    fn cluster_key(&self, state: &ClusterState) -> Result<ClusterKeyReply, SignError>;

    /// Seals a secret with the current cluster key.
    ///
    /// # Errors
    /// [`SignError`] if this node lacks the key.
    fn seal(
        &self,
        state: &ClusterState,
        name: &SecretName,
        secret: &[u8],
    ) -> Result<SealedSecret, SignError>;

    /// Unseals a secret that is stored in the log.
    ///
    /// # Errors
    /// [`SignError`] if the log has no secret with this name, or this node lacks the key.
    fn unseal(&self, state: &ClusterState, name: &SecretName) -> Result<Vec<u8>, SignError>;

    /// Creates and persists the next cluster key, and reseals every secret with it. Until the
    /// change is committed, further calls reuse the same key.
    ///
    /// # Errors
    /// [`SignError`] if a secret cannot be unsealed, or on a disk error.
    fn create_next_cluster_key(&self, state: &ClusterState) -> Result<TrustChange, SignError>;
}

/// The startup configuration of a master.
#[derive(Clone)]
pub struct MasterConfig {
    pub node: NodeUuid,
    /// The cluster's certificate authority.
    pub signer: Arc<dyn CertificateSigner>,
    /// Delivers mails, webhooks and heartbeats.
    pub notification_sender: Arc<dyn NotificationSender>,
    /// Orders the certificate of the gateways.
    pub acme_client: Arc<dyn AcmeClient>,
    /// Lock wait metrics, shared by all master terms of the process.
    pub lock_waits: Arc<LockWaits>,
    /// Version of the program, for `gnt-cluster version` and `info`.
    pub software_version: String,
    /// The version control revision of the program; may be empty.
    pub vcs_version: String,
}

/// The state that all actors of one master term share.
#[derive(Clone)]
pub(crate) struct MasterContext {
    pub(crate) system: System,
    pub(crate) store: Store,
    pub(crate) term: MasterTerm,
    pub(crate) config: MasterConfig,
    pub(crate) requests: SharedRequests,
    /// Master candidates that lack the current cluster key.
    pub(crate) keyless_candidates: Arc<Mutex<BTreeSet<NodeUuid>>>,
    /// The cached data keys. They are decrypted at their first use, and again after a rotation.
    pub(crate) data_keys: Arc<Mutex<Option<Arc<DataKeys>>>>,
    /// The health checks from which incidents are derived.
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) tasks: Arc<TaskOutcomes>,
    pub(crate) acme_challenges: Challenges,
    /// The nodes whose management controllers must be checked at once.
    pub(crate) controller_rechecks: Arc<Mutex<BTreeSet<NodeUuid>>>,
    /// The status of the master IP.
    pub(crate) master_ip: MasterIpHandle,
    /// How far the nodes have set up the private networks.
    pub(crate) networks: NetworksHandle,
    /// Nodes that jobs should not wait for.
    pub(crate) down_nodes: DownNodes,
    pub(crate) leases: Leases,
    /// What each node has last told a job about the memory of its guests.
    pub(crate) guest_memory: GuestMemoryCache,
}

impl MasterContext {
    /// The wall-clock time for log entries and job log lines.
    pub(crate) fn now(&self) -> Timestamp {
        now(&self.system)
    }

    /// Whether this node is currently connected to `node`.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.system.link().is_some_and(|link| link.is_connected(node))
    }

    /// A snapshot of the current state.
    pub(crate) fn state(&self) -> Snapshot {
        self.store.snapshot()
    }

    /// A snapshot of the current state that is safe to answer clients from.
    ///
    /// # Errors
    /// `NotMaster` if this node's state has diverged. The client should ask the next master.
    pub(crate) fn verified_state(&self) -> Result<Snapshot, Fault> {
        let state = self.state();
        match state.divergence() {
            None => Ok(state),
            Some(reason) => {
                let text = format!("this node is not the master any more: {reason}; ask again");
                Err(Fault::new(FaultCode::NotMaster, text))
            }
        }
    }

    /// Like [`Self::verified_state`], and fails with `NotMaster` if a later term has begun.
    pub(crate) fn state_of_this_term(&self) -> Result<Snapshot, Fault> {
        let state = self.verified_state()?;
        if state.term != self.term {
            return Err(Fault::new(FaultCode::NotMaster, "another master has taken over"));
        }
        Ok(state)
    }

    /// The state, after a majority has confirmed that this node is still the master.
    ///
    /// # Errors
    /// `NotMaster` if no majority does so within [`GRANT_AGE_MAX`].
    pub(crate) async fn confirmed_state(&self) -> Result<Snapshot, Fault> {
        self.store.confirm_leadership(GRANT_AGE_MAX).await.map_err(|error| {
            Fault::from_error(FaultCode::NotMaster, "reach a majority of the voters", &error)
        })?;
        self.state_of_this_term()
    }

    /// Runs a key operation on the disk pool.
    pub(crate) async fn with_signer<T: Send + 'static>(
        &self,
        attempted: &'static str,
        work: impl FnOnce(&dyn CertificateSigner, &ClusterState) -> Result<T, SignError>
        + Send
        + 'static,
    ) -> Result<T, Fault> {
        let signer = Arc::clone(&self.config.signer);
        let state = self.state();
        let deadline = self.system.platform().clock().now() + KEY_OPERATION_TIMEOUT;
        let work = move || work(signer.as_ref(), &state);
        let path = cluster_path();
        let done = self
            .system
            .platform()
            .run_blocking(BlockingClass::Disk, attempted, path.as_str(), deadline, work)
            .await;
        match done {
            Ok(outcome) => outcome
                .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error)),
            Err(error) => Err(Fault::from_error(FaultCode::InternalError, attempted, &error)),
        }
    }

    /// Changes secrets or certificate authorities outside of any job.
    pub(crate) async fn change_trust(&self, changes: Vec<TrustChange>) -> Result<(), Fault> {
        let deltas = changes.into_iter().map(|change| ConfigDelta::Trust(Box::new(change)));
        let command = Command::Config { term: self.term, deltas: deltas.collect() };
        self.commit(command).await.map(|_| ())
    }

    /// Proposes a command and waits until it is applied.
    ///
    /// # Errors
    /// The state machine's fault if it rejects the command. [`FaultCode::StaleToken`] if Raft
    /// fails: the outcome is then unknown, and the caller must read the state again.
    pub(crate) async fn commit(&self, command: Command) -> Result<Applied, Fault> {
        self.commit_with_code(FaultCode::StaleToken, command).await
    }

    /// Whether another node could become the leader if this one fails.
    fn has_other_voters(&self) -> bool {
        let local_node = self.config.node;
        self.store.members().voters.iter().flatten().any(|voter| *voter != local_node)
    }

    /// Like [`Self::commit`], but on behalf of a client.
    ///
    /// # Errors
    /// `OutcomeUnknown` if another node leads now or soon will, so that the client can retry
    /// there. A disk failure of the only voter is reported at once.
    pub(crate) async fn commit_for_client(&self, command: Command) -> Result<Applied, Fault> {
        self.commit_with_code(FaultCode::OutcomeUnknown, command).await
    }

    async fn commit_with_code(
        &self,
        superseded: FaultCode,
        command: Command,
    ) -> Result<Applied, Fault> {
        let failed =
            |code, error: ProposeError| Err(Fault::from_error(code, "write to the log", &error));
        match self.store.propose(command, COMMIT_TIMEOUT).await {
            Ok(committed) => match committed.applied {
                Applied::Refused(fault) if fault.code == FaultCode::StaleToken => {
                    Err(Fault { code: superseded, ..fault })
                }
                Applied::Refused(fault) => Err(fault),
                applied => Ok(applied),
            },
            // The state machine would have rejected it with the same fault.
            Err(ProposeError::NotPermitted(reason)) => Err(reason.into()),
            Err(error @ (ProposeError::TooLarge { .. } | ProposeError::NotEncodable { .. })) => {
                failed(FaultCode::WrongInput, error)
            }
            Err(
                error @ (ProposeError::NotLeader { .. }
                | ProposeError::LeaderChanged { .. }
                | ProposeError::Stopped),
            ) => failed(superseded, error),
            Err(error @ ProposeError::Storage { .. }) if self.has_other_voters() => {
                failed(superseded, error)
            }
            Err(error) => failed(FaultCode::StaleToken, error),
        }
    }
}

/// The wall clock of the platform.
pub(crate) fn now(system: &System) -> Timestamp {
    Timestamp(u64::try_from(system.platform().clock().wall_us()).unwrap_or_default())
}
