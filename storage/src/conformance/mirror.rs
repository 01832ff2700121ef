//! The tests that every storage passes whose disks have a replica on each of two nodes.
//!
//! Outdated replicas are not covered: only the backend knows how to cut the connection.

use gantry_model::errors::FaultCode;
use gantry_model::objects::{MirrorRole, Volume};

use crate::contract::Storage;
use crate::error::StorageError;
use crate::mirror::Mirror;

/// One replica of a disk that was just created and synchronized.
#[derive(Clone, Copy)]
pub struct OnNode<'a> {
    /// The storage of its node.
    pub storage: &'a dyn Storage,
    /// What that node is told about the disk.
    pub disk: &'a Volume,
}

impl OnNode<'_> {
    fn mirror(&self) -> &dyn Mirror {
        self.storage.capabilities().mirror.expect("can do it")
    }

    async fn set(&self, role: MirrorRole) -> Result<(), StorageError> {
        self.mirror().set_role(self.disk, role, false).await
    }

    async fn role(&self) -> Option<MirrorRole> {
        self.mirror().state(self.disk).await.expect("is there").role
    }
}

/// Each call may be repeated.
pub async fn a_replica_is_primary_while_it_is_attached([one, other]: [OnNode<'_>; 2]) {
    for _ in 0..2 {
        one.storage.attach(one.disk).await.expect("attached");
        assert_eq!(one.role().await, Some(MirrorRole::Primary));
        assert_eq!(other.role().await, Some(MirrorRole::Secondary));
    }
    for _ in 0..2 {
        one.storage.detach(one.disk).await.expect("detached");
        assert_eq!(one.role().await, Some(MirrorRole::Secondary));
    }
}

/// As the target of a migration does it.
pub async fn a_shared_replica_stays_shared_when_it_is_attached([one, other]: [OnNode<'_>; 2]) {
    for replica in [one, other] {
        replica.set(MirrorRole::Shared).await.expect("shared");
    }
    other.storage.attach(other.disk).await.expect("attached");
    assert_eq!(other.role().await, Some(MirrorRole::Shared));
}

/// Until then a guest may still write on the other node.
pub async fn a_shared_replica_becomes_primary_only_after_the_other_is_secondary(
    [one, other]: [OnNode<'_>; 2],
) {
    for replica in [one, other] {
        replica.set(MirrorRole::Shared).await.expect("shared");
    }
    let error = one.set(MirrorRole::Primary).await.expect_err("both are shared");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
    other.set(MirrorRole::Secondary).await.expect("secondary");
    one.set(MirrorRole::Primary).await.expect("primary");
}
