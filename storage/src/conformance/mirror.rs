//! Conformance tests for storage backends that replicate each disk between two nodes.
//!
//! A real backend has its replicas on two machines, so the tests only send [`Request`]s. The
//! fixture delivers each request to [`serve`] on the right node.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::MirrorRole::{Primary, Secondary, Shared};
use gantry_model::config::Replica::{Primary as One, Secondary as Other};
use gantry_model::config::{MirrorRole, MirrorState, Replica, ReplicaTrouble, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::ReplicaChange;
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use super::{new_disk, writer};
use crate::contract::Storage;
use crate::error::StorageError;

/// How long the replicas may take to connect, or to notice that the connection is lost.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(120);
const LOOK_PAUSE: Duration = Duration::from_millis(200);

/// Generates one test per case: `mirror_tests!(pair)`, where `pair()` returns a [`Pair`].
#[macro_export]
macro_rules! mirror_tests {
    ($pair:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$pair $(, ignore = $reason)?]; conformance::mirror:
            a_replica_is_primary_while_it_is_attached
            two_replicas_are_in_use_only_while_both_are_shared
            an_outdated_replica_is_not_used_until_it_has_caught_up
            a_split_brain_stays_until_one_side_is_discarded
        }
    };
}

/// An operation that a test runs on one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are the methods of the same names")]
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
pub trait Pair: Send + Sync {
    /// Runs `request` on the node that has `replica`.
    fn ask(&self, replica: Replica, request: Request) -> BoxFuture<'_, Reply>;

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
    let done = match &request {
        Request::Create => storage.create(&new_disk(disk)).await.map(drop),
        Request::Remove => storage.remove(disk).await,
        Request::Attach => storage.attach(disk).await.map(drop),
        Request::Detach => storage.detach(disk).await,
        Request::Wipe => writer().wipe(storage, disk, MiB(0), MiB(1)).await,
        Request::SetRole(role) => mirror.set_role(disk, *role, false).await,
        Request::Change(change) => mirror.change(disk, change).await,
        Request::State => return mirror.state(disk).await.map(Some).map_err(fault),
    };
    done.map(|()| None).map_err(fault)
}

async fn does(pair: &dyn Pair, replica: Replica, requests: &[Request]) {
    for request in requests {
        let reply = pair.ask(replica, request.clone()).await;
        reply.unwrap_or_else(|fault| panic!("{request:?} of {replica:?}: {fault}"));
    }
}

async fn refuses(pair: &dyn Pair, replica: Replica, request: Request) {
    let fault = pair.ask(replica, request).await.expect_err("is refused");
    assert_eq!(fault.code, FaultCode::WrongState, "{fault}");
}

async fn states(pair: &dyn Pair) -> [MirrorState; 2] {
    let ask = async |it| pair.ask(it, Request::State).await.expect("exists").expect("a state");
    [ask(One).await, ask(Other).await]
}

async fn roles(pair: &dyn Pair) -> [MirrorRole; 2] {
    states(pair).await.map(|state| state.role.expect("runs"))
}

async fn until(pair: &dyn Pair, is_reached: fn([MirrorState; 2]) -> bool) {
    let begun = tokio::time::Instant::now();
    while !is_reached(states(pair).await) {
        assert!(begun.elapsed() < SETTLE_TIME_MAX, "still {:?}", states(pair).await);
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

fn are_equal(states: [MirrorState; 2]) -> bool {
    states.iter().all(|state| state.in_sync && state.trouble.is_none())
}

async fn create(pair: &dyn Pair) {
    does(pair, One, &[Request::Create]).await;
    does(pair, Other, &[Request::Create]).await;
    until(pair, are_equal).await;
}

async fn remove(pair: &dyn Pair) {
    for replica in [One, Other] {
        does(pair, replica, &[Request::Detach, Request::Remove]).await;
    }
}

async fn cut(pair: &dyn Pair) {
    pair.set_link(false).await;
    until(pair, |states| states.iter().all(|state| state.trouble.is_some())).await;
}

/// Attaching promotes a replica and detaching demotes it. Both are idempotent.
pub async fn a_replica_is_primary_while_it_is_attached(pair: &mut dyn Pair) {
    create(pair).await;
    does(pair, One, &[Request::Attach, Request::Attach]).await;
    assert_eq!(roles(pair).await, [Primary, Secondary]);
    does(pair, One, &[Request::Detach, Request::Detach]).await;
    assert_eq!(roles(pair).await, [Secondary, Secondary]);
    remove(pair).await;
}

/// A migration needs two primaries. Until one is demoted, a guest may write on either node.
pub async fn two_replicas_are_in_use_only_while_both_are_shared(pair: &mut dyn Pair) {
    create(pair).await;
    does(pair, One, &[Request::SetRole(Shared)]).await;
    does(pair, Other, &[Request::SetRole(Shared), Request::Attach]).await;
    assert_eq!(roles(pair).await, [Shared, Shared]);
    refuses(pair, Other, Request::SetRole(Primary)).await;
    does(pair, One, &[Request::SetRole(Secondary)]).await;
    does(pair, Other, &[Request::SetRole(Primary)]).await;
    assert_eq!(roles(pair).await, [Secondary, Primary]);
    remove(pair).await;
}

/// The primary continues alone. The secondary cannot take over before it has resynchronized.
pub async fn an_outdated_replica_is_not_used_until_it_has_caught_up(pair: &mut dyn Pair) {
    create(pair).await;
    does(pair, One, &[Request::Attach]).await;
    cut(pair).await;
    refuses(pair, Other, Request::SetRole(Shared)).await;
    does(pair, One, &[Request::Wipe, Request::Detach]).await;
    does(pair, Other, &[Request::Change(ReplicaChange::Outdate)]).await;
    refuses(pair, Other, Request::Attach).await;
    pair.set_link(true).await;
    until(pair, are_equal).await;
    does(pair, Other, &[Request::Attach]).await;
    remove(pair).await;
}

/// Neither replica overwrites the other until the operator chooses one.
pub async fn a_split_brain_stays_until_one_side_is_discarded(pair: &mut dyn Pair) {
    create(pair).await;
    cut(pair).await;
    for replica in [One, Other] {
        does(pair, replica, &[Request::Attach, Request::Wipe, Request::Detach]).await;
    }
    pair.set_link(true).await;
    until(pair, |all| all.iter().any(|it| it.trouble == Some(ReplicaTrouble::StandAlone))).await;
    assert!(states(pair).await.iter().all(|state| state.in_sync && state.trouble.is_some()));
    does(pair, Other, &[Request::Change(ReplicaChange::Discard)]).await;
    does(pair, One, &[Request::Change(ReplicaChange::Connect)]).await;
    until(pair, are_equal).await;
    remove(pair).await;
}
