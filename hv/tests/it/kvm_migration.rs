//! Migration tests with real QEMU.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_hv::conformance::Fixture;
use gantry_hv::conformance::migration::MigrationFixture;
use gantry_hv::{
    DeadlineHandle, Device, Endpoint, HvError, Hypervisor, MigrationChannel, OutgoingMigration,
    Progress,
};
use gantry_model::config::GuestSpec;
use gantry_model::config::running::Grants;
use gantry_model::errors::FaultCode;
use gantry_model::ids::RunEpoch;
use gantry_model::params::{DiskCache, DiskType};
use gantry_model::rpc::calls::MigrationLimits;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{TEST_TIMEOUT, boot, with_params};

struct KvmPair([KvmFixture; 2]);

impl KvmPair {
    fn new() -> Self {
        Self([KvmFixture::new(), KvmFixture::new()])
    }
}

impl MigrationFixture for KvmPair {
    fn hypervisors(&self) -> [Arc<dyn Hypervisor>; 2] {
        [self.0[0].hypervisor(), self.0[1].hypervisor()]
    }

    fn guest(&mut self) -> (GuestSpec, Vec<Device>) {
        self.0[0].guest()
    }
}

gantry_hv::migration_conformance_tests!(KvmPair::new, ignore = "needs QEMU");

fn outgoing_migration(spec: &GuestSpec, live: bool) -> OutgoingMigration {
    OutgoingMigration {
        instance: spec.instance,
        epoch: spec.epoch.next(),
        live,
        with_disks: false,
        limits: MigrationLimits::from_hvparams(&spec.hvparams),
        timeout: DeadlineHandle::default().deadline(),
        progress: watch::Sender::new(Progress::default()),
    }
}

/// Migrates the guest to the second node, where it then runs in the next epoch.
pub(crate) async fn migrate(nodes: [&dyn Hypervisor; 2], spec: &GuestSpec, disks: &[Device]) {
    let [source, target] = nodes.map(|hv| hv.capabilities().live_migration);
    let (source, target) = source.zip(target).expect("kvm moves guests");
    let incoming = GuestSpec { epoch: spec.epoch.next(), ..spec.clone() };
    let endpoint = target.accept(&incoming, disks).await.expect("accepted");
    source.migrate(outgoing_migration(spec, true), &endpoint).await.expect("sent");
    target.resume(spec.instance, incoming.epoch).await.expect("arrived");
}

