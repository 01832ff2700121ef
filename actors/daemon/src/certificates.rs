//! Stores and renews the certificates of a running node, and installs them in the link.
//!
//! While the daemon runs, this module owns the link's identity and the files `node.pem`,
//! `admin.pem`, `reader.pem` and `trust.pem`. Its callers are the node calls (through
//! `Membership`), the `renewal` task and, on a Raft member, the task that follows the replicated
//! state. A new certificate is written to disk before it is used, and after the CAs that it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_engine::state::ClusterState;
use gantry_link::Link;
use gantry_link::identity::{
    ClusterUuid as LinkCluster, Credentials, Fingerprint, IdentityDir, IdentityError, NodeKey,
    Trust,
};
use gantry_link::quic::{LinkIdentity, QuicLink};
use gantry_master::CertificateSigner;
use gantry_model::config::trust::ClusterTrust;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{HolderUuid, KeyGeneration, NodeUuid, Revision};
use gantry_model::messages::{
    CertificateKind, CertificateRenew, ClusterKeyFetch, QueryTrust, cluster_path,
};
use gantry_model::units::Timestamp;
use gantry_runtime::{BlockingClass, Platform, System};
use gantry_store::Store;
use gantry_wire::{NodeId, Role};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::renewal::{CheckOutcome, RenewalDue, Renewer};
use crate::signer::Keyring;
use crate::slot::Slot;

/// How long the master may take to answer. Signing takes a millisecond; the rest allows for a
/// takeover. A lower value fails renewals during a leader change; a higher one makes a node call
/// wait longer for a dead master.
const MASTER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a file operation waits for a slot in the disk pool.
const DISK_POOL_TIMEOUT: Duration = Duration::from_secs(30);

/// The kinds of certificates, in renewal order: the node's own is needed to request the others.
const KINDS: [CertificateKind; 3] =
    [CertificateKind::Own, CertificateKind::Admin, CertificateKind::Reader];

/// Manages the certificates of one node.
pub(crate) struct Certificates {
    dir: IdentityDir,
    cluster: LinkCluster,
    node: Uuid,
    /// The node's role at its start. It selects the file, which is the same for both roles.
    role: Role,
    platform: Platform,
    /// Expiry of the node's own certificate, as last loaded.
    own_expiry_unix_s: AtomicU64,
    /// Whether the node's own certificate has the master candidate role.
    own_is_candidate: AtomicBool,
    /// The log revision at which the node's own certificate was issued.
    own_revision: AtomicU64,
    network: OnceLock<NetworkHandles>,
    /// Triggers a renewal check ahead of schedule.
    pub(crate) check_now: Notify,
    /// Serializes changes.
    change_lock: tokio::sync::Mutex<()>,
    /// The retiring CA and the nodes that may still use it. Only Raft members know this.
    retiring: Mutex<Option<(String, BTreeSet<NodeId>)>>,
}

struct NetworkHandles {
    system: System,
    link: Arc<QuicLink>,
}

/// A certificate loaded from disk.
struct StoredCertificate {
    kind: CertificateKind,
    credentials: Credentials,
}

impl StoredCertificate {
    fn ca_fingerprint(&self) -> String {
        let authority = self.credentials.chain().last();
        authority.map(|der| Fingerprint::from_der(der).to_string()).unwrap_or_default()
    }
}

impl Certificates {
    pub(crate) fn new(
        dir: IdentityDir,
        cluster: LinkCluster,
        node: Uuid,
        role: Role,
        platform: Platform,
    ) -> Arc<Self> {
        Arc::new(Self {
            dir,
            cluster,
            node,
            role,
            platform,
            own_expiry_unix_s: AtomicU64::new(0),
            own_is_candidate: AtomicBool::new(false),
            own_revision: AtomicU64::new(0),
            network: OnceLock::new(),
            check_now: Notify::new(),
            change_lock: tokio::sync::Mutex::default(),
            retiring: Mutex::default(),
        })
    }

    /// Attaches the actor system and the link. Call this once.
    pub(crate) fn connect(&self, system: System, link: Arc<QuicLink>) {
        if self.network.set(NetworkHandles { system, link }).is_err() {
            tracing::error!("certificates were connected twice");
        }
    }

