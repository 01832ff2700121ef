//! Tests that real QEMU has a guest's disk limits. The lab measures their effect.

use gantry_hv::conformance::Fixture;
use gantry_hv::kvm::{QmpClient, RunDir};
use gantry_hv::{MigrationIntent, NewDevice};
use gantry_model::config::{GuestSpec, RateLimits, Volume};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::params::DiskType;
use gantry_model::rpc::calls::{CallOutcome, InstanceAccept, Recovery};
use serde_json::json;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{TEST_TIMEOUT, boot, with_params};

const LIMITS: RateLimits = RateLimits {
    disk_read_bytes: 10 << 20,
    disk_write_bytes: 20 << 20,
    disk_read_iops: 3000,
    disk_write_iops: 4000,
    net_in_bytes: 0,
    net_out_bytes: 0,
};

const IN_QEMU: [u64; 4] = [10 << 20, 20 << 20, 3000, 4000];

/// Asks QEMU for the limits of each drive. This restarts the daemon: the monitor allows one client.
async fn query_limits(fixture: &mut KvmFixture, spec: &GuestSpec) -> Vec<[u64; 4]> {
    fixture.crash();
    let socket = RunDir::new(fixture.base(), spec.instance).qmp_socket();
    let (monitor, _) = QmpClient::connect(&socket, TEST_TIMEOUT).await.expect("connects");
    let drives = monitor.execute_raw("query-block", None, TEST_TIMEOUT).await.expect("answers");
    drop(monitor);
    fixture.restart();
    let mut limits = Vec::new();
    for drive in drives.as_array().expect("a list") {
        let limit = |name: &str| drive["inserted"][name].as_u64().expect("a number");
        limits.push(["bps_rd", "bps_wr", "iops_rd", "iops_wr"].map(limit));
    }
    limits
}

async fn set_limits(fixture: &KvmFixture, spec: &GuestSpec, limits: RateLimits) {
    let hv = fixture.hypervisor();
    hv.throttle().expect("can").set_limits(spec.instance, limits).await.expect("set");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn limits_apply_from_the_start_until_they_are_removed() {
    for disk_type in [DiskType::Paravirtual, DiskType::Ide] {
        let mut fixture = KvmFixture::new();
        let (spec, disks) = fixture.guest();
        let spec = with_params(spec, |params| params.disk_type = disk_type);
        let spec = GuestSpec { limits: LIMITS, ..spec };
        boot(&fixture, &spec, &disks).await;
        assert_eq!(query_limits(&mut fixture, &spec).await, [IN_QEMU]);
        set_limits(&fixture, &spec, RateLimits::default()).await;
        assert_eq!(query_limits(&mut fixture, &spec).await, [[0_u64; 4]]);
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_new_disk_gets_the_limits_that_were_set_before_the_daemon_restarted() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    boot(&fixture, &spec, &disks).await;
    set_limits(&fixture, &spec, LIMITS).await;
    assert_eq!(query_limits(&mut fixture, &spec).await, [IN_QEMU]);
    let (other, mut devices) = fixture.guest();
    // QEMU's device ids contain only the first half of the UUID.
    let uuid = DiskUuid(Uuid::from_u128(0x407 << 96));
    let disk = Volume { uuid, instance: spec.instance, index: 1, ..other.disks[0].clone() };
    let new = NewDevice::Disk(disk, devices.remove(0), None);
    let hv = fixture.hypervisor();
    hv.hotplug().expect("can").plug(spec.instance, new).await.expect("added");
    drop(hv);
    assert_eq!(query_limits(&mut fixture, &spec).await, [IN_QEMU, IN_QEMU]);
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_target_of_a_migration_has_the_limits_before_the_guest_arrives() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = GuestSpec { limits: LIMITS, ..spec };
    let hv = fixture.hypervisor();
    let target = hv.capabilities().live_migration.expect("kvm moves guests");
    target.accept(&spec, &disks).await.expect("accepted");
    drop(hv);
    assert_eq!(query_limits(&mut fixture, &spec).await, [IN_QEMU]);
}

/// Restarts the daemon, and leaves QEMU as if the daemon had died before it set the limits.
async fn lose_limits(fixture: &mut KvmFixture, spec: &GuestSpec) {
    fixture.crash();
    let socket = RunDir::new(fixture.base(), spec.instance).qmp_socket();
    let (monitor, _) = QmpClient::connect(&socket, TEST_TIMEOUT).await.expect("connects");
    let drives = monitor.execute_raw("query-block", None, TEST_TIMEOUT).await.expect("answers");
    let none = json!({
        "id": drives[0]["qdev"],
        "bps": 0, "bps_rd": 0, "bps_wr": 0, "iops": 0, "iops_rd": 0, "iops_wr": 0,
    });
    monitor.execute_raw("block_set_io_throttle", Some(none), TEST_TIMEOUT).await.expect("set");
    drop(monitor);
    fixture.restart();
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn an_interrupted_accept_sets_the_limits_when_it_is_recovered_or_repeated() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let spec = GuestSpec { limits: LIMITS, ..spec };
    let accept = InstanceAccept {
        spec: spec.clone(),
        from: NodeUuid(Uuid::nil()),
        with_disks: false,
        direct_switchover: false,
        channels: 0,
    };
    // The first round launches QEMU.
    for recovers in [false, true, false] {
        let hv = fixture.hypervisor();
        let target = hv.capabilities().live_migration.expect("kvm moves guests");
        if recovers {
            let recovery = target.recover(MigrationIntent::Accept(&accept)).await;
            assert_eq!(recovery, Recovery::Done(CallOutcome::default()));
        } else {
            target.accept(&spec, &disks).await.expect("accepted");
        }
        drop(hv);
        assert_eq!(query_limits(&mut fixture, &spec).await, [IN_QEMU]);
        lose_limits(&mut fixture, &spec).await;
    }
}
