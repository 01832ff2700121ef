//! The record of one disk, and the rules for when it can be trusted. There is no I/O here.

use std::path::PathBuf;
use std::time::SystemTime;

use gantry_host::ProcessIdentity;
use gantry_model::config::backups::BackupId;
use gantry_model::config::change_tracking::WriteMark;
use gantry_model::formats::Version;
use gantry_model::ids::{DiskUuid, RunEpoch};
use serde::{Deserialize, Serialize};

use super::ChangedBlocks;

/// The moment at which a backup has captured a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Identifies the backup's repository.
    pub series: u32,
    /// The backup.
    pub backup: BackupId,
}

impl Checkpoint {
    /// The beginning of the name of every checkpoint's dirty bitmap.
    pub(crate) const BITMAP_PREFIX: &str = "backup-";

    pub(crate) fn bitmap_name(self) -> String {
        format!("{}{:08x}-{}", Self::BITMAP_PREFIX, self.series, self.backup)
    }
}

/// The checkpoint that a backup creates, and those that it keeps.
#[derive(Clone, Debug)]
pub struct CheckpointRequest {
    /// The new checkpoint.
    pub new: Checkpoint,
    /// The previous backup of its series. Its checkpoint stays, so that a failure loses nothing.
    pub base: Option<BackupId>,
    /// The other series whose checkpoints stay.
    pub other_series: Vec<u32>,
}

/// The blocks that have changed since a checkpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Changes {
    pub(crate) checkpoint: Checkpoint,
    /// The id of the disk in the checkpoint's backup.
    pub base_disk: DiskUuid,
    /// While the record is open, the checkpoint's dirty bitmap has more.
    pub blocks: ChangedBlocks,
    /// Whether the running guest's bitmap has all of them, so that no other run matters.
    is_of_this_run: bool,
}

/// Who can change the disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Holder {
    /// `modified` is the modification time of a disk that is a file.
    Nobody { modified: Option<SystemTime> },
    /// `file` is the path of a disk that is a file.
    Guest { process: ProcessIdentity, file: Option<PathBuf> },
}

/// What a node knows about the changes of one disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChangeRecord {
    version: Version<1>,
    mark: WriteMark,
    holder: Holder,
    pub(crate) changes: Vec<Changes>,
}

impl ChangeRecord {
    /// A closed record without checkpoints.
    #[must_use]
    pub fn new(mark: WriteMark, modified: Option<SystemTime>) -> Self {
        Self { version: Version, mark, holder: Holder::Nobody { modified }, changes: Vec::new() }
    }