    /// Loads the node's identity from disk.
    ///
    /// # Errors
    /// `IdentityError::Certificate` if the node's own certificate is missing; another variant if a
    /// file cannot be read.
    pub(crate) fn load_identity(&self) -> Result<LinkIdentity, IdentityError> {
        let credentials = self.dir.load_credentials(self.role)?.ok_or_else(|| {
            IdentityError::Certificate { reason: format!("there is no {} certificate", self.role) }
        })?;
        self.own_expiry_unix_s.store(credentials.lifetime().not_after_unix_s, Ordering::Relaxed);
        self.own_revision.store(credentials.revision(), Ordering::Relaxed);
        let is_candidate = credentials.name().role == Role::Candidate;
        self.own_is_candidate.store(is_candidate, Ordering::Relaxed);
        let trust = match self.dir.load_trust(self.cluster)? {
            Some(trust) => trust,
            None => Trust::from_credentials(&credentials),
        };
        let retiring = self.retiring.lock().clone();
        let trust = match retiring {
            Some((authority, nodes)) => trust.with_retiring(&authority, nodes)?,
            None => trust,
        };
        Ok(LinkIdentity::Certified { credentials, trust })
    }

    /// Whether the node's certificate identifies it to peers as a master candidate.
    pub(crate) fn is_candidate(&self) -> bool {
        self.own_is_candidate.load(Ordering::Relaxed)
    }

    /// Applies the replicated trust settings: the trusted CAs, the nodes that may still use a
    /// retiring CA, and the revoked certificates.
    ///
    /// Does nothing and returns `false` if `revision` is older than this node's certificate. Newer
    /// CAs came with that certificate, and a node that went back to the old ones while it catches
    /// up with the log would lock itself out.
    pub(crate) async fn apply_trust(
        self: &Arc<Self>,
        trust: &ClusterTrust,
        revision: Revision,
    ) -> Result<bool, Fault> {
        if revision.0 < self.own_revision.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let result = self.apply_authorities(trust).await;
        self.set_revoked(&trust.revoked);
        result.map(|()| true)
    }

    /// Makes the link reject operators whose certificates are revoked.
    pub(crate) fn set_revoked(&self, revoked: &BTreeMap<HolderUuid, Revision>) {
        if let Some(network) = self.network.get() {
            let revoked = revoked.iter().map(|(holder, valid_from)| (holder.0, valid_from.0));
            network.link.refuse_revoked(revoked.collect());
        }
    }

    async fn apply_authorities(self: &Arc<Self>, trust: &ClusterTrust) -> Result<(), Fault> {
        let retiring = trust.retiring.as_ref().map(|retiring| {
            let nodes = retiring.pending.iter().map(|node| NodeId::from(*node)).collect();
            (retiring.authority.certificate.clone(), nodes)
        });
        let bundle = trust.bundle();
        if bundle.is_empty() {
            return Ok(());
        }
        let _changing = self.change_lock.lock().await;
        *self.retiring.lock() = retiring;
        self.store_trust(bundle).await?;
        self.reload_link_identity().await
    }

    /// Replaces the trusted CAs with the PEM `bundle`.
    pub(crate) async fn set_ca_bundle(self: &Arc<Self>, bundle: &str) -> Result<(), Fault> {
        let _changing = self.change_lock.lock().await;
        if self.store_trust(bundle.to_owned()).await? {
            self.reload_link_identity().await?;
        }
        Ok(())
    }

    /// Renews every stored certificate.
    pub(crate) async fn renew(self: &Arc<Self>) -> Result<(), Fault> {
        for stored in self.load_all().await? {
            self.renew_one(stored.kind).await?;
        }
        Ok(())
    }

    /// Whether every stored certificate was issued by `authority`, at `issued_from` or later.
    pub(crate) async fn is_renewed(
        self: &Arc<Self>,
        authority: &str,
        issued_from: Timestamp,
    ) -> Result<bool, Fault> {
        let stored = self.load_all().await?;
        Ok(stored.iter().all(|stored| {
            let issued = stored.credentials.lifetime().issued_unix_s();
            stored.ca_fingerprint() == authority && issued >= issued_from.seconds()
        }))
    }

    /// The earliest expiry time of the stored certificates.
    pub(crate) async fn load_earliest_expiry(self: &Arc<Self>) -> Result<Option<Timestamp>, Fault> {
        let stored = self.load_all().await?;
        let expiries = stored.iter().map(|stored| stored.credentials.lifetime().not_after_unix_s);
        Ok(expiries.min().map(|seconds| Timestamp(seconds.saturating_mul(1_000_000))))
    }

