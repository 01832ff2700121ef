//! Tests of storage commands that keep running after their call, or their actor, has given up.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use gantry_host::{Blocking, BlockingLost, HookAction};
use gantry_model::config::{DiskLocation, DiskTemplate, GuestSpec, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{
    DiskActivate, DiskRemove, DiskWipe, InstanceStart, disk_path, storage_path,
};
use gantry_model::units::MiB;
use gantry_runtime::simulate;
use gantry_storage::conformance::new_disk;
use gantry_storage::fake::{FakeDisk, FakeOutage};
use gantry_wire::ActorPath;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::fixture::{Fixture, NODE, Node, WEB1, disk, eventually, message, spec, stop};

/// The limit of concurrent commands for one backend.
const COMMANDS_MAX: usize = 32;

fn fake_fixture() -> Fixture {
    Fixture { template: DiskTemplate::Fake, ..Fixture::new() }
}

fn set_outage(fixture: &Fixture, outage: Option<FakeOutage>) {
    fixture.store.set_outage("node1", DiskTemplate::Fake, outage);
}

async fn list_disks(fixture: &Fixture) -> Vec<FakeDisk> {
    fixture.store.disks().await.expect("readable")
}

fn start_with(disk: Volume) -> InstanceStart {
    InstanceStart { spec: GuestSpec { disks: vec![disk], ..spec(1) }, paused: false }
}

/// Sends a call that must not be answered within `time`.
async fn expect_hang(node: &Node, call: &CallNode, time: Duration) {
    timeout(time, node.call(call)).await.expect_err("it hangs");
}

/// Makes an actor fail, and waits until it has been restarted.
async fn kill(node: &Node, path: ActorPath) {
    assert!(node.system.kill(&path), "there is no actor {path}");
    eventually("the actor is restarted", || {
        node.system.actors().iter().any(|actor| actor.path == path && actor.restarts == 1)
    })
    .await;
}

#[test]
fn a_creation_that_timed_out_has_an_unknown_outcome_and_is_not_overtaken() {
    simulate(async {
        let fixture = fake_fixture();
        let node = fixture.boot().await;
        set_outage(&fixture, Some(FakeOutage::HangOnChanges));
        let fault = node.call_err(&message(1, new_disk(&disk(&fixture)))).await;
        assert_eq!(fault.code, FaultCode::OutcomeUnknown, "{fault:?}");

        // The removal would find nothing to remove, and the disk would appear afterwards.
        kill(&node, storage_path(NODE, DiskTemplate::Fake)).await;
        let fault = node
            .call_err(&message(2, DiskRemove { disk: disk(&fixture), undoes_creation: false }))
            .await;
        assert_eq!(fault.code, FaultCode::OutcomeUnknown, "{fault:?}");
        assert!(fault.one_line().contains("trying to create disk 0"), "{fault:?}");

        set_outage(&fixture, None);
        node.call_ok(&message(3, DiskRemove { disk: disk(&fixture), undoes_creation: false }))
            .await;
        assert_eq!(list_disks(&fixture).await, []);
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_restarted_storage_actor_counts_the_commands_that_still_run() {
    simulate(async {
        let fixture = fake_fixture();
        let node = fixture.boot().await;
        let n_started = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&n_started);
        fixture.store.injector().set_crash_hook(Some(Arc::new(move |_, _| {
            counter.fetch_add(1, Ordering::Relaxed);
            HookAction::Hang
        })));
        let create = |number: u32| {
            let id = Uuid::from_u128(number.into());
            let disk = Volume { uuid: DiskUuid(id), instance: InstanceUuid(id), ..disk(&fixture) };
            message(number, new_disk(&disk))
        };
        let first: Vec<CallNode> = (0..50).map(create).collect();
        let second: Vec<CallNode> = (50..100).map(create).collect();
        let time = Duration::from_secs(10);

        join_all(first.iter().map(|call| expect_hang(&node, call, time))).await;
        assert_eq!(n_started.load(Ordering::Relaxed), COMMANDS_MAX);
        kill(&node, storage_path(NODE, DiskTemplate::Fake)).await;
        join_all(second.iter().map(|call| expect_hang(&node, call, time))).await;
        assert_eq!(n_started.load(Ordering::Relaxed), COMMANDS_MAX);
    });
}

#[test]
fn a_restarted_disk_actor_starts_no_call_while_a_write_of_the_old_one_runs() {
    simulate(async {
        let fixture = fake_fixture();
        let node = fixture.boot().await;
        node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
        set_outage(&fixture, Some(FakeOutage::HangOnChanges));
        let wipe = message(2, DiskWipe { disk: disk(&fixture), offset: MiB(0), size: MiB(1) });
        expect_hang(&node, &wipe, Duration::from_secs(5)).await;

        kill(&node, disk_path(WEB1, 0)).await;
        // Neither a second wipe nor a failure, after which the job would release its locks.
        expect_hang(&node, &wipe, Duration::from_secs(300)).await;

        set_outage(&fixture, None);
        node.call_ok(&wipe).await;
        assert_eq!(list_disks(&fixture).await[0].wiped, MiB(1));
    });
}

#[test]
fn a_late_attachment_is_undone_unless_the_disk_was_active_before() {
    for was_active in [false, true] {
        simulate(async move {
            let fixture = fake_fixture();
            let node = fixture.boot().await;
            node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
            let activate = DiskActivate { disk: disk(&fixture), active: was_active };
            node.call_ok(&message(2, activate)).await;
            set_outage(&fixture, Some(FakeOutage::HangOnChanges));
            let fault = node.call_err(&message(3, start_with(disk(&fixture)))).await;
            assert_eq!(fault.code, FaultCode::OutcomeUnknown, "{fault:?}");

            set_outage(&fixture, None);
            // The actor of a disk that is not in use is passivated when it has nothing left to do.
            let is_idle = || !node.system.is_live(&disk_path(WEB1, 0));
            eventually("the disk's actor learns of the attachment", || !is_idle()).await;
            let passivated = timeout(Duration::from_secs(300), eventually("it is idle", is_idle));
            assert_eq!(passivated.await.is_err(), was_active);
            assert_eq!(list_disks(&fixture).await[0].attached, was_active);
            assert_eq!(fixture.running_epochs().await, []);
        });
    }
}

/// Threads that never return from their system call.
struct HungThreads;

impl Blocking for HungThreads {
    fn run(&self, _: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, Result<(), BlockingLost>> {
        Box::pin(std::future::pending())
    }
}

#[test]
fn file_disks_work_beside_a_hanging_shared_directory() {
    simulate(async {
        let fixture = Fixture { shared_blocking: Some(Arc::new(HungThreads)), ..Fixture::new() };
        let node = fixture.boot().await;
        let create_shared = |number: u32| {
            let id = Uuid::from_u128(0x1000 + u128::from(number));
            let path = fixture.shared_dir().join(id.to_string()).display().to_string();
            let location = DiskLocation::SharedFile { path };
            let uuid = DiskUuid(id);
            let disk = Volume { uuid, instance: InstanceUuid(id), location, ..disk(&fixture) };
            message(number, new_disk(&disk))
        };
        let hanging: Vec<CallNode> = (10..210).map(create_shared).collect();
        let time = Duration::from_secs(5);
        join_all(hanging.iter().map(|call| expect_hang(&node, call, time))).await;

        let started_at = Instant::now();
        node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
        node.call_ok(&message(2, start_with(disk(&fixture)))).await;
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        node.call_ok(&message(3, stop(0))).await;
        assert!(started_at.elapsed() < Duration::from_secs(2), "{:?}", started_at.elapsed());

        let problems = || fixture.leader.with_state(|state| state.info.storage_problems.clone());
        eventually("the node reports the backend", || !problems().is_empty()).await;
        let texts: Vec<String> = problems().into_iter().map(|problem| problem.text).collect();
        assert_eq!(texts, ["storage sharedfile does not answer"]);
        let pools = fixture.leader.with_state(|state| state.info.pools.clone());
        assert!(pools.iter().any(|pool| pool.template == DiskTemplate::File), "{pools:?}");
    });
}