pub(crate) async fn read_console_until(
    hv: &dyn Hypervisor,
    spec: &GuestSpec,
    text: &str,
) -> String {
    let mut console = hv.console(spec.instance).await.expect("has a console");
    let mut output = String::new();
    let read = async {
        while !output.contains(text) {
            output.push(char::from(console.read_u8().await.expect("goes on")));
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, read).await.expect("the text appears");
    output
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_continues_on_the_target_without_booting() {
    for live in [true, false] {
        let mut pair = KvmPair::new();
        let (spec, disks) = pair.guest();
        boot(&pair.0[0], &spec, &disks).await;
        let [old, new] = pair.hypervisors();
        read_console_until(&*old, &spec, "TICK 1").await;
        let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration);
        let (source, target) = source.zip(target).expect("kvm moves guests");
        let movable =
            source.check_movable(spec.instance).await.expect("asks").expect("it is there");
        let machine = movable.machine.expect("a machine type");
        assert!(machine.starts_with("pc-i440fx-"), "{machine}");
        let incoming = GuestSpec { epoch: spec.epoch.next(), ..spec.clone() };
        let endpoint = target.accept(&incoming, &disks).await.expect("accepted");
        let outgoing = outgoing_migration(&spec, live);
        let progress = outgoing.progress.subscribe();
        source.migrate(outgoing, &endpoint).await.expect("sent");
        assert!(progress.borrow().total_bytes >= MiB(16).bytes(), "live: {live}");
        target.resume(spec.instance, incoming.epoch).await.expect("arrived");
        let output = read_console_until(&*new, &spec, "TICK").await;
        assert!(!output.contains("UP"), "it has not booted: {output}");
        old.kill(spec.instance).await.expect("killed");
        new.kill(spec.instance).await.expect("killed");
    }
}

async fn query_state(hv: &dyn Hypervisor, spec: &GuestSpec) -> GuestState {
    hv.query(spec.instance).await.expect("asks").expect("it is there").state
}

/// The first migration is rolled back after everything was sent, and the second one succeeds.
#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_paused_guest_stays_paused_on_the_node_that_keeps_it() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    let [old, new] = pair.hypervisors();
    old.start_paused(&spec, &disks).await.expect("starts");
    let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration);
    let (source, target) = source.zip(target).expect("kvm moves guests");

    let mut incoming = GuestSpec { epoch: spec.epoch.next(), ..spec.clone() };
    let endpoint = target.accept(&incoming, &disks).await.expect("accepted");
    source.migrate(outgoing_migration(&spec, false), &endpoint).await.expect("sent");
    new.kill(spec.instance).await.expect("killed");
    for _ in 0..2 {
        source.keep_paused(spec.instance, spec.epoch).await.expect("it stays");
        assert_eq!(query_state(&*old, &spec).await, GuestState::Paused);
    }

    incoming.epoch = incoming.epoch.next();
    let endpoint = target.accept(&incoming, &disks).await.expect("accepted");
    source.migrate(outgoing_migration(&spec, false), &endpoint).await.expect("sent");
    assert_eq!(query_state(&*new, &spec).await, GuestState::Arriving);
    for _ in 0..2 {
        target.keep_paused(spec.instance, incoming.epoch).await.expect("arrived");
        assert_eq!(query_state(&*old, &spec).await, GuestState::Moved);
        assert_eq!(query_state(&*new, &spec).await, GuestState::Paused);
    }
    old.kill(spec.instance).await.expect("killed");
    new.start(&incoming, &disks).await.expect("resumes");
    read_console_until(&*new, &spec, "TICK").await;
    new.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_that_has_never_executed_boots_on_the_target() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    let [old, new] = pair.hypervisors();
    old.start_paused(&spec, &disks).await.expect("starts");
    let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration);
    let (source, target) = source.zip(target).expect("kvm moves guests");
    let incoming = GuestSpec { epoch: spec.epoch.next(), ..spec.clone() };
    let endpoint = target.accept(&incoming, &disks).await.expect("accepted");
    source.migrate(outgoing_migration(&spec, false), &endpoint).await.expect("sent");
    target.keep_paused(spec.instance, incoming.epoch).await.expect("arrived");
    assert_eq!(query_state(&*new, &spec).await, GuestState::Paused);
    old.kill(spec.instance).await.expect("killed");
    new.start(&incoming, &disks).await.expect("resumes");
    read_console_until(&*new, &spec, "UP").await;
    new.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_target_whose_display_port_is_taken_refuses_the_guest() {
    let mut target = KvmFixture::new();
    let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let (spec, disks) = target.guest();
    let mut spec = with_params(spec, |params| params.vnc_bind_address = "127.0.0.1".into());
    spec.network_port = Some(other.local_addr().expect("bound").port());
    let hv = target.hypervisor();
    let migration = hv.capabilities().live_migration.expect("kvm moves guests");
    let result = migration.accept(&spec, &disks).await;
    assert!(matches!(result, Err(HvError::DisplayPortTaken { .. })), "{result:?}");
    assert!(hv.query(spec.instance).await.expect("asks").is_none());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn an_isolated_guest_migrates_with_a_floppy_and_a_cd() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    let [floppy, cd] = ["floppy", "cd"].map(|name| {
        let path = pair.0[0].base().join(name);
        std::fs::write(&path, vec![0; 1_474_560]).expect("written");
        path.to_string_lossy().into_owned()
    });
    let spec = with_params(spec, |params| {
        (params.floppy_image_path, params.cdrom_image_path) = (floppy, cd);
    });
    boot(&pair.0[0], &spec, &disks).await;
    let [old, new] = pair.hypervisors();
    migrate([&*old, &*new], &spec, &disks).await;
    read_console_until(&*new, &spec, "TICK").await;
}

