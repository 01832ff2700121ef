//! Tests that kill the actors of backups.

use std::time::Duration;

use gantry_model::config::backups::{BackupId, PruneSelection};
use gantry_model::errors::FaultCode;
use gantry_model::messages::CallNode;
use gantry_model::rpc::calls::{BackupAction, BackupSource, NewBackup, NodeBackup, instance_path};
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_storage::conformance::new_disk;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::actor_failures::{SlowPool, kill_service, restarted_actors, service_path};
use crate::every_call::prepare_repository;
use crate::fixture::*;

/// Long enough for every task here to end in one call.
const WHOLE_TASK: Millis = Millis(500_000);

/// Makes a call return after one step of its task.
const ONE_STEP: Millis = Millis(0);

const DISK_BYTES: usize = 1 << 20;
const SAVED_BYTE: u8 = 1;
const OTHER_BYTE: u8 = 2;

fn task(fixture: &Fixture, id: u128, action: BackupAction, time: Millis) -> NodeBackup {
    let task_id = Uuid::from_u128(id);
    NodeBackup { task_id, action, report_after: Some(time), ..prepare_repository(fixture) }
}

fn create(fixture: &Fixture, id: u64) -> BackupAction {
    let disk = disk(fixture);
    BackupAction::Create(Box::new(NewBackup {
        id: BackupId(id),
        instance: WEB1,
        name: spec(1).name,
        description: Default::default(),
        disks: vec![(disk.uuid, disk)],
        reads: BackupSource::Disks,
        has_padding: false,
        write_marks: Default::default(),
        full: false,
        series: 1,
        other_series: Vec::new(),
    }))
}

/// A call of the task that restores the first backup.
fn restore(fixture: &Fixture, seq: u32, time: Millis) -> CallNode {
    let disk = Box::new(disk(fixture));
    let from = disk.uuid.to_string();
    let instance = spec(1).name;
    let action = BackupAction::Restore { instance, id: BackupId(1), from, disk, is_blank: false };
    message(seq, task(fixture, 0x20, action, time))
}

fn fill_disk(fixture: &Fixture, byte: u8) {
    std::fs::write(fixture.disk_path(), vec![byte; DISK_BYTES]).expect("written");
}

fn is_disk_filled(fixture: &Fixture, byte: u8) -> bool {
    std::fs::read(fixture.disk_path()).expect("read") == vec![byte; DISK_BYTES]
}

/// Starts a node whose disk has been backed up and then overwritten. Uses the steps 1 to 3.
async fn boot_with_backup(fixture: &Fixture) -> Node {
    let node = fixture.boot().await;
    node.call_ok(&message(1, new_disk(&disk(fixture)))).await;
    node.call_ok(&message(2, prepare_repository(fixture))).await;
    fill_disk(fixture, SAVED_BYTE);
    node.call_ok(&message(3, task(fixture, 0x10, create(fixture, 1), WHOLE_TASK))).await;
    fill_disk(fixture, OTHER_BYTE);
    node
}

#[test]
fn a_killed_restore_starts_over_after_its_thread_has_ended() {
    // From opening the repository to closing it.
    for n_pieces in 1..=6 {
        simulate(async move {
            let pool = SlowPool::default();
            let fixture = pool.fixture();
            let node = boot_with_backup(&fixture).await;
            let actor = format!("backups/{WEB1}");
            let fatal_piece = pool.n_started() + n_pieces;
            let kill = async {
                pool.wait_for_start(fatal_piece).await;
                kill_service(&node.system, &actor).await;
            };
            let call = restore(&fixture, 4, WHOLE_TASK);
            tokio::join!(node.call_ok(&call), kill);
            assert!(is_disk_filled(&fixture, SAVED_BYTE), "{n_pieces}");
            assert!(!pool.has_overlapped(), "{n_pieces}");
            assert_eq!(restarted_actors(&node.system), [service_path(&actor)]);
        });
    }
}

#[test]
fn a_stalled_restore_fails_only_after_its_thread_has_ended() {
    simulate(async {
        let pool = SlowPool::default();
        let fixture = pool.fixture();
        let node = boot_with_backup(&fixture).await;
        let call = restore(&fixture, 4, WHOLE_TASK);
        let hang = call.call.timeout() * 3;
        pool.delay_next(hang);
        let started_at = Instant::now();
        let actor = node.system.actor_ref::<CallNode>(call.call.target().path(NODE));
        let fault = actor.ask(call, hang * 2).await.expect("answered").expect_err("stalled");
        assert_eq!(fault.code, FaultCode::DeadlineExceeded, "{fault:?}");
        assert!(started_at.elapsed() >= hang, "{:?}", started_at.elapsed());
    });
}

