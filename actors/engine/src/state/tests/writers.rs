//! Tests of the record of who has written to a disk.

use gantry_model::config::backups::BackupId;
use gantry_model::config::change_tracking::{DiskWriters, WriteLog};
use gantry_model::ids::{DiskUuid, InstanceUuid, Revision};
use uuid::Uuid;

use super::sample::{Log, node_id};

#[test]
fn a_recovery_trusts_no_changed_blocks() {
    let mut log = Log::new();
    let instance = InstanceUuid(Uuid::max());
    let disks = [(DiskUuid(Uuid::max()), DiskWriters::OnlyGuestSince(BackupId(1)))].into();
    log.state.write_logs.insert(instance, WriteLog { disks, ..WriteLog::default() });
    assert!(log.state.tracks_changes(instance));
    let recovered = log.state.into_recovered(node_id(1), None, Revision(1_000), log.now);
    assert!(!recovered.expect("recovers").tracks_changes(instance));
}
