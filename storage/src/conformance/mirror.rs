//! Conformance tests for storage backends that replicate each disk between two nodes.
//!
//! A real backend has its replicas on two machines, so the tests only send [`Request`]s. The
//! fixture delivers each request to [`serve`] on the right node.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::MirrorRole::{Primary, Secondary, Shared};
use gantry_model::config::Replica::{Primary as First, Secondary as Second};
use gantry_model::config::{MirrorRole, MirrorState, Replica, ReplicaProblem, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::ReplicaChange;
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use super::{new_disk, writer};
use crate::contract::Storage;
use crate::error::StorageError;

/// How long the replicas may take to connect, or to notice that the connection is lost.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Generates one test per case: `mirror_tests!(pair)`, where `pair()` returns a [`MirrorFixture`].
#[macro_export]
macro_rules! mirror_tests {
    ($pair:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$pair $(, ignore = $reason)?]; conformance::mirror:
            a_replica_is_primary_while_it_is_attached
            two_replicas_are_in_use_only_while_both_are_shared
            an_outdated_replica_is_not_used_until_it_has_caught_up
            a_split_brain_persists_until_one_replica_is_discarded
        }
    };
}

/// An operation that a test runs on one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant calls the method of the same name")]
pub enum Request {
    Create,
    Remove,
    Attach,
    Detach,
    Wipe,
    SetRole(MirrorRole),
    Change(ReplicaChange),
    State,
}

/// The replica's state for [`Request::State`], and `None` for all other requests.
pub type Reply = Result<Option<MirrorState>, Fault>;

/// A fixture with two nodes and a disk that does not exist yet.
pub trait MirrorFixture: Send + Sync {
    /// Runs `request` on the node that has `replica`.
    fn send(&self, replica: Replica, request: Request) -> BoxFuture<'_, Reply>;

    /// Cuts or restores the replication link. Requests still reach both nodes.
    fn set_link(&self, is_up: bool) -> BoxFuture<'_, ()>;
}

/// Runs a request on one node.
///
/// # Errors
/// The [`StorageError`] of the operation, converted to a fault.
pub async fn serve(storage: &dyn Storage, disk: &Volume, request: Request) -> Reply {
    let mirror = storage.capabilities().mirror.expect("has replicas");
    let fault = |error: StorageError| Fault::from_error(error.code(), "serve a test", &error);
    let result = match &request {
        Request::Create => storage.create(&new_disk(disk)).await.map(drop),
        Request::Remove => storage.remove(disk).await,
        Request::Attach => storage.attach(disk).await.map(drop),
        Request::Detach => storage.detach(disk).await,
        Request::Wipe => writer().wipe(storage, disk, MiB(0), MiB(1)).await,
        Request::SetRole(role) => mirror.set_role(disk, *role, false).await,
        Request::Change(change) => mirror.change(disk, change).await,
        Request::State => return mirror.state(disk).await.map(Some).map_err(fault),
    };
    result.map(|()| None).map_err(fault)
}

async fn run_requests(pair: &dyn MirrorFixture, replica: Replica, requests: &[Request]) {
    for request in requests {
        let reply = pair.send(replica, request.clone()).await;
        reply.unwrap_or_else(|fault| panic!("{request:?} of {replica:?}: {fault}"));
    }
}

async fn assert_refused(pair: &dyn MirrorFixture, replica: Replica, request: Request) {
    let fault = pair.send(replica, request).await.expect_err("is refused");
    assert_eq!(fault.code, FaultCode::WrongState, "{fault}");
}

async fn states(pair: &dyn MirrorFixture) -> [MirrorState; 2] {
    let state_of =
        async |replica| pair.send(replica, Request::State).await.expect("exists").expect("a state");
    [state_of(First).await, state_of(Second).await]
}

async fn roles(pair: &dyn MirrorFixture) -> [MirrorRole; 2] {
    states(pair).await.map(|state| state.role.expect("runs"))
}

