//! Tests of backup operations that are suspended between calls.

use gantry_model::config::backups::BackupId;
use gantry_model::rpc::calls::{BackupAction, BackupSource, NewBackup, NodeBackup};
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_storage::conformance::new_disk;
use uuid::Uuid;

use crate::every_call::prepare_repository;
use crate::fixture::*;

#[test]
fn a_restore_does_not_resume_a_lost_jobs_restore() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let disk = disk(&fixture);
        let call = |task_id, action, time| NodeBackup {
            task_id: Uuid::from_u128(task_id),
            action,
            report_after: Some(Millis(time)),
            ..prepare_repository(&fixture)
        };
        let fill =
            |byte| std::fs::write(fixture.disk_path(), vec![byte; 1 << 20]).expect("written");
        node.call_ok(&message(1, new_disk(&disk))).await;
        node.call_ok(&message(2, prepare_repository(&fixture))).await;
        fill(1);
        let new = NewBackup {
            id: BackupId(1),
            instance: WEB1,
            name: "web1".parse().expect("a name"),
            description: Default::default(),
            disks: vec![(disk.uuid, disk.clone())],
            reads: BackupSource::Disks,
            has_padding: false,
            write_marks: Default::default(),
            full: false,
            series: 1,
            other_series: Vec::new(),
        };
        let instance = new.name.clone();
        let id = new.id;
        let from = disk.uuid.to_string();
        let restore =
            BackupAction::Restore { instance, id, from, disk: Box::new(disk), is_blank: false };
        node.call_ok(&message(3, call(1, BackupAction::Create(Box::new(new)), 60_000))).await;
        node.call_ok(&message(4, call(2, restore.clone(), 0))).await;
        fill(2);
        node.call_ok(&message(5, call(3, restore, 60_000))).await;
        assert!(std::fs::read(fixture.disk_path()).expect("read") == vec![1; 1 << 20]);
    });
}
