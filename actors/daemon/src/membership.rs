//! Implements [`Membership`] for a real node: following the master, renewing certificates and
//! leaving the cluster.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_link::identity::JoinToken;
use gantry_model::config::trust::RevocationList;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{ClusterUuid, NodeUuid};
use gantry_model::messages::{FollowMaster, MembershipStatus};
use gantry_model::units::Timestamp;
use gantry_node::Membership;
use gantry_wire::Role;
use tokio::sync::watch;

use crate::certificates::Certificates;
use crate::signer::Keyring;
use crate::slot::Slot;
use crate::state_dir::{NodeFile, StateDir, StateDirError};

/// A real node's membership. To leave, it moves the identity aside; the rest of the state is moved
/// when the node has stopped.
pub(crate) struct NodeMembership {
    pub(crate) state_dir: StateDir,
    pub(crate) cluster: ClusterUuid,
    pub(crate) leave: watch::Sender<bool>,
    pub(crate) certificates: Arc<Certificates>,
    /// The master according to the last [`FollowMaster`] message.
    pub(crate) master: watch::Sender<NodeUuid>,
    /// The revocation list from the same message.
    pub(crate) revocations: watch::Sender<RevocationList>,
    /// Present while the node is a Raft member.
    pub(crate) keyring: Slot<Arc<Keyring>>,
    /// Set when the files name a new role, and cleared when the node has taken it.
    pub(crate) role_change: watch::Sender<bool>,
    /// Set when the node must restart because its cluster has changed or its log has stopped.
    pub(crate) restart: watch::Sender<bool>,
    /// The token of the cluster that the node joins before it starts again.
    pub(crate) next_cluster: watch::Sender<Option<JoinToken>>,
    /// Serializes changes.
    pub(crate) change_lock: tokio::sync::Mutex<()>,
}

impl NodeMembership {
    /// The node sets `leave` when it has left the cluster, and `restart` when it must restart.
    pub(crate) fn new(
        state_dir: &StateDir,
        file: &NodeFile,
        certificates: Arc<Certificates>,
        keyring: Option<Arc<Keyring>>,
        leave: watch::Sender<bool>,
        restart: watch::Sender<bool>,
    ) -> Self {
        Self {
            state_dir: state_dir.clone(),
            cluster: file.cluster,
            leave,
            certificates,
            master: watch::Sender::new(file.master),
            revocations: watch::Sender::new(file.revocations.clone()),
            keyring: Slot::new(keyring),
            role_change: watch::Sender::new(false),
            restart,
            next_cluster: watch::Sender::new(None),
            change_lock: tokio::sync::Mutex::default(),
        }
    }

    fn is_changing(&self) -> bool {
        *self.role_change.borrow() || *self.restart.borrow()
    }

    /// The node's current Raft membership and cluster key, as reported to the master.
    fn log_status(&self) -> MembershipStatus {
        // Read the flag first: once it is cleared, the keyring belongs to the new role.
        let is_changing = self.is_changing();
        let keyring = self.keyring.get();
        MembershipStatus {
            is_raft_member: keyring.is_some(),
            key: keyring.and_then(|keys| keys.newest_generation()),
            is_changing,
        }
    }