    async fn check_and_renew(self: &Arc<Self>) -> Result<CheckOutcome, Fault> {
        let view = self.ask_master(QueryTrust {}, "fetch the cluster's trusted CAs").await?;
        let mut outcome = CheckOutcome::UpToDate;
        {
            let _changing = self.change_lock.lock().await;
            if self.store_trust(view.bundle).await? {
                self.reload_link_identity().await?;
                outcome = CheckOutcome::Changed;
            }
        }
        let now = self.platform.clock().wall().as_secs();
        let certificates = self.load_all().await?;
        let missing =
            KINDS.into_iter().filter(|kind| certificates.iter().all(|stored| stored.kind != *kind));
        let missing: Vec<CertificateKind> = missing.collect();
        for stored in certificates {
            // Only master candidates get operator certificates.
            if stored.kind != CertificateKind::Own && !self.is_candidate() {
                continue;
            }
            let is_from_signing_ca = stored.ca_fingerprint() == view.signing;
            let is_revoked = stored.credentials.revision() < view.revoked_before.0;
            let due = match RenewalDue::evaluate(
                stored.credentials.lifetime(),
                is_from_signing_ca,
                now,
            ) {
                RenewalDue::No if is_revoked => RenewalDue::Revoked,
                due => due,
            };
            if due != RenewalDue::No {
                tracing::info!(kind = ?stored.kind, ?due, "renewing a certificate");
                self.renew_one(stored.kind).await?;
                if let (RenewalDue::Revoked, Some(network)) = (due, self.network.get()) {
                    // Clients send changes only to a candidate whose certificate is valid.
                    if self.is_candidate() {
                        network.link.close_sessions_with_old_certificate();
                    } else {
                        network.link.close_node_sessions_with_old_certificate();
                    }
                }
                // Request the next certificate over a connection that uses the new one.
                return Ok(CheckOutcome::Changed);
            }
        }
        if self.is_candidate() {
            self.request_missing(&missing).await?;
        }
        Ok(outcome)
    }