#[test]
fn a_restarted_instance_actor_starts_no_guest_while_a_restore_of_the_old_one_hangs() {
    simulate(async {
        let pool = SlowPool::default();
        let fixture = pool.fixture();
        let node = boot_with_backup(&fixture).await;
        let restoring = restore(&fixture, 4, WHOLE_TASK);
        let starting = message(5, start(1));
        pool.delay_next(starting.call.timeout() + Duration::from_secs(30));
        timeout(Duration::from_secs(5), node.call(&restoring)).await.expect_err("it hangs");

        let path = instance_path(WEB1);
        assert!(node.system.kill(&path));
        eventually("it is restarted", || restarted_actors(&node.system).contains(&path)).await;
        node.call(&starting).await.expect_err("it waits for the restore");

        node.call_ok(&restoring).await;
        assert!(is_disk_filled(&fixture, SAVED_BYTE));
        assert_eq!(fixture.running_epochs().await, []);
    });
}

#[test]
fn a_killed_prune_starts_over_and_unlocks_the_repository() {
    simulate(async {
        let pool = SlowPool::default();
        let fixture = pool.fixture();
        let node = boot_with_backup(&fixture).await;
        let action = BackupAction::Prune(PruneSelection::Backups(Vec::new()));
        let prune = task(&fixture, 0x30, action, WHOLE_TASK);
        let actor = format!("backups/{}", prune.task_id);
        let fatal_piece = pool.n_started() + 5;
        let kill = async {
            pool.wait_for_start(fatal_piece).await;
            kill_service(&node.system, &actor).await;
        };
        let call = message(4, prune);
        tokio::join!(node.call_ok(&call), kill);
        assert!(!pool.has_overlapped());
        node.call_ok(&message(5, task(&fixture, 0x11, create(&fixture, 2), WHOLE_TASK))).await;
        node.call_ok(&restore(&fixture, 6, WHOLE_TASK)).await;
        assert!(is_disk_filled(&fixture, SAVED_BYTE));
    });
}

#[test]
fn a_task_whose_actor_keeps_failing_fails_its_call_and_can_be_repeated() {
    simulate(async {
        let pool = SlowPool::default();
        let fixture = pool.fixture();
        let node = boot_with_backup(&fixture).await;
        let n_earlier = pool.n_started();
        let kill = async {
            for attempt in 1..=3 {
                pool.wait_for_start(n_earlier + attempt).await;
                kill_service(&node.system, &format!("backups/{WEB1}")).await;
            }
        };
        let call = restore(&fixture, 4, WHOLE_TASK);
        let (fault, ()) = tokio::join!(node.call_err(&call), kill);
        assert_eq!(fault.code, FaultCode::InternalError, "{fault:?}");
        node.call_ok(&restore(&fixture, 5, WHOLE_TASK)).await;
        assert!(is_disk_filled(&fixture, SAVED_BYTE));
        assert!(!pool.has_overlapped());
    });
}

#[test]
fn a_task_continues_when_another_task_and_their_parent_fail() {
    simulate(async {
        let fixture = Fixture::new();
        let node = boot_with_backup(&fixture).await;
        assert!(node.call_ok(&restore(&fixture, 4, ONE_STEP)).await.answer.is_some());
        let action = BackupAction::Verify { instance: None, id: None, disks: Vec::new() };
        let verify = task(&fixture, 0x30, action, ONE_STEP);
        let other = format!("backups/{}", verify.task_id);
        node.call_ok(&message(5, verify)).await;
        kill_service(&node.system, &other).await;
        kill_service(&node.system, "backups").await;
        // The first step has written all data, so only a task that starts over would write again.
        fill_disk(&fixture, OTHER_BYTE);
        assert!(node.call_ok(&restore(&fixture, 6, WHOLE_TASK)).await.answer.is_none());
        assert!(is_disk_filled(&fixture, OTHER_BYTE));
    });
}

#[test]
fn the_actor_of_a_task_ends_after_the_task() {
    simulate(async {
        let fixture = Fixture::new();
        let node = boot_with_backup(&fixture).await;
        let actor = service_path(&format!("backups/{WEB1}"));
        assert!(node.system.is_live(&actor));
        eventually("the actor ends", || !node.system.is_live(&actor)).await;
        node.call_ok(&restore(&fixture, 4, WHOLE_TASK)).await;
        assert!(is_disk_filled(&fixture, SAVED_BYTE));
    });
}