// The source may not notice the failure: it may have sent everything before the target finds the
// mismatch.
#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_failed_incoming_migration_reports_qemus_error_and_the_source_resumes() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    boot(&pair.0[0], &spec, &disks).await;
    let [old, new] = pair.hypervisors();
    let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration);
    let (source, target) = source.zip(target).expect("kvm moves guests");
    // The target lacks the disk, whose state is sent last.
    let other = GuestSpec { epoch: spec.epoch.next(), disks: Vec::new(), ..spec.clone() };
    let endpoint = target.accept(&other, &[]).await.expect("accepted");
    if let Err(error) = source.migrate(outgoing_migration(&spec, true), &endpoint).await {
        // The target's QEMU may have exited before the source had sent everything.
        assert!(matches!(error, HvError::NotSent { .. }), "{error}");
    }
    let error = target.resume(spec.instance, other.epoch).await.expect_err("another machine");
    assert!(
        matches!(
            &error,
            HvError::NotArrived { reason, .. } if !reason.contains("without a message")
        ),
        "{error}"
    );
    assert_eq!(new.query(spec.instance).await.expect("asks"), None);
    source.resume(spec.instance, spec.epoch).await.expect("it stays");
    let report = old.query(spec.instance).await.expect("asks").expect("it is there");
    assert_eq!(report.state, GuestState::Running);
    old.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_migrates_as_it_runs_whatever_is_configured() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    boot(&pair.0[0], &spec, &disks).await;
    let [old, new] = pair.hypervisors();
    let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration);
    let (source, target) = source.zip(target).expect("kvm moves guests");
    let mut configured = with_params(spec.clone(), |params| {
        params.disk_cache = DiskCache::Writethrough;
        params.disk_type = DiskType::Ide;
        params.max_vcpus = 16;
    });
    configured.memory = MiB(32);
    configured.disks[0].index = 1;
    configured.epoch = spec.epoch.next();
    let movable = source.check_movable(spec.instance).await.expect("asks").expect("it is there");
    let incoming =
        movable.spec.for_migration(&configured, &Grants::default()).expect("it has the same disks");
    let endpoint = target.accept(&incoming, &disks).await.expect("accepted");
    source.migrate(outgoing_migration(&spec, true), &endpoint).await.expect("sent");
    target.resume(spec.instance, incoming.epoch).await.expect("arrived");
    let report = new.query(spec.instance).await.expect("asks").expect("it is there");
    assert_eq!(report.state, GuestState::Running);
    let pending = report.settings.expect("kvm tells").pending_changes(&configured);
    let names: Vec<&str> = pending.iter().map(|change| change.name.as_str()).collect();
    assert_eq!(names, ["hv/disk_type", "hv/max_vcpus", "be/maxmem"]);
    old.kill(spec.instance).await.expect("killed");
    new.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_migration_under_way_can_be_canceled_or_lose_its_connection() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    boot(&pair.0[0], &spec, &disks).await;
    let [old, _] = pair.hypervisors();
    let source = old.capabilities().live_migration.expect("kvm moves guests");
    let path = pair.0[1].base().join("silent");
    let listener = UnixListener::bind(&path).expect("a socket");
    let endpoint = Endpoint::Socket(path);
    for (live, cancels) in [(true, true), (false, true), (true, false), (false, false)] {
        let handle = DeadlineHandle::default();
        let outgoing =
            OutgoingMigration { timeout: handle.deadline(), ..outgoing_migration(&spec, live) };
        // The listener reads a single byte, so the migration cannot complete.
        let interrupt = async {
            let (mut connection, _) = listener.accept().await.expect("it connects");
            connection.read_u8().await.expect("it sends");
            if cancels {
                handle.cancel();
                std::future::pending::<()>().await;
            }
        };
        let migrate = source.migrate(outgoing, &endpoint);
        let mut migrate = std::pin::pin!(migrate);
        let sent = tokio::select! {
            biased;
            sent = &mut migrate => sent,
            () = interrupt => migrate.await,
        };
        let error = sent.expect_err("it cannot end");
        assert_eq!(matches!(error, HvError::MigrationCanceled { .. }), cancels, "{error}");
        let report = old.query(spec.instance).await.expect("asks").expect("it is there");
        assert_eq!((report.state, report.epoch), (GuestState::Running, RunEpoch(5)));
    }
    old.kill(spec.instance).await.expect("killed");
}

