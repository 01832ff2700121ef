//! Migration tests for the fake hypervisor.

use std::sync::Arc;

use gantry_host::{CrashPoint, HookAction};
use gantry_hv::conformance::migration::MigrationFixture;
use gantry_hv::fake::{FakeEffect, FakeGuestStore, FakeHypervisor};
use gantry_hv::{
    DeadlineHandle, Device, Endpoint, HvError, Hypervisor, LiveMigration, MigrationIntent,
    OutgoingMigration, Progress,
};
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, NodeUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::{FakeParams, HypervisorKind};
use gantry_model::rpc::calls::{CallOutcome, InstanceMigrate, MigrationLimits, Recovery};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{MiB, Millis};
use tokio::sync::watch;
use uuid::Uuid;

fn spec(epoch: u64) -> GuestSpec {
    GuestSpec {
        instance: InstanceUuid(Uuid::from_u128(1)),
        name: InstanceName::new("web1").expect("a name"),
        hvparams: FakeParams::default().into(),
        memory: MiB(16),
        vcpus: 1,
        disks: Vec::new(),
        nics: Vec::new(),
        epoch: RunEpoch(epoch),
        network_port: None,
        tags: Vec::new(),
        uid_pool: Vec::new(),
        limits: Default::default(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
    }
}

const NO_DISKS: &[Device] = &[];

struct FakePair([Arc<dyn Hypervisor>; 2]);

impl FakePair {
    fn new() -> Self {
        let guest_store = FakeGuestStore::in_memory();
        Self(["node1", "node2"].map(|node| Arc::new(FakeHypervisor::new(&guest_store, node)) as _))
    }
}

impl MigrationFixture for FakePair {
    fn hypervisors(&self) -> [Arc<dyn Hypervisor>; 2] {
        self.0.clone()
    }

    fn guest(&mut self) -> (GuestSpec, Vec<Device>) {
        (spec(1), Vec::new())
    }
}

gantry_hv::migration_conformance_tests!(FakePair::new);

/// Starts a guest on the first node in epoch 1 and has the second node accept it in epoch 2.
async fn prepare_migration() -> (FakeGuestStore, FakeHypervisor, FakeHypervisor) {
    let guest_store = FakeGuestStore::in_memory();
    let source = FakeHypervisor::new(&guest_store, "node1");
    let target = FakeHypervisor::new(&guest_store, "node2");
    source.start(&spec(1), NO_DISKS).await.expect("starts");
    target.accept(&spec(2), NO_DISKS).await.expect("accepted");
    (guest_store, source, target)
}

fn outgoing_migration() -> OutgoingMigration {
    OutgoingMigration {
        instance: spec(1).instance,
        epoch: RunEpoch(2),
        live: true,
        with_disks: false,
        limits: MigrationLimits::from_hvparams(&spec(1).hvparams),
        timeout: DeadlineHandle::default().deadline(),
        progress: watch::Sender::new(Progress::default()),
    }
}

#[tokio::test]
async fn the_store_notices_a_guest_that_executes_twice() {
    let (guest_store, source, target) = prepare_migration().await;
    source.migrate(outgoing_migration(), &Endpoint::SharedStore).await.expect("sent");
    target.resume(spec(1).instance, RunEpoch(2)).await.expect("arrived");
    assert_eq!(guest_store.violations().await.expect("reads"), [""; 0]);
    source.resume(spec(1).instance, RunEpoch(1)).await.expect("the fake allows it");
    assert!(!guest_store.violations().await.expect("reads").is_empty());
}

#[tokio::test]
async fn a_migration_fails_if_the_target_no_longer_waits() {
    let (_, source, target) = prepare_migration().await;
    target.kill(spec(1).instance).await.expect("taken back");
    let error = source
        .migrate(outgoing_migration(), &Endpoint::SharedStore)
        .await
        .expect_err("nobody waits");
    assert!(matches!(error, HvError::NotAccepted { .. }), "{error}");
    let report = source.query(spec(1).instance).await.expect("asks").expect("it is there");
    assert_eq!(report.state, GuestState::Running);
}

#[tokio::test(start_paused = true)]
async fn a_migration_whose_agent_died_is_resolved() {
    let (guest_store, source, _target) = prepare_migration().await;
    let migrate = InstanceMigrate {
        instance: spec(1).instance,
        hypervisor: HypervisorKind::Fake,
        epoch: RunEpoch(2),
        live: true,
        with_disks: false,
        target: NodeUuid(Uuid::nil()),
        target_address: Default::default(),
        limits: MigrationLimits::from_hvparams(&spec(1).hvparams),
        report_after: Millis(0),
        stage: gantry_model::rpc::calls::MigrationStage::Send,
    };
    let intent = MigrationIntent::Migrate(&migrate);
    guest_store.injector().set_crash_hook(Some(Arc::new(|effect, point| {
        let is_crash_point = (effect, point) == (FakeEffect::Transfer, CrashPoint::AfterEffect);
        if is_crash_point { HookAction::Hang } else { HookAction::Continue }
    })));
    let migration = source.migrate(outgoing_migration(), &Endpoint::SharedStore);
    let timeout = std::time::Duration::from_millis(50);
    tokio::time::timeout(timeout, migration).await.expect_err("its agent dies");
    guest_store.injector().set_crash_hook(None);
    let done = Recovery::Done(CallOutcome::default());
    assert_eq!(LiveMigration::recover(&source, intent).await, done);
}