async fn wait_until(pair: &dyn MirrorFixture, is_reached: fn([MirrorState; 2]) -> bool) {
    let started = tokio::time::Instant::now();
    while !is_reached(states(pair).await) {
        assert!(started.elapsed() < SETTLE_TIMEOUT, "still {:?}", states(pair).await);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn are_in_sync(states: [MirrorState; 2]) -> bool {
    states.iter().all(|state| state.in_sync && state.trouble.is_none())
}

async fn create(pair: &dyn MirrorFixture) {
    run_requests(pair, First, &[Request::Create]).await;
    run_requests(pair, Second, &[Request::Create]).await;
    wait_until(pair, are_in_sync).await;
}

async fn remove(pair: &dyn MirrorFixture) {
    for replica in [First, Second] {
        run_requests(pair, replica, &[Request::Detach, Request::Remove]).await;
    }
}

async fn cut_link(pair: &dyn MirrorFixture) {
    pair.set_link(false).await;
    wait_until(pair, |states| states.iter().all(|state| state.trouble.is_some())).await;
}

/// Attaching promotes a replica and detaching demotes it. Both are idempotent.
pub async fn a_replica_is_primary_while_it_is_attached(pair: &mut dyn MirrorFixture) {
    create(pair).await;
    run_requests(pair, First, &[Request::Attach, Request::Attach]).await;
    assert_eq!(roles(pair).await, [Primary, Secondary]);
    run_requests(pair, First, &[Request::Detach, Request::Detach]).await;
    assert_eq!(roles(pair).await, [Secondary, Secondary]);
    remove(pair).await;
}

/// A migration needs two primaries. Until one is demoted, a guest may write on either node.
pub async fn two_replicas_are_in_use_only_while_both_are_shared(pair: &mut dyn MirrorFixture) {
    create(pair).await;
    run_requests(pair, First, &[Request::SetRole(Shared)]).await;
    run_requests(pair, Second, &[Request::SetRole(Shared), Request::Attach]).await;
    assert_eq!(roles(pair).await, [Shared, Shared]);
    assert_refused(pair, Second, Request::SetRole(Primary)).await;
    run_requests(pair, First, &[Request::SetRole(Secondary)]).await;
    run_requests(pair, Second, &[Request::SetRole(Primary)]).await;
    assert_eq!(roles(pair).await, [Secondary, Primary]);
    remove(pair).await;
}

/// The primary continues alone. The secondary cannot take over before it has resynchronized.
pub async fn an_outdated_replica_is_not_used_until_it_has_caught_up(pair: &mut dyn MirrorFixture) {
    create(pair).await;
    run_requests(pair, First, &[Request::Attach]).await;
    cut_link(pair).await;
    assert_refused(pair, Second, Request::SetRole(Shared)).await;
    run_requests(pair, First, &[Request::Wipe, Request::Detach]).await;
    run_requests(pair, Second, &[Request::Change(ReplicaChange::Outdate)]).await;
    assert_refused(pair, Second, Request::Attach).await;
    pair.set_link(true).await;
    wait_until(pair, are_in_sync).await;
    run_requests(pair, Second, &[Request::Attach]).await;
    remove(pair).await;
}

/// Neither replica overwrites the other until the operator chooses one.
pub async fn a_split_brain_persists_until_one_replica_is_discarded(pair: &mut dyn MirrorFixture) {
    create(pair).await;
    cut_link(pair).await;
    for replica in [First, Second] {
        run_requests(pair, replica, &[Request::Attach, Request::Wipe, Request::Detach]).await;
    }
    pair.set_link(true).await;
    wait_until(pair, |states| {
        states.iter().any(|state| state.trouble == Some(ReplicaProblem::StandAlone))
    })
    .await;
    assert!(states(pair).await.iter().all(|state| state.in_sync && state.trouble.is_some()));
    run_requests(pair, Second, &[Request::Change(ReplicaChange::Discard)]).await;
    run_requests(pair, First, &[Request::Change(ReplicaChange::Connect)]).await;
    wait_until(pair, are_in_sync).await;
    remove(pair).await;
}