/// A channel that cancels its migration when the hypervisor announces the completion.
struct LateCancel {
    endpoint: Endpoint,
    handle: DeadlineHandle,
    announced: watch::Sender<bool>,
}

impl MigrationChannel for LateCancel {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        self.endpoint.open()
    }

    fn announce_completion(&self) -> BoxFuture<'_, ()> {
        self.handle.cancel();
        self.announced.send_replace(true);
        Box::pin(async {})
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_cancel_after_the_announced_completion_does_not_resume_the_source() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    boot(&pair.0[0], &spec, &disks).await;
    let [old, new] = pair.hypervisors();
    let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration);
    let (source, target) = source.zip(target).expect("kvm moves guests");
    let incoming = GuestSpec { epoch: spec.epoch.next(), ..spec.clone() };
    let endpoint = target.accept(&incoming, &disks).await.expect("accepted");
    let handle = DeadlineHandle::default();
    let mut outgoing = outgoing_migration(&spec, true);
    outgoing.timeout = handle.deadline();
    outgoing.limits.direct_switchover = true;
    let channel = LateCancel { endpoint, handle, announced: watch::Sender::new(false) };
    source.migrate(outgoing, &channel).await.expect("sent");
    assert!(*channel.announced.borrow());
    assert_eq!(query_state(&*old, &spec).await, GuestState::Moved);
    old.kill(spec.instance).await.expect("killed");
    new.kill(spec.instance).await.expect("killed");
}

/// Stops the QEMU process of a guest, as a dead file server would.
#[expect(clippy::disallowed_methods, reason = "it only sends a signal")]
async fn hang(hv: &dyn Hypervisor, spec: &GuestSpec) {
    let report = hv.query(spec.instance).await.expect("asks").expect("it is there");
    let pid = report.pid.expect("a process").to_string();
    let stopped = std::process::Command::new("/bin/kill").args(["-STOP", &pid]).status();
    assert!(stopped.expect("kill runs").success());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn an_incoming_guest_whose_qemu_hangs_is_not_reported_as_running() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    let [_, new] = pair.hypervisors();
    let target = new.capabilities().live_migration.expect("kvm moves guests");
    target.accept(&spec, &disks).await.expect("accepted");
    hang(&*new, &spec).await;
    assert_eq!(query_state(&*new, &spec).await, GuestState::Arriving);
    new.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_migration_can_be_canceled_while_its_qemu_hangs() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    boot(&pair.0[0], &spec, &disks).await;
    let [old, _] = pair.hypervisors();
    let source = old.capabilities().live_migration.expect("kvm moves guests");
    let path = pair.0[1].base().join("silent");
    let listener = UnixListener::bind(&path).expect("a socket");
    let endpoint = Endpoint::Socket(path);
    let handle = DeadlineHandle::default();
    let outgoing =
        OutgoingMigration { timeout: handle.deadline(), ..outgoing_migration(&spec, true) };
    let mut progress = outgoing.progress.subscribe();
    let interrupt = async {
        let connection = listener.accept().await.expect("it connects");
        progress.changed().await.expect("it sends");
        hang(&*old, &spec).await;
        handle.cancel();
        connection
    };
    let (sent, _connection) = tokio::join!(source.migrate(outgoing, &endpoint), interrupt);
    assert!(matches!(sent, Err(HvError::MigrationCanceled { .. })), "{sent:?}");
    old.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_failure_to_resume_is_never_certain_once_the_guest_has_run_on_the_new_node() {
    let mut pair = KvmPair::new();
    let (spec, disks) = pair.guest();
    boot(&pair.0[0], &spec, &disks).await;
    let [old, new] = pair.hypervisors();
    migrate([&*old, &*new], &spec, &disks).await;
    hang(&*new, &spec).await;
    let target = new.capabilities().live_migration.expect("kvm moves guests");
    let error = target.resume(spec.instance, spec.epoch.next()).await.expect_err("it hangs");
    assert_eq!(error.code(), FaultCode::OutcomeUnknown, "{error}");
    old.kill(spec.instance).await.expect("killed");
    new.kill(spec.instance).await.expect("killed");
}