    /// Whether no guest can have changed the disk unnoticed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(self.holder, Holder::Nobody { .. })
    }

    /// Whether the record is closed, and a disk that is a file has not been modified since.
    #[must_use]
    pub fn is_current(&self, now_modified: Option<SystemTime>) -> bool {
        let Holder::Nobody { modified } = self.holder else { return false };
        modified.zip(now_modified).is_none_or(|(then, now)| then == now)
    }

    pub(crate) fn is_held_by(&self, guest: &ProcessIdentity) -> bool {
        matches!(&self.holder, Holder::Guest { process, .. } if process == guest)
    }

    /// The path of an open record's disk, if that is a file.
    pub(crate) fn file(&self) -> Option<&PathBuf> {
        match &self.holder {
            Holder::Guest { file, .. } => file.as_ref(),
            Holder::Nobody { .. } => None,
        }
    }

    /// Hands the record to a guest whose dirty bitmaps have all of its writes.
    pub(crate) fn open(&mut self, process: ProcessIdentity, file: Option<PathBuf>) {
        self.holder = Holder::Guest { process, file };
    }

    /// Counts a run of the guest, as the log does.
    pub(crate) fn add_run(&mut self, epoch: RunEpoch) {
        self.mark.runs.add(epoch);
    }

    /// Declares that the record has all changes up to now.
    pub fn close(&mut self, modified: Option<SystemTime>) {
        self.holder = Holder::Nobody { modified };
        self.changes.iter_mut().for_each(|changes| changes.is_of_this_run = false);
    }

    /// Adds the checkpoint of a backup of `disk`, and returns the changes since its base if they
    /// are complete. `mark` is the log's. Drops the checkpoints that it does not vouch for.
    pub fn add_checkpoint(
        &mut self,
        request: &CheckpointRequest,
        disk: DiskUuid,
        mark: WriteMark,
    ) -> Option<Changes> {
        let own = std::mem::replace(&mut self.mark, mark);
        let base = request.base.map(|backup| Checkpoint { backup, ..request.new });
        self.changes.retain(|changes| {
            let is_wanted = Some(changes.checkpoint) == base
                || request.other_series.contains(&changes.checkpoint.series);
            // A migration that fails is a run for the log, and none for the guest.
            is_wanted && (own == mark || (own.since == mark.since && changes.is_of_this_run))
        });
        let found = self.changes.iter().find(|changes| Some(changes.checkpoint) == base).cloned();
        self.changes.push(Changes {
            checkpoint: request.new,
            base_disk: disk,
            blocks: ChangedBlocks::default(),
            is_of_this_run: !self.is_closed(),
        });
        found
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gantry_model::config::change_tracking::GuestRuns;

    use super::*;

    const DISK: DiskUuid = DiskUuid(uuid::Uuid::nil());

    fn mark(since: u64, epochs: &[u64]) -> WriteMark {
        let mut runs = GuestRuns::default();
        epochs.iter().for_each(|epoch| runs.add(RunEpoch(*epoch)));
        WriteMark { since: BackupId(since), runs }
    }

    fn process(pid: u32) -> ProcessIdentity {
        ProcessIdentity { pid, start_ticks: 0, boot_id: String::new() }
    }

    /// Whether backup `id` of a series is incremental.
    fn back_up(record: &mut ChangeRecord, series: u32, ids: [u64; 2], mark: WriteMark) -> bool {
        let [base, id] = ids.map(BackupId);
        let other_series = [1, 2].into_iter().filter(|other| *other != series).collect();
        let request = CheckpointRequest {
            new: Checkpoint { series, backup: id },
            base: Some(base),
            other_series,
        };
        record.add_checkpoint(&request, DISK, mark).is_some()
    }

    /// The record after backup 1 of a stopped instance, during the run with epoch 5.
    fn running() -> ChangeRecord {
        let mut record = ChangeRecord::new(mark(1, &[]), None);
        assert!(!back_up(&mut record, 1, [0, 1], mark(1, &[])));
        record.open(process(7), None);
        record.add_run(RunEpoch(5));
        record
    }

    #[test]
    fn changes_are_used_only_if_the_log_knows_the_same_writers() {
        let marks = [mark(1, &[5]), mark(1, &[4, 5]), mark(2, &[5])];
        assert_eq!(
            marks.map(|mark| back_up(&mut running(), 1, [1, 2], mark)),
            [true, false, false]
        );
    }

    #[test]
    fn a_failed_migration_does_not_affect_a_checkpoint_of_the_same_run() {
        let mut record = running();
        back_up(&mut record, 1, [1, 2], mark(1, &[5]));
        assert!(back_up(&mut record.clone(), 1, [2, 3], mark(1, &[5, 6])));
        record.close(None);
        assert!(!back_up(&mut record, 1, [2, 3], mark(1, &[5, 6])));
    }

    #[test]
    fn another_writer_ends_the_checkpoints_of_all_series() {
        let mut record = running();
        back_up(&mut record, 2, [0, 2], mark(2, &[5]));
        assert!(!back_up(&mut record, 1, [1, 3], mark(2, &[5])));
    }

    #[test]
    fn a_failed_backup_and_another_series_keep_a_checkpoint() {
        let mut record = running();
        back_up(&mut record, 2, [0, 2], mark(1, &[5]));
        assert!(back_up(&mut record, 1, [1, 3], mark(1, &[5])));
        assert!(back_up(&mut record, 1, [1, 4], mark(1, &[5])));
        assert_eq!(record.changes.len(), 3);
    }

    #[test]
    fn a_record_is_current_only_if_it_is_closed_and_its_file_is_unmodified() {
        let at = |seconds| Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        let mut record = running();
        assert!(!record.is_current(None) && !record.is_held_by(&process(8)));
        record.close(at(1));
        assert_eq!([at(1), at(2)].map(|now| record.is_current(now)), [true, false]);
    }
}
