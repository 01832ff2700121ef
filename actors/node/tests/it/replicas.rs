//! Tests of mirrored disks whose replica on the other node does not cooperate.

use gantry_model::config::{GuestSpec, MirrorRole, Replica, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::rpc::calls::{DiskAwaitSync, DiskSetRole, InstanceAccept};
use gantry_runtime::simulate;
use gantry_storage::conformance::new_disk;
use gantry_storage::fake::FakeStorage;
use gantry_storage::{Mirror, Storage};

use crate::fixture::{Fixture, NODE, Node, message, replica, spec};

/// Boots a node that has one replica of a disk. Also returns the storage of the other replica.
async fn boot_with_replicas(fixture: &Fixture) -> (Node, FakeStorage) {
    let other = FakeStorage::mirrored(&fixture.store, "node2");
    other.create(&new_disk(&replica())).await.expect("made");
    let node = fixture.boot().await;
    let here = Volume { replica: Some(Replica::Secondary), ..replica() };
    node.call_ok(&message(1, new_disk(&here))).await;
    (node, other)
}

// covers: D87 I19
#[test]
fn waiting_for_a_stalled_resync_fails() {
    simulate(async {
        let fixture = Fixture::new();
        let (node, other) = boot_with_replicas(&fixture).await;
        other.set_role(&replica(), MirrorRole::Primary, false).await.expect("used");
        fixture.store.cut_power("node1").await.expect("a store in memory");
        fixture.store.cut_power("node2").await.expect("a store in memory");
        let fault =
            node.call_err(&message(2, DiskAwaitSync { disk: replica(), report_after: None })).await;
        assert_eq!(fault.code, FaultCode::WrongState);
        assert!(fault.one_line().contains("has received nothing for 60 s"), "{}", fault.one_line());

        other.set_role(&replica(), MirrorRole::Secondary, false).await.expect("follows");
        let follow = DiskSetRole { disk: replica(), role: MirrorRole::Secondary, force: false };
        node.call_ok(&message(3, follow)).await;
        node.call_ok(&message(4, DiskAwaitSync { disk: replica(), report_after: None })).await;
    });
}

// covers: I17
#[test]
fn an_incoming_migration_requires_shared_disks() {
    simulate(async {
        let fixture = Fixture::new();
        let (node, other) = boot_with_replicas(&fixture).await;
        other.set_role(&replica(), MirrorRole::Shared, false).await.expect("shared");
        let accept = InstanceAccept {
            spec: GuestSpec { disks: vec![replica()], ..spec(2) },
            from: NODE,
            with_disks: false,
            direct_switchover: false,
            channels: 0,
        };
        // The local replica is not shared, as after a reboot of this node.
        let fault = node.call_err(&message(2, accept.clone())).await;
        assert_eq!(fault.code, FaultCode::WrongState);
        fixture.assert_no_violation().await;

        let share = DiskSetRole { disk: replica(), role: MirrorRole::Shared, force: false };
        node.call_ok(&message(3, share)).await;
        node.call_ok(&message(4, accept)).await;
        fixture.assert_no_violation().await;
    });
}
