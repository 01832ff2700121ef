//! Tests of the violations that the fake hypervisor detects, and of its fault injection.

use std::sync::Arc;
use std::time::Duration;

use gantry_host::{CrashPoint, HookAction};
use gantry_hv::fake::{FakeEffect, FakeGuestStore, FakeHypervisor};
use gantry_hv::{GuestChange, GuestIntent, HvError, Hypervisor, StoppedBy};
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::{FakeParams, KvmParams};
use gantry_model::rpc::calls::{InstanceStart, Recovery};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;
use uuid::Uuid;

fn guest(epoch: u64) -> GuestSpec {
    GuestSpec {
        instance: InstanceUuid(Uuid::from_u128(1)),
        name: InstanceName::new("guest1").expect("a name"),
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

async fn start(hv: &FakeHypervisor, epoch: u64) -> Result<(), HvError> {
    hv.start(&guest(epoch), &[]).await.map(|_| ())
}

async fn violations(guest_store: &FakeGuestStore) -> Vec<String> {
    guest_store.violations().await.expect("reads")
}

fn crash_at(guest_store: &FakeGuestStore, effect: FakeEffect, point: CrashPoint) {
    guest_store.injector().set_crash_hook(Some(Arc::new(move |current_effect, current_point| {
        if (current_effect, current_point) == (effect, point) {
            HookAction::Hang
        } else {
            HookAction::Continue
        }
    })));
}

/// Crashes the agent in the middle of a start and returns what the next agent recovers.
async fn crash_and_recover(effect: FakeEffect, point: CrashPoint) -> (Recovery, FakeGuestStore) {
    let guest_store = FakeGuestStore::in_memory();
    crash_at(&guest_store, effect, point);
    let hv = FakeHypervisor::new(&guest_store, "node1");
    let interrupted = tokio::time::timeout(Duration::from_secs(60), start(&hv, 1)).await;
    assert!(interrupted.is_err(), "it does not come back");
    drop(hv);
    guest_store.injector().set_crash_hook(None);
    let hv = FakeHypervisor::new(&guest_store, "node1");
    let intent = InstanceStart { spec: guest(1), paused: false };
    let recovered = hv.recover(GuestIntent::Start(&intent)).await;
    (recovered, guest_store)
}

#[tokio::test(start_paused = true)]
async fn the_same_guest_on_two_nodes_is_a_violation() {
    let guest_store = FakeGuestStore::in_memory();
    let node1 = FakeHypervisor::new(&guest_store, "node1");
    let node2 = FakeHypervisor::new(&guest_store, "node2");
    start(&node1, 1).await.expect("starts");
    start(&node1, 1).await.expect("runs already");
    assert_eq!(violations(&guest_store).await, Vec::<String>::new());
    start(&node2, 2).await.expect("the fake allows it");
    let detected = violations(&guest_store).await;
    assert_eq!(detected.len(), 1);
    assert!(detected[0].ends_with("made on node2 while it exists on node1"), "{detected:?}");
    assert_eq!(guest_store.list_guests().await.expect("reads").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_epoch_that_executes_twice_or_too_late_is_a_violation() {
    let guest_store = FakeGuestStore::in_memory();
    for (node, epoch) in [("node1", 5), ("node2", 5), ("node3", 4)] {
        let hv = FakeHypervisor::new(&guest_store, node);
        start(&hv, epoch).await.expect("this node cannot know");
        hv.kill(guest(epoch).instance).await.expect("killed");
    }
    let detected = violations(&guest_store).await;
    assert_eq!(detected.len(), 2, "{detected:?}");
    assert!(detected[0].ends_with("began epoch 5 on node2 after epoch 5 on node1"), "{detected:?}");
    assert!(detected[1].ends_with("began epoch 4 on node3 after epoch 5 on node1"), "{detected:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stop_before_the_next_start_is_no_violation() {
    let guest_store = FakeGuestStore::in_memory();
    let node1 = FakeHypervisor::new(&guest_store, "node1");
    let node2 = FakeHypervisor::new(&guest_store, "node2");
    start(&node1, 1).await.expect("starts");
    node1.stop(guest(1).instance, Duration::from_secs(1).into()).await.expect("stops");
    start(&node2, 2).await.expect("starts");
    assert_eq!(violations(&guest_store).await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_crash_before_any_effect_leaves_nothing() {
    let (recovered, guest_store) =
        crash_and_recover(FakeEffect::Create, CrashPoint::BeforeEffect).await;
    assert_eq!(recovered, Recovery::NotStarted);
    assert_eq!(guest_store.list_guests().await.expect("reads"), []);
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_create_and_run_is_rolled_back() {
    for (effect, point) in [
        (FakeEffect::Create, CrashPoint::AfterEffect),
        (FakeEffect::Begin, CrashPoint::BeforeEffect),
    ] {
        let (recovered, guest_store) = crash_and_recover(effect, point).await;
        assert_eq!(recovered, Recovery::NotStarted);
        assert_eq!(guest_store.list_guests().await.expect("reads"), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_the_effect_and_the_reply_recovers_as_done() {
    let (recovered, guest_store) =
        crash_and_recover(FakeEffect::Begin, CrashPoint::AfterEffect).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
    assert_eq!(guest_store.list_guests().await.expect("reads").len(), 1);
    assert_eq!(violations(&guest_store).await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn injected_failures_of_a_start_leave_nothing() {
    let guest_store = FakeGuestStore::in_memory();
    let hv = FakeHypervisor::new(&guest_store, "node1");
    for effect in [FakeEffect::Create, FakeEffect::Begin] {
        guest_store.injector().fail_next(effect, 1);
        let error = start(&hv, 1).await.expect_err("told to fail");
        assert!(matches!(error, HvError::Injected { .. }), "{error}");
        assert_eq!(guest_store.list_guests().await.expect("reads"), []);
    }
    start(&hv, 1).await.expect("only once each");
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_guest_is_killed_after_the_full_timeout() {
    let guest_store = FakeGuestStore::in_memory();
    let hv = FakeHypervisor::new(&guest_store, "node1");
    start(&hv, 1).await.expect("starts");
    guest_store.set_ignores_power_button(guest(1).instance, true).await.expect("changed");
    let start_time = tokio::time::Instant::now();
    let stopped = hv.stop(guest(1).instance, Duration::from_secs(120).into()).await.expect("stops");
    assert_eq!(stopped, StoppedBy::KilledAfterTimeout);
    assert_eq!(start_time.elapsed(), Duration::from_secs(120));
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_ends_only_the_guests_of_its_node() {
    let guest_store = FakeGuestStore::in_memory();
    let node1 = FakeHypervisor::new(&guest_store, "node1");
    let node2 = FakeHypervisor::new(&guest_store, "node2");
    let other = GuestSpec { instance: InstanceUuid(Uuid::from_u128(2)), ..guest(1) };
    start(&node1, 1).await.expect("starts");
    node2.start(&other, &[]).await.expect("starts");
    let mut events = node1.events();
    guest_store.cut_power("node1").await.expect("cut");
    assert!(events.try_recv().is_err(), "nobody there is told");
    let remaining = guest_store.list_guests().await.expect("reads");
    assert_eq!(remaining.iter().map(|guest| guest.instance).collect::<Vec<_>>(), [other.instance]);
    let restarted = FakeHypervisor::new(&guest_store, "node1");
    let mut events = restarted.events();
    assert_eq!(restarted.list().await.expect("lists").guests, []);
    let event = events.try_recv().expect("told at the first look");
    assert!(matches!(event.change, GuestChange::Exited { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_user_shutdown_is_sent_to_subscribers() {
    let guest_store = FakeGuestStore::in_memory();
    let hv = FakeHypervisor::new(&guest_store, "node1");
    let mut events = hv.events();
    start(&hv, 1).await.expect("starts");
    guest_store.user_shutdown(guest(1).instance).await.expect("shut down");
    let mut changes = Vec::new();
    while let Ok(event) = events.try_recv() {
        changes.push(event.change);
    }
    let shutdown = GuestChange::Shutdown { guest: true, requested: false };
    let exited = GuestChange::Exited { detail: String::new(), signal: None };
    assert_eq!(changes, [GuestChange::Started, shutdown, exited]);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_is_dropped_during_the_latency_has_no_effect() {
    let guest_store = FakeGuestStore::in_memory();
    let hv = FakeHypervisor::new(&guest_store, "node1");
    guest_store.injector().set_latency(Duration::from_secs(10));
    let timed_out = tokio::time::timeout(Duration::from_secs(5), start(&hv, 1)).await;
    assert!(timed_out.is_err());
    assert_eq!(guest_store.list_guests().await.expect("reads"), []);
    start(&hv, 1).await.expect("starts");
    let report = hv.query(guest(1).instance).await.expect("asks").expect("runs");
    assert_eq!(report.state, GuestState::Running);
}

#[tokio::test(start_paused = true)]
async fn parameters_of_another_hypervisor_are_rejected() {
    let hv = FakeHypervisor::new(&FakeGuestStore::in_memory(), "node1");
    let kvm = GuestSpec { hvparams: KvmParams::default().into(), ..guest(1) };
    let error = hv.validate(&kvm).await.expect_err("not ours");
    assert_eq!(error.to_string(), "hypervisor \"kvm\" is not valid: it must be fake");
}