    /// Requests the operator certificates that a new or returning master candidate lacks.
    async fn request_missing(self: &Arc<Self>, missing: &[CertificateKind]) -> Result<(), Fault> {
        for kind in missing {
            match self.renew_one(*kind).await {
                Ok(()) => tracing::info!(?kind, "a certificate for operators was issued"),
                // A witness is a Raft member, but it gets no operator certificates.
                Err(fault) if fault.code == FaultCode::Forbidden => return Ok(()),
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    /// Requests a node certificate for another role, and stores it for
    /// [`Self::present_to_nodes`].
    pub(crate) async fn request_certificate_for_role(
        self: &Arc<Self>,
        role: Role,
    ) -> Result<(), Fault> {
        self.request_certificate(CertificateKind::Own, &[role]).await
    }

    /// Switches to the stored certificate, and reopens the connections to nodes that have seen an
    /// older one, because they grant only the rights of its role.
    pub(crate) async fn present_to_nodes(self: &Arc<Self>) -> Result<(), Fault> {
        let _changing = self.change_lock.lock().await;
        self.reload_link_identity().await?;
        if let Some(network) = self.network.get() {
            network.link.close_node_sessions_with_old_certificate();
        }
        Ok(())
    }

    /// Stops trusting a retiring CA from the next reload on. Without the log, this node would not
    /// learn when that CA is removed.
    pub(crate) fn forget_retiring_authority(&self) {
        *self.retiring.lock() = None;
    }

    async fn renew_one(self: &Arc<Self>, kind: CertificateKind) -> Result<(), Fault> {
        match kind {
            // The master will soon announce the node's role; either certificate works until then.
            CertificateKind::Own => {
                self.request_certificate(kind, &[Role::Candidate, Role::Node]).await?;
                self.reload_link_identity().await
            }
            CertificateKind::Admin | CertificateKind::Reader | CertificateKind::Console => {
                self.request_certificate(kind, &[self.role_of(kind)]).await
            }
        }
    }

    async fn request_certificate(
        self: &Arc<Self>,
        kind: CertificateKind,
        roles: &[Role],
    ) -> Result<(), Fault> {
        let attempted = "request a certificate";
        let failed = |error: IdentityError| identity_fault(attempted, &error);
        let key = NodeKey::generate().map_err(failed)?;
        let csr = key.certificate_request().map_err(failed)?;
        let issued = self.ask_master(CertificateRenew { kind, csr }, attempted).await?;
        let credentials = key.with_chain(issued.chain).map_err(failed)?;
        let name = credentials.name();
        if name.cluster != self.cluster || name.id != self.node || !roles.contains(&name.role) {
            let text = format!("the cluster sent a certificate for {name}");
            return Err(Fault::new(FaultCode::InternalError, text));
        }
        if credentials.lifetime().not_after_unix_s <= self.platform.clock().wall().as_secs() {
            let text = "the master sent a certificate that has already expired; its clock or that \
                        of this node is wrong";
            return Err(Fault::new(FaultCode::EnvironmentError, text));
        }
        let _changing = self.change_lock.lock().await;
        self.store_trust(issued.trust.bundle).await?;
        let dir = self.dir.clone();
        self.run_on_disk_pool("store a certificate", move || dir.save_credentials(&credentials))
            .await
    }

    /// Replaces an expired certificate without the master, which would refuse the connection.
    /// Returns `false` if the local state does not entitle this node to do so. The state may be
    /// stale, but the certificate records its revision, so a later demotion revokes it.
    async fn sign_own_certificate(
        self: &Arc<Self>,
        keys: &dyn CertificateSigner,
        state: &ClusterState,
    ) -> Result<bool, Fault> {
        let node = state.nodes.get(&NodeUuid(self.node));
        let is_older = state.revision.0 < self.own_revision.load(Ordering::Relaxed);
        if is_older || !node.is_some_and(|node| node.master_candidate) {
            return Ok(false);
        }
        let attempted = "replace the expired certificate of this node";
        let failed = |error: IdentityError| identity_fault(attempted, &error);
        let key = NodeKey::generate().map_err(failed)?;
        let chain = keys
            .sign(state, Role::Candidate, self.node, &key.certificate_request().map_err(failed)?)
            .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))?;
        let credentials = key.with_chain(chain).map_err(failed)?;
        let dir = self.dir.clone();
        let _changing = self.change_lock.lock().await;
        self.run_on_disk_pool(attempted, move || dir.save_credentials(&credentials)).await?;
        self.reload_link_identity().await?;
        tracing::warn!("replaced the expired certificate of this node; check its clock");
        Ok(true)
    }

    /// Resolves `address` and registers it with the link as the address of `node`.
    pub(crate) async fn register_address(&self, node: NodeUuid, address: &str) {
        let Some(network) = self.network.get().filter(|_| node.0 != self.node) else { return };
        match tokio::net::lookup_host(address).await {
            Ok(addrs) => network.link.add_peer(node.into(), addrs.collect()),
            Err(error) => {
                tracing::warn!(%node, address, %error, "address of the master not found");
            }
        }
    }

    /// Fetches the cluster key from the master unless the keyring already has generation `current`.
    pub(crate) async fn fetch_key(
        &self,
        keyring: &Keyring,
        current: KeyGeneration,
    ) -> Result<(), Fault> {
        if keyring.newest_generation() >= Some(current) {
            return Ok(());
        }
        let reply = self.ask_master(ClusterKeyFetch {}, "ask for the cluster key").await?;
        let generation = reply.generation;
        keyring.accept_key(&reply).map_err(|error| {
            Fault::from_error(FaultCode::EnvironmentError, "store the cluster key", &error)
        })?;
        tracing::info!(%generation, "received the cluster key");
        Ok(())
    }

    /// Saves the CA bundle and returns whether it differs from the stored one.
    async fn store_trust(&self, bundle: String) -> Result<bool, Fault> {
        let dir = self.dir.clone();
        let cluster = self.cluster;
        self.run_on_disk_pool("store the cluster's CAs", move || {
            let trust = Trust::from_pem(cluster, &bundle)?;
            if dir.load_trust(cluster)?.as_ref() == Some(&trust) {
                return Ok(false);
            }
            dir.save_trust(&trust)?;
            Ok(true)
        })
        .await
    }

    /// Reloads the link's identity from disk.
    async fn reload_link_identity(self: &Arc<Self>) -> Result<(), Fault> {
        let Some(network) = self.network.get() else { return Ok(()) };
        let attempted = "use another certificate";
        let this = Arc::clone(self);
        let identity = self.run_on_disk_pool(attempted, move || this.load_identity()).await?;
        let now = self.platform.clock().wall().as_secs();
        network
            .link
            .renew(&identity, now)
            .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))
    }

    async fn load_all(self: &Arc<Self>) -> Result<Vec<StoredCertificate>, Fault> {
        let this = Arc::clone(self);
        let read = move || {
            let mut stored = Vec::new();
            for kind in KINDS {
                if let Some(credentials) = this.dir.load_credentials(this.role_of(kind))? {
                    stored.push(StoredCertificate { kind, credentials });
                }
            }
            Ok(stored)
        };
        self.run_on_disk_pool("read the certificates", read).await
    }

    fn role_of(&self, kind: CertificateKind) -> Role {
        kind.operator_role().unwrap_or(self.role)
    }

    async fn ask_master<M, T>(&self, message: M, attempted: &str) -> Result<T, Fault>
    where
        M: gantry_wire::Message<Reply = Result<T, Fault>>,
        T: Send + 'static,
    {
        let Some(network) = self.network.get() else {
            return Err(Fault::new(FaultCode::WrongState, "the node is not connected yet"));
        };
        let result =
            network.system.actor_ref::<M>(cluster_path()).ask(message, MASTER_TIMEOUT).await;
        match result {
            Ok(answer) => answer.map_err(|fault| fault.context(attempted)),
            Err(error) => Err(Fault::from_ask(&error).context(attempted)),
        }
    }

    async fn run_on_disk_pool<T: Send + 'static>(
        &self,
        attempted: &'static str,
        work: impl FnOnce() -> Result<T, IdentityError> + Send + 'static,
    ) -> Result<T, Fault> {
        let deadline = self.platform.clock().now() + DISK_POOL_TIMEOUT;
        let path = gantry_model::rpc::calls::node_path(gantry_model::ids::NodeUuid(self.node));
        let result = self
            .platform
            .run_blocking(BlockingClass::Disk, attempted, path.as_str(), deadline, work)
            .await;
        match result {
            Ok(outcome) => outcome.map_err(|error| identity_fault(attempted, &error)),
            Err(error) => Err(Fault::from_error(FaultCode::InternalError, attempted, &error)),
        }
    }
}