    async fn handle_follow_master(&self, message: FollowMaster) -> Result<MembershipStatus, Fault> {
        let FollowMaster { master, address, own_address, is_raft_member, revocations, .. } =
            message;
        let _changing = self.change_lock.lock().await;
        let failed = |error: StateDirError| {
            Fault::from_error(FaultCode::EnvironmentError, "record the leader", &error)
        };
        let has_left = || Fault::new(FaultCode::WrongState, "this node has left its cluster");
        let mut file = self.state_dir.load_node().map_err(failed)?.ok_or_else(has_left)?;
        // The daemon could not restart with an address that does not resolve.
        if file.address != own_address && tokio::net::lookup_host(&own_address).await.is_ok() {
            file.address = own_address;
            self.state_dir.save_node(&file).map_err(failed)?;
        }
        self.certificates.register_address(master, &address).await;
        if (file.master, &file.master_address, &file.revocations)
            != (master, &address, &revocations)
        {
            file.master = master;
            file.master_address = address;
            file.revocations = revocations;
            self.state_dir.save_node(&file).map_err(failed)?;
            self.revocations.send_replace(file.revocations.clone());
            // A Raft member gets revocations from the log, which may be more recent.
            if self.keyring.get().is_none() {
                self.certificates.set_revoked(&file.revocations.revoked);
            }
        }
        if file.revocations.revoked.contains_key(&file.node.into()) {
            // If this node is a candidate again, it may become the master and must be trusted. The
            // master repeats its message until the node has the cluster key, which requires a new
            // certificate.
            self.certificates.check_now.notify_one();
        }
        self.master.send_if_modified(|known| std::mem::replace(known, master) != master);
        // One change ends before the next begins, so that a log is never reused after a demotion.
        if self.is_changing() {
            return Ok(self.log_status());
        }
        // A node that was marked offline may still have a certificate for a lesser role.
        let is_certified = !is_raft_member || self.certificates.is_candidate();
        if file.holds_log == is_raft_member && is_certified {
            return Ok(self.log_status());
        }
        if is_raft_member {
            // Get the certificate first: a member that its peers do not accept would be useless.
            self.certificates.request_certificate_for_role(Role::Candidate).await?;
        } else if self.certificates.is_candidate()
            && let Err(fault) = self.certificates.request_certificate_for_role(Role::Node).await
        {
            // A demoted node may still be following a former master. Its old certificate works
            // until it is renewed.
            tracing::warn!(fault = fault.one_line(), "the old certificate is kept for now");
        }
        if file.holds_log != is_raft_member {
            file.holds_log = is_raft_member;
            file.log_in_use = false;
            self.state_dir.save_node(&file).map_err(failed)?;
        }
        self.role_change.send_replace(true);
        Ok(self.log_status())
    }
}

impl Membership for NodeMembership {
    fn forget(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async {
            let forgotten = self.state_dir.forget_node(self.cluster);
            forgotten.and_then(|()| self.state_dir.destroy_keys()).map_err(|error| {
                Fault::from_error(FaultCode::EnvironmentError, "forget the node's identity", &error)
            })
        })
    }

    fn is_forgotten(&self) -> BoxFuture<'_, Result<bool, Fault>> {
        Box::pin(async {
            self.state_dir.load_node().map(|node| node.is_none()).map_err(|error| {
                Fault::from_error(FaultCode::EnvironmentError, "read the node's identity", &error)
            })
        })
    }

    fn trust<'a>(&'a self, bundle: &'a str) -> BoxFuture<'a, Result<(), Fault>> {
        self.certificates.set_ca_bundle(bundle).boxed()
    }

    fn renew_certificate(&self) -> BoxFuture<'_, Result<(), Fault>> {
        self.certificates.renew().boxed()
    }

    fn is_renewed<'a>(
        &'a self,
        authority: &'a str,
        issued_from: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Fault>> {
        self.certificates.is_renewed(authority, issued_from).boxed()
    }

    fn read_expiry(&self) -> BoxFuture<'_, Result<Option<Timestamp>, Fault>> {
        self.certificates.load_earliest_expiry().boxed()
    }

    fn follow_master(
        &self,
        message: FollowMaster,
    ) -> BoxFuture<'_, Result<MembershipStatus, Fault>> {
        self.handle_follow_master(message).boxed()
    }

    fn move_to(&self, token: &str) -> Result<(), Fault> {
        let token = token.parse().map_err(|error| {
            Fault::from_error(FaultCode::WrongInput, "read the join token", &error)
        })?;
        self.next_cluster.send_replace(Some(token));
        self.restart.send_replace(true);
        Ok(())
    }

    fn on_left(&self) {
        self.leave.send_replace(true);
    }
}
