//! Replay test of DRBD, with both replicas on one machine and connected over loopback.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::disks::{DrbdLink, PORT_FIRST, SharedSecret};
use gantry_model::config::{MirrorRole, MirrorState, Replica, ReplicaProblem};
use gantry_model::rpc::calls::ReplicaChange;
use gantry_storage::{DrbdStorage, LvmStorage, Mirror};

use super::*;

/// The replicas have different ids, because the id names the resource in the kernel.
fn replica(minor: u16, replica: Replica) -> Volume {
    let addresses = ["127.0.0.1".to_owned(), "127.0.0.2".to_owned()];
    let link = DrbdLink {
        minor,
        port: PORT_FIRST,
        salt: SharedSecret("secret".into()),
        addresses,
        ..DrbdLink::default()
    };
    let location = DiskLocation::Drbd {
        group: "xenvg".into(),
        name: format!("{minor}.disk0_data"),
        meta_group: "xenvg".into(),
        meta_name: format!("{minor}.disk0_meta"),
        link: Box::new(link),
    };
    Volume { replica: Some(replica), ..volume(minor.into(), location) }
}

async fn wait_for(mirror: &dyn Mirror, disk: &Volume, is_reached: fn(&MirrorState) -> bool) {
    let mut interval = tokio::time::interval(Duration::from_secs(1));
    for _ in 0..120 {
        interval.tick().await;
        if is_reached(&mirror.state(disk).await.expect("has a state")) {
            return;
        }
    }
    panic!("the replica stays {:?}", mirror.state(disk).await);
}

fn is_healthy(state: &MirrorState) -> bool {
    state.in_sync && state.trouble.is_none()
}

#[tokio::test]
async fn the_life_of_a_replicated_disk() {
    let session = Session::start("drbd", &["drbd-utils", "lvm2"]).await;
    let storage = DrbdStorage::new(session.clone(), Arc::new(LvmStorage::new(session.clone())));
    let mirror = storage.capabilities().mirror.expect("has replicas");
    let role = async |disk| mirror.state(disk).await.expect("has a state").role;
    let first = replica(1, Replica::Primary);
    let second = replica(2, Replica::Secondary);

    storage.create(&new_disk(&first)).await.expect("created");
    storage.create(&new_disk(&second)).await.expect("created");
    wait_for(mirror, &second, is_healthy).await;
    assert_eq!(storage.attach(&first).await.expect("attached"), Device::Path("/dev/drbd1".into()));

    // A live migration.
    mirror.set_role(&first, MirrorRole::Shared, false).await.expect("shared");
    mirror.set_role(&second, MirrorRole::Shared, false).await.expect("shared");
    assert_eq!(role(&first).await, Some(MirrorRole::Shared));
    mirror.set_role(&second, MirrorRole::Primary, false).await.expect_err("the first may write");
    mirror.set_role(&first, MirrorRole::Secondary, false).await.expect("demoted");
    mirror.set_role(&second, MirrorRole::Primary, false).await.expect("promoted");
    assert_eq!(role(&second).await, Some(MirrorRole::Primary));

    // The loss of the peer.
    storage.detach(&second).await.expect("detached");
    mirror.stop(&second).await.expect("stopped");
    wait_for(mirror, &first, |state| state.trouble == Some(ReplicaProblem::Disconnected)).await;
    mirror.change(&first, &ReplicaChange::Outdate).await.expect("outdated");
    assert!(!mirror.state(&first).await.expect("has a state").in_sync);
    mirror.change(&second, &ReplicaChange::Connect).await.expect("connects");
    wait_for(mirror, &first, is_healthy).await;

    remove(&storage, &first).await;
    remove(&storage, &second).await;
    session.finish();
}