fn identity_fault(attempted: &str, error: &IdentityError) -> Fault {
    Fault::from_error(FaultCode::EnvironmentError, attempted, error)
}

/// The [`Renewer`] of a real node.
pub(crate) struct NodeRenewer {
    pub(crate) certificates: Arc<Certificates>,
    /// The keyring and the store, with which a master candidate can sign its own certificate.
    pub(crate) keyring: Slot<Arc<Keyring>>,
    pub(crate) store: Slot<Store>,
}

impl Renewer for NodeRenewer {
    fn check(&self) -> BoxFuture<'_, Result<CheckOutcome, Fault>> {
        async {
            let is_expired = self.remaining_lifetime().is_zero();
            let authority = self.keyring.get().zip(self.store.get()).filter(|_| is_expired);
            if let Some((keyring, store)) = authority
                && self
                    .certificates
                    .sign_own_certificate(keyring.as_ref(), &store.snapshot())
                    .await?
            {
                return Ok(CheckOutcome::Changed);
            }
            self.certificates.check_and_renew().await
        }
        .boxed()
    }

    fn remaining_lifetime(&self) -> Duration {
        let certificates = &self.certificates;
        let now = certificates.platform.clock().wall().as_secs();
        let expiry = certificates.own_expiry_unix_s.load(Ordering::Relaxed);
        Duration::from_secs(expiry.saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use gantry_link::identity::CertificateAuthority;
    use gantry_model::config::trust::CaRecord;

    use super::*;

    #[tokio::test]
    async fn entries_older_than_the_node_certificate_do_not_change_trust() {
        let temporary = tempfile::tempdir().expect("made");
        let cluster = LinkCluster(Uuid::nil());
        let dir = crate::StateDir::new(temporary.path().join("n1")).identity().expect("made");
        let [old, new] = [(); 2].map(|()| CertificateAuthority::create(cluster, 0).expect("made"));
        let new = new.with_revision(10);
        let credentials = new.issue_new(Role::Candidate, Uuid::nil(), 0).expect("issued");
        dir.save_credentials(&credentials)
            .and_then(|()| dir.save_trust(&new.trust()))
            .expect("saved");
        let platform = Platform::real(gantry_runtime::RealConfig::default()).expect("threads");
        let certificates =
            Certificates::new(dir.clone(), cluster, Uuid::nil(), Role::Candidate, platform);
        certificates.load_identity().expect("read");
        let (fingerprint, cross_certificate) = Default::default();
        let record = CaRecord { fingerprint, certificate: old.trust().to_pem(), cross_certificate };
        let log_trust = ClusterTrust { signing: Some(record), ..ClusterTrust::default() };
        for (revision, trusted) in [(9, &new), (10, &old)] {
            certificates.apply_trust(&log_trust, Revision(revision)).await.expect("followed");
            assert_eq!(dir.load_trust(cluster).expect("read"), Some(trusted.trust()), "{revision}");
        }
    }
}
