//! The contract through which the agent reaches the node's identity, which the daemon keeps.

use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::messages::{FollowMaster, MembershipStatus};
use gantry_model::units::Timestamp;

/// The node's membership in the cluster: its keys and certificates, and its daemon. Implemented by
/// the daemon.
pub trait Membership: Send + Sync + 'static {
    /// Durably deletes the node's identity. Idempotent.
    fn forget(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Checks on disk whether the identity has been deleted.
    fn is_forgotten(&self) -> BoxFuture<'_, Result<bool, Fault>>;

    /// Durably replaces the trusted certificate authorities with `bundle` (PEM). Idempotent.
    fn trust<'a>(&'a self, bundle: &'a str) -> BoxFuture<'a, Result<(), Fault>>;

    /// Creates new keys, has the cluster certify them, stores them and starts using them. This
    /// covers the node's own key, and the operator and reader keys if this node has them.
    fn renew_certificate(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Checks on disk whether the CA `authority` signed the stored certificates, no earlier than
    /// `issued_from`.
    fn is_renewed<'a>(
        &'a self,
        authority: &'a str,
        issued_from: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Fault>>;

    /// Reads the earliest expiry of the stored certificates from disk; `None` if there are none.
    fn read_expiry(&self) -> BoxFuture<'_, Result<Option<Timestamp>, Fault>> {
        Box::pin(async { Ok(None) })
    }

    /// Durably records the master and the nodes that must no longer be obeyed, and makes this node
    /// a Raft member or not, as ordered. That takes a matching certificate, and continues after
    /// the reply. Idempotent; returns how far the change has come.
    fn follow_master(&self, order: FollowMaster) -> BoxFuture<'_, Result<MembershipStatus, Fault>>;

    /// Asks the daemon to stop the node, join the cluster that issued the token, and start the node
    /// again. Returns before that has happened.
    ///
    /// # Errors
    /// Fails if the token is not valid, and with `WrongState` if no daemon can restart this node.
    fn move_to(&self, _token: &str) -> Result<(), Fault> {
        let code = gantry_model::errors::FaultCode::WrongState;
        Err(Fault::new(code, "this node has no daemon that could join another cluster"))
    }

    /// Tells the daemon to stop, once the node has left the cluster and the caller has its answer.
    fn on_left(&self);
}
